//! Reads and writes flattened device trees (Devicetree Specification 0.4, chapter 5).

const MAGIC: u32 = 0xd00d_feed;
const HEADER_SIZE: usize = 40;
const RESERVATION_SIZE: usize = 16;
/// Tokens of the structure block.
const BEGIN_NODE: u32 = 1;
const END_NODE: u32 = 2;
const PROPERTY: u32 = 3;
const NOP: u32 = 4;
const END: u32 = 9;
/// Maximum depth of nodes. Real trees have fewer than ten levels.
const MAX_DEPTH: usize = 64;
/// The current and the deprecated name of the property with a node's phandle.
pub(crate) const PHANDLES: [&str; 2] = ["phandle", "linux,phandle"];

/// A device tree, or an overlay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeviceTree {
    pub(crate) root: Node,
    /// The memory reservations, without their terminator.
    reservations: Vec<u8>,
    boot_cpu: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) properties: Vec<(String, Vec<u8>)>,
    pub(crate) children: Vec<Self>,
}

pub(crate) fn cell(bytes: &[u8], offset: usize) -> Option<u32> {
    bytes.get(offset..)?.first_chunk().copied().map(u32::from_be_bytes)
}

/// Returns the string at the start of `bytes`.
pub(crate) fn string(bytes: &[u8]) -> Option<&str> {
    std::ffi::CStr::from_bytes_until_nul(bytes).ok()?.to_str().ok()
}

impl DeviceTree {
    /// Parses a `.dtb` or `.dtbo` file.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let block = |field: usize| bytes.get(cell(bytes, 4 * field)? as usize..);
        cell(bytes, 0).filter(|magic| *magic == MAGIC)?;
        let reservations =
            block(4)?.as_chunks::<RESERVATION_SIZE>().0.iter().take_while(|entry| **entry != [0; RESERVATION_SIZE]);

        let mut structure = block(2)?.strip_prefix(&BEGIN_NODE.to_be_bytes())?;
        let root = Node::parse(&mut structure, block(3)?, 0)?;
        Some(Self { root, reservations: reservations.flatten().copied().collect(), boot_cpu: cell(bytes, 28)? })
    }

    /// Returns the content of the file.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut structure = Vec::new();
        let mut strings = Vec::new();
        self.root.write(&mut structure, &mut strings);
        structure.extend(END.to_be_bytes());
        let strings: Vec<u8> = strings.iter().flat_map(|name| name.bytes().chain([0])).collect();

        let structure_at = HEADER_SIZE + self.reservations.len() + RESERVATION_SIZE;
        let strings_at = structure_at + structure.len();
        let [total, structure_at, strings_at, strings_size, structure_size] =
            [strings_at + strings.len(), structure_at, strings_at, strings.len(), structure.len()].map(|it| it as u32);
        // Version 17, which readers of version 16 understand.
        let header = [
            MAGIC,
            total,
            structure_at,
            strings_at,
            HEADER_SIZE as u32,
            17,
            16,
            self.boot_cpu,
            strings_size,
            structure_size,
        ];
        [header.map(u32::to_be_bytes).as_flattened(), &self.reservations, &[0; RESERVATION_SIZE], &structure, &strings]
            .concat()
    }

    /// Makes `name` refer to a node in `list`, which is `aliases` or `__symbols__`. Returns false if there is no such node.
    pub fn add_name(&mut self, list: &str, name: &str, path: &str) -> bool {
        let exists = self.root.find(path).is_some();
        if exists {
            self.root.child_or_new(list).set(name, format!("{path}\0").into_bytes());
        }
        exists
    }

    /// Returns the nodes that are enabled and have no disabled ancestor, with their paths. The root's path is empty.
    pub(crate) fn enabled_nodes(&self) -> Vec<(String, &Node)> {
        let mut nodes = Vec::new();
        let mut pending = vec![(String::new(), &self.root)];
        while let Some((path, node)) = pending.pop() {
            let children = node.children.iter().rev().filter(|child| child.is_enabled());
            pending.extend(children.map(|child| (format!("{path}/{}", child.name), child)));
            nodes.push((path, node));
        }
        nodes
    }
}

impl Node {
    pub(crate) fn new(name: &str) -> Self {
        Self { name: name.into(), ..Self::default() }
    }

    /// Parses the node whose `BEGIN_NODE` has just been read.
    fn parse(rest: &mut &[u8], strings: &[u8], depth: usize) -> Option<Self> {
        let mut node = Self { name: string(rest).filter(|_| depth < MAX_DEPTH)?.to_owned(), ..Self::default() };
        *rest = rest.get((node.name.len() + 1).next_multiple_of(4)..)?;

        // Each token consumes input, so the loop ends.
        loop {
            let token = cell(rest, 0)?;
            *rest = &rest[4..];
            match token {
                BEGIN_NODE => node.children.push(Self::parse(rest, strings, depth + 1)?),
                PROPERTY => {
                    let value = rest.get(8..)?.get(..cell(rest, 0)? as usize)?;
                    node.properties.push((string(strings.get(cell(rest, 4)? as usize..)?)?.to_owned(), value.to_vec()));
                    *rest = rest.get(8 + value.len().next_multiple_of(4)..)?;
                }
                NOP => {}
                END_NODE => return Some(node),
                _ => return None,
            }
        }
    }

    fn write<'a>(&'a self, structure: &mut Vec<u8>, strings: &mut Vec<&'a str>) {
        let mut push = |cells: &[u32], bytes: &[u8]| {
            structure.extend(cells.iter().flat_map(|cell| cell.to_be_bytes()).chain(bytes.iter().copied()));
            structure.resize(structure.len().next_multiple_of(4), 0);
        };
        push(&[BEGIN_NODE], format!("{}\0", self.name).as_bytes());

        for (name, value) in &self.properties {
            if !strings.contains(&name.as_str()) {
                strings.push(name);
            }
            let offset: usize = strings.iter().take_while(|other| *other != name).map(|other| other.len() + 1).sum();
            push(&[PROPERTY, value.len() as u32, offset as u32], value);
        }

        self.children.iter().for_each(|child| child.write(structure, strings));
        structure.extend(END_NODE.to_be_bytes());
    }

    pub(crate) fn get(&self, property: &str) -> Option<&[u8]> {
        self.properties.iter().find(|(name, _)| name == property).map(|(_, value)| value.as_slice())
    }

    pub(crate) fn get_mut(&mut self, property: &str) -> Option<&mut Vec<u8>> {
        self.properties.iter_mut().find(|(name, _)| name == property).map(|(_, value)| value)
    }

    pub(crate) fn set(&mut self, property: &str, value: Vec<u8>) {
        match self.get_mut(property) {
            Some(old) => *old = value,
            None => self.properties.push((property.into(), value)),
        }
    }

    /// Returns the numbers in a property, or none if it is missing.
    pub(crate) fn cells(&self, property: &str) -> Vec<u32> {
        self.get(property).unwrap_or_default().chunks(4).filter_map(|bytes| cell(bytes, 0)).collect()
    }

    pub(crate) fn set_cells(&mut self, property: &str, cells: &[u32]) {
        self.set(property, cells.iter().flat_map(|cell| cell.to_be_bytes()).collect());
    }

    /// Returns the strings in a property, or none if it is missing.
    pub(crate) fn strings(&self, property: &str) -> Vec<&str> {
        self.get(property).unwrap_or_default().split_inclusive(|byte| *byte == 0).filter_map(string).collect()
    }

    pub(crate) fn set_strings(&mut self, property: &str, strings: &[impl AsRef<str>]) {
        self.set(property, strings.iter().flat_map(|text| text.as_ref().bytes().chain([0])).collect());
    }

    /// Returns whether the node's own `status` enables it.
    pub(crate) fn is_enabled(&self) -> bool {
        self.get("status").is_none_or(|status| status.starts_with(b"ok"))
    }

    pub(crate) fn phandle(&self) -> Option<u32> {
        PHANDLES.iter().find_map(|name| cell(self.get(name)?, 0))
    }

    /// Returns the largest phandle of this node and its descendants, or 0.
    pub(crate) fn largest_phandle(&self) -> u32 {
        self.children.iter().map(Self::largest_phandle).chain(self.phandle()).max().unwrap_or(0)
    }

    /// Returns the phandle of the node at a path below this root. A node without one gets a new one.
    pub(crate) fn ensure_phandle(&mut self, path: &str) -> Option<u32> {
        let next = self.largest_phandle().saturating_add(1);
        let node = self.find(path)?;

        let phandle = node.phandle().unwrap_or(next);
        node.set_cells(PHANDLES[0], &[phandle]);
        Some(phandle)
    }

    pub(crate) fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|child| child.name == name)
    }

    pub(crate) fn child_or_new(&mut self, name: &str) -> &mut Self {
        let index = self.children.iter().position(|child| child.name == name).unwrap_or_else(|| {
            self.children.push(Self::new(name));
            self.children.len() - 1
        });
        &mut self.children[index]
    }

    /// Returns the node at a path below this one. A name may omit its unit address.
    pub(crate) fn find(&mut self, path: &str) -> Option<&mut Self> {
        path.split('/').filter(|name| !name.is_empty()).try_fold(self, |node, name| {
            let exact = node.children.iter().position(|child| child.name == name);
            let index =
                exact.or_else(|| node.children.iter().position(|child| child.name.split('@').next() == Some(name)));
            node.children.get_mut(index?)
        })
    }
}
