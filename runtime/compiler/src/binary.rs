//! Reads and writes the sections of modules and components, without a decoder for their content.

/// ID of a custom section.
pub const CUSTOM_SECTION: u8 = 0;
/// Length of the magic number and the version, in bytes.
const HEADER: usize = 8;

/// Returns whether a binary is a component, and not a core module. The layer field of the header differs.
pub fn is_component(binary: &[u8]) -> bool {
    binary.get(6) == Some(&1)
}

/// Returns whether a binary is a component that imports or exports an interface of WASI 0.3.
pub fn uses_p3(binary: &[u8]) -> bool {
    const IMPORTS: u8 = 10;
    const EXPORTS: u8 = 11;

    is_component(binary)
        && [IMPORTS, EXPORTS].into_iter().any(|id| names_in(binary, id, "wasi:").any(|name| name.contains("@0.3.")))
}

/// Returns the names with a prefix in the import or export sections with this ID. Names of 128 bytes or more are omitted.
pub fn names_in<'a>(binary: &'a [u8], id: u8, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    sections(binary).filter(move |section| section.0 == id).flat_map(move |(_, content)| {
        // A name follows its length. The other bytes of these sections are small numbers, which do not spell a prefix.
        let starts = (1..content.len()).filter(move |start| content[*start..].starts_with(prefix.as_bytes()));
        starts.filter_map(move |start| str::from_utf8(content[start..].get(..content[start - 1].into())?).ok())
    })
}

/// Returns the core modules of a component, including those of nested components, or a core module itself.
pub fn core_modules(binary: &[u8]) -> Vec<&[u8]> {
    const CORE_MODULE: u8 = 1;
    const COMPONENT: u8 = 4;
    /// Maximum number of modules and components that are visited.
    const MAX_PARTS: usize = 4096;

    let mut modules = Vec::new();
    let mut parts = vec![binary];
    for next in 0..MAX_PARTS {
        match parts.get(next).copied() {
            Some(part) if is_component(part) => {
                let nested = sections(part).filter(|(id, _)| matches!(*id, CORE_MODULE | COMPONENT));
                parts.extend(nested.map(|(_, content)| content).take(MAX_PARTS - parts.len()));
            }
            Some(module) => modules.push(module),
            None => break,
        }
    }
    modules
}

/// Returns the ID and the content of each section, up to the first that is incomplete.
pub fn sections(binary: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    let mut offset = 8;
    std::iter::from_fn(move || {
        let id = *binary.get(offset)?;
        offset += 1;
        let size = leb128(binary, &mut offset)?;
        let content = binary.get(offset..)?.get(..size)?;
        offset += size;
        Some((id, content))
    })
}

/// Reads an unsigned LEB128 number of at most 32 bits, or returns `None` at the end of the file. Malformed numbers are
/// left to the validator.
pub fn leb128(bytes: &[u8], offset: &mut usize) -> Option<usize> {
    let mut value = 0usize;
    for shift in [0, 7, 14, 21, 28] {
        let byte = *bytes.get(*offset)?;
        *offset += 1;
        value |= usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    Some(0)
}

/// Appends a section to a binary.
pub(crate) fn push_section(binary: &mut Vec<u8>, id: u8, content: &[u8]) {
    binary.push(id);

    let mut size = content.len();
    while size >= 0x80 {
        binary.push((size & 0x7f) as u8 | 0x80);
        size >>= 7;
    }
    binary.push(size as u8);

    binary.extend_from_slice(content);
}

/// Returns a module or component with the same imports and no code, or `None` if it imports nothing.
///
/// The result links exactly if the original does. It is invalid in the rare case that the type of an import depends on a
/// nested module or component.
pub fn imports_only(binary: &[u8]) -> Option<Vec<u8>> {
    const MODULE_TYPES: u8 = 1;
    const MODULE_IMPORTS: u8 = 2;
    const CORE_TYPES: u8 = 3;
    const ALIASES: u8 = 6;
    const TYPES: u8 = 7;
    const IMPORTS: u8 = 10;
    let (imports, types): (u8, &[u8]) = match is_component(binary) {
        true => (IMPORTS, &[CORE_TYPES, ALIASES, TYPES]),
        false => (MODULE_IMPORTS, &[MODULE_TYPES]),
    };
    let (last, _) = sections(binary).enumerate().filter(|(_, (id, _))| *id == imports).last()?;
    let mut reduced = binary.get(..HEADER)?.to_vec();
    for (id, data) in sections(binary).take(last + 1).filter(|(id, _)| *id == imports || types.contains(id)) {
        push_section(&mut reduced, id, data);
    }
    Some(reduced)
}

/// Returns a valid module or component with a trap in place of each function body, and without custom sections.
///
/// The result has the same imports and exports, and compiles in a fraction of the time.
pub fn without_function_bodies(valid: &[u8]) -> Vec<u8> {
    const CORE_MODULE: u8 = 1;
    const COMPONENT: u8 = 4;
    const CODE: u8 = 10;
    /// A body of three bytes: no locals, `unreachable` and `end`.
    const TRAP: [u8; 4] = [3, 0, 0x00, 0x0b];

    let mut reduced = valid.get(..HEADER).unwrap_or_default().to_vec();
    for (id, content) in sections(valid) {
        match (is_component(valid), id) {
            (_, CUSTOM_SECTION) => {}
            // Validation has limited the depth.
            (true, CORE_MODULE | COMPONENT) => push_section(&mut reduced, id, &without_function_bodies(content)),
            (false, CODE) => {
                let mut offset = 0;
                let count = leb128(content, &mut offset).unwrap_or_default();
                push_section(&mut reduced, id, &[&content[..offset], TRAP.repeat(count).as_slice()].concat());
            }
            _ => push_section(&mut reduced, id, content),
        }
    }
    reduced
}

/// Returns whether a module, or a module in a component, has DWARF line numbers.
#[cfg(feature = "source-lines")]
pub(crate) fn has_line_numbers(binary: &[u8]) -> bool {
    let mut all = core_modules(binary).into_iter().flat_map(sections);
    all.any(|(id, content)| id == CUSTOM_SECTION && content.starts_with(b"\x0b.debug_line"))
}
