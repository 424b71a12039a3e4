//! The files and the operations for a seed.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use proptest::prelude::Rng as _;
use proptest::test_runner::{RngAlgorithm, TestRng};

use super::player;

/// The source, the path and the read-only flag of each mount. `file` is a single file.
pub(super) const MOUNTS: [(&str, &str, bool); 5] =
    [("v", "/v", false), ("w", "/w", false), ("r", "/r", true), ("n", "/w/n", true), ("file", "/w/f", false)];

/// The directories at which paths start. The root and `/v` are more frequent.
const BASES: [&str; 9] = ["", "", "", "/v", "/v", "/v", "/w", "/r", "/w/n"];
/// Few names, so that operations often meet. `%` is a byte that is not UTF-8.
const NAMES: [&str; 4] = ["a", "b", "c", "T%r"];
const OPERATIONS: usize = 200;

pub(super) struct Scenario {
    files: Vec<(String, Node)>,
    pub(super) has_read_only_root: bool,
    pub(super) operations: Vec<String>,
}

enum Node {
    Directory,
    File,
    Symlink(String),
}

struct Generator(TestRng);

impl Scenario {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Generator(TestRng::from_seed(RngAlgorithm::ChaCha, [seed.to_le_bytes(); 4].as_flattened()));
        let mut files = Vec::new();
        for dir in ["image", "v", "w", "r", "n"] {
            random.directory(dir.into(), 3, &mut files);
        }
        files.extend(
            [("file", Node::File), ("w/f", Node::File), ("w/n", Node::Directory)]
                .map(|(name, node)| (name.into(), node)),
        );

        let mut operations: Vec<String> = (0..OPERATIONS).map(|index| random.operation(index)).collect();
        operations.push("tree /".into());
        Self { files, has_read_only_root: random.one_in(10), operations }
    }

    /// Creates the image and the sources of the mounts in a directory.
    pub(super) fn create_files(&self, dir: &Path) {
        for (name, node) in &self.files {
            let path = dir.join(player::path(name));
            match node {
                Node::Directory => fs::create_dir(path),
                Node::File => fs::write(path, name),
                Node::Symlink(target) => symlink(player::path(target), path),
            }
            .expect("created");
        }
    }

    pub(super) fn is_image_directory(&self, path: &Path) -> bool {
        let is_at_path = |name: &str| name.strip_prefix("image").is_some_and(|name| player::path(name) == path);
        self.files.iter().any(|(name, node)| matches!(node, Node::Directory) && is_at_path(name))
    }
}

impl Generator {
    fn below(&mut self, end: usize) -> usize {
        self.0.next_u32() as usize % end
    }

    fn one_in(&mut self, cases: usize) -> bool {
        self.below(cases) == 0
    }

    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.below(choices.len())]
    }

    fn directory(&mut self, path: String, depth: usize, files: &mut Vec<(String, Node)>) {
        files.push((path.clone(), Node::Directory));
        for name in NAMES.iter().filter(|_| depth > 0) {
            let path = format!("{path}/{name}");
            match self.below(10) {
                0..4 => self.directory(path, depth - 1, files),
                4 | 5 => files.push((path, Node::File)),
                6 | 7 => files.push((path, Node::Symlink(self.target()))),
                _ => {}
            }
        }
    }

    /// Returns a relative path. Some of its names are taken from `special`.
    fn relative(&mut self, special: &[&str]) -> String {
        let count = [1, 1, 1, 1, 1, 2, 2, 2, 3][self.below(9)];
        let names: Vec<_> =
            (0..count).map(|_| if self.one_in(10) { self.pick(special) } else { self.pick(&NAMES) }).collect();
        names.join(self.pick(&["/", "/", "/", "//"])) + self.pick(&["", "", "", "", "", "", "", "", "", "/", "/", "//"])
    }

    fn path(&mut self, base: &str) -> String {
        format!("{base}/{}", self.relative(&[".", ".."]))
    }

    /// Returns a path that may also be that of a mount.
    fn any_path(&mut self, base: &str) -> String {
        if self.one_in(8) { self.pick(&["/", "/v", "/v/", "/w", "/r", "/w/n", "/w/f"]).into() } else { self.path(base) }
    }

    fn target(&mut self) -> String {
        let base = self.pick(&BASES);
        match self.below(5) {
            0 | 1 => self.any_path(base),
            2 => format!("{}{}", "../".repeat(1 + self.below(4)), self.relative(&["v", "w", "r", "f"])),
            _ => self.relative(&[".", ".."]),
        }
    }

    fn operation(&mut self, index: usize) -> String {
        let base = self.pick(&BASES);
        let verb = self.pick(&[
            "read",
            "stat",
            "lstat",
            "readlink",
            "list",
            "churn",
            "touch",
            "hold",
            "write",
            "append",
            "create",
            "mkdir",
            "mkdir",
            "rmdir",
            "rmdir",
            "unlink",
            "rename",
            "rename",
            "rename",
            "link",
            "symlink",
            "symlink",
            "read-at",
            "create-at",
        ]);
        let operands = match verb {
            "write" | "append" => format!("{} {index}", self.any_path(base)),
            "rename" | "link" => {
                let other = if self.one_in(10) { self.pick(&BASES) } else { base };
                format!("{} {}", self.path(base), self.path(other))
            }
            "symlink" => format!("{} {}", self.path(base), self.target()),
            "read-at" | "create-at" => self.relative(&["."]),
            _ => self.any_path(base),
        };
        format!("{verb} {operands}")
    }
}
