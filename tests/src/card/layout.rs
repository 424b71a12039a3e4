//! Finds out with `debugfs` what each block of an ext4 image holds.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use fastrand::Rng;
use tempfile::NamedTempFile;

use super::{Region, tool};

const DATA_DIR: &str = "/husk";
const ROOT_INODE: usize = 2;
const JOURNAL_INODE: usize = 8;

/// The use of the blocks of a file system. The directory `/filler`, with which tests fill it, is left out.
pub struct Layout(Vec<Part>);

/// The blocks that one file or one structure of ext4 has in a region.
struct Part {
    region: Region,
    path: PathBuf,
    numbers: Vec<usize>,
}

/// A block, and the files or structures that depend on it.
pub struct Block {
    /// The block's index on the card.
    pub number: usize,
    paths: BTreeSet<PathBuf>,
}

#[derive(Clone)]
struct Entry {
    inode: usize,
    path: PathBuf,
    is_dir: bool,
}

impl Layout {
    pub(super) fn read(image: &Path) -> Self {
        let mut layout = Self(Vec::new());
        layout.add_structures(image);

        let entries = walk(image);
        let commands = entries.iter().flat_map(|entry| ["imap", "blocks"].map(|name| command(name, entry.inode)));
        for (entry, outputs) in entries.iter().zip(debugfs(image, commands).chunks(2)) {
            layout.add_entry(entry, &numbers_after("at block ", &outputs[0]), &numbers(&outputs[1]));
        }
        layout
    }

    fn add_structures(&mut self, image: &Path) {
        let outputs = debugfs(image, ["stats".into(), command("blocks", JOURNAL_INODE)].into_iter());

        self.add(Region::Groups, "superblock", &[0]);
        self.add(Region::Groups, "group descriptors", &[1]);
        self.add(Region::Groups, "block bitmap", &numbers_after("block bitmap at ", &outputs[0]));
        self.add(Region::Groups, "inode bitmap", &numbers_after("inode bitmap at ", &outputs[0]));
        self.add(Region::Journal, "journal", &numbers(&outputs[1]));
    }

    fn add_entry(&mut self, Entry { path, is_dir, .. }: &Entry, inode: &[usize], content: &[usize]) {
        self.add(Region::Inodes, path, inode);
        if *is_dir {
            return self.add(Region::Directories, path, content);
        }

        let region = if is_in_claim(path) {
            Region::Claims
        } else if path.starts_with(Path::new(DATA_DIR).join("modules")) {
            Region::Code
        } else {
            Region::Files
        };
        self.add(region, path, content);

        if path.parent() == Some(Path::new(DATA_DIR)) {
            self.add(Region::Store, path, content);
        }
        if path.extension().is_some_and(|extension| extension == "segment") {
            self.add(Region::Queue, path, content);
        }
        if path.ends_with("state.journal-0") || path.ends_with("state.journal-1") {
            self.add(Region::StoreInodes, path, inode);
        }
    }

    fn add(&mut self, region: Region, path: impl Into<PathBuf>, numbers: &[usize]) {
        self.0.push(Part { region, path: path.into(), numbers: numbers.to_vec() });
    }

    fn parts(&self, region: Region) -> impl Iterator<Item = &Part> {
        self.0.iter().filter(move |part| part.region == region)
    }

    /// Returns the blocks of a region.
    pub fn numbers(&self, region: Region) -> BTreeSet<usize> {
        self.parts(region).flat_map(|part| &part.numbers).copied().collect()
    }

    /// Returns the blocks of a region in random order. A small file is as likely to come first as a large one, and each
    /// level of the tree as likely as any other, because the top has the few files that matter most.
    pub(super) fn shuffled(&self, region: Region, rng: &mut Rng) -> Vec<usize> {
        let mut per_level = BTreeMap::new();
        for part in self.parts(region) {
            *per_level.entry(part.path.iter().count()).or_insert(0) += 1;
        }

        // The least of several exponential variables is each one with a probability in proportion to its rate.
        let mut keyed = Vec::new();
        for part in self.parts(region) {
            let mean = (part.numbers.len() * per_level[&part.path.iter().count()]) as f64;
            keyed.extend(part.numbers.iter().map(|number| (-rng.f64().ln() * mean, *number)));
        }
        keyed.sort_by(|a, b| a.0.total_cmp(&b.0));
        keyed.into_iter().map(|(_, number)| number).collect()
    }

    /// Returns a block with everything that depends on it.
    pub fn block(&self, number: usize) -> Block {
        let parts = self.0.iter().filter(|part| part.numbers.contains(&number));
        Block { number, paths: parts.map(|part| part.path.clone()).collect() }
    }
}

impl Block {
    /// Returns whether the block has content, names or inodes of a claim, of which the node has no second copy.
    pub fn holds_claim(&self) -> bool {
        self.paths.iter().any(|path| is_in_claim(path))
    }
}

impl fmt::Display for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "block {} of {:?}", self.number, self.paths)
    }
}

fn is_in_claim(path: &Path) -> bool {
    let below = path.strip_prefix(Path::new(DATA_DIR).join("volumes"));
    below.is_ok_and(|below| below.to_string_lossy().starts_with("pvc-"))
}

/// Lists all files and directories, with one run of `debugfs` per level.
fn walk(image: &Path) -> Vec<Entry> {
    let mut level = vec![Entry { inode: ROOT_INODE, path: "/".into(), is_dir: true }];
    let mut entries = level.clone();
    let mut seen = BTreeSet::from([0, ROOT_INODE]);

    while !level.is_empty() {
        let listings = debugfs(image, level.iter().map(|dir| command("ls -p", dir.inode)));
        let mut children = Vec::new();
        for (dir, listing) in level.iter().zip(listings) {
            children.extend(listing.lines().filter_map(|line| parse_entry(&dir.path, line)));
        }

        children.retain(|child| seen.insert(child.inode) && child.path != Path::new("/filler"));
        level = children.iter().filter(|child| child.is_dir).cloned().collect();
        entries.extend(children);
    }
    entries
}

/// Parses a line of the form `/INODE/MODE/UID/GID/NAME/SIZE/`.
fn parse_entry(dir: &Path, line: &str) -> Option<Entry> {
    let fields: Vec<_> = line.split('/').collect();
    let [_, inode, mode, _, _, name, ..] = fields[..] else { return None };
    Some(Entry { inode: inode.parse().ok()?, path: dir.join(name), is_dir: mode.starts_with("04") })
}

fn command(name: &str, inode: usize) -> String {
    format!("{name} <{inode}>")
}

/// Runs commands, and returns the output of each.
fn debugfs(image: &Path, commands: impl Iterator<Item = String>) -> Vec<String> {
    let mut script = NamedTempFile::new().expect("a file");
    script.write_all(commands.map(|command| command + "\n").collect::<String>().as_bytes()).expect("written");

    let output = tool("debugfs").arg("-f").arg(script.path()).arg(image).output().expect("debugfs starts");
    let text = String::from_utf8_lossy(&output.stdout);
    let without_echo = |section: &str| section.split_once('\n').unwrap_or_default().1.to_owned();
    text.split("debugfs: ").skip(1).map(without_echo).collect()
}

fn numbers(text: &str) -> Vec<usize> {
    text.split_whitespace().filter_map(|word| word.parse().ok()).collect()
}

fn numbers_after(label: &str, text: &str) -> Vec<usize> {
    text.split(label).skip(1).filter_map(|rest| rest.split(',').next()?.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::card::{BLOCK_SIZE, Card};

    #[test]
    fn regions_have_the_blocks_of_their_files() {
        if !husk_prerequisites::LOOP_DEVICE.check(husk_prerequisites::find_program("debugfs").is_some()) {
            return;
        }

        let dir = tempfile::tempdir().expect("a directory");
        let data = dir.path().join("root/husk");
        fs::create_dir_all(data.join("volumes/pvc-1")).expect("a directory");
        fs::write(data.join("state.journal-0"), "store").expect("written");
        fs::write(data.join("volumes/pvc-1/reading"), "claim").expect("written");
        let made = tool("mkfs.ext4").args("-b 4096 -d root image 8M".split(' ')).current_dir(&dir).output();
        assert!(made.expect("mkfs.ext4 starts").status.success());

        let card = Card::from_image(&dir.path().join("image"), 0);
        let layout = card.layout();
        for (region, content) in [(Region::Store, "store"), (Region::Files, "store"), (Region::Claims, "claim")] {
            let [number] = Vec::from_iter(layout.numbers(region))[..] else { panic!("{region:?} is not one block") };
            assert_eq!(card.medium().read(number * BLOCK_SIZE, 5), Ok(content.into()));
            assert_eq!(layout.block(number).holds_claim(), region == Region::Claims);
        }
        for (region, count) in [(Region::StoreInodes, 1), (Region::Groups, 4), (Region::Journal, 1024)] {
            assert_eq!(layout.numbers(region).len(), count, "{region:?}");
        }
    }
}
