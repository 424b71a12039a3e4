//! Archives directories that containers may be changing.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, Read as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{Dir, Mode, OFlags, openat, readlinkat};
use rustix::io::Errno;
use tar::{Builder, EntryType, Header};

/// Maximum depth of directories. Each level holds descriptors.
const MAX_DEPTH: usize = 128;
/// Maximum length of a path in bytes, which leaves room for that of the data directory.
const MAX_PATH: usize = 3072;
/// Maximum number of warnings in a backup.
const MAX_WARNINGS: usize = 20;

pub(super) struct TreeWriter<W: Write> {
    archive: Builder<W>,
    pub(super) warnings: Vec<String>,
}

impl<W: Write> TreeWriter<W> {
    pub(super) fn new(output: W) -> Self {
        Self { archive: Builder::new(output), warnings: Vec::new() }
    }

    pub(super) fn add_bytes(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.archive.append_data(&mut header(EntryType::Regular, bytes.len() as u64, None), name, bytes)
    }

    /// Adds a file or a directory with its contents, if it exists.
    pub(super) fn add_tree(&mut self, base: &Path, path: &str) -> io::Result<()> {
        match File::open(base.join(path)) {
            Ok(file) => self.add(&file, Path::new(path)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(io::Error::other(format!("{path}: {error}"))),
        }
    }

    pub(super) fn finish(self) -> io::Result<W> {
        self.archive.into_inner()
    }

    fn add(&mut self, file: &File, path: &Path) -> io::Result<()> {
        let before = file.metadata()?;
        if before.is_dir() {
            self.archive.append_data(&mut header(EntryType::Directory, 0, Some(&before)), path, io::empty())?;
            for entry in Dir::read_from(file)? {
                self.add_child(file, OsStr::from_bytes(entry?.file_name().to_bytes()), path)?;
            }
        } else if before.is_file() {
            // The entry must have the size in its header, even if the file shrinks or grows.
            let content = file.chain(io::repeat(0)).take(before.len());
            let added =
                self.archive.append_data(&mut header(EntryType::Regular, before.len(), Some(&before)), path, content);
            added.inspect_err(|error| tracing::warn!(%error, "cannot back up {path:?}"))?;

            let after = file.metadata()?;
            if (after.len(), after.modified()?) != (before.len(), before.modified()?) {
                self.warn(path, "changed while it was read; stop its pod for a consistent copy");
            }
        }
        Ok(())
    }

    fn add_child(&mut self, parent: &File, name: &OsStr, parent_path: &Path) -> io::Result<()> {
        if name == "." || name == ".." {
            return Ok(());
        }
        let path = parent_path.join(name);
        if path.components().count() > MAX_DEPTH || path.as_os_str().len() > MAX_PATH {
            self.warn(&path, "is not included, because its path is too long; move it");
            return Ok(());
        }

        // A container could replace any name by a symlink to a file of the node.
        match openat(parent, name, OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()) {
            Ok(child) => self.add(&child.into(), &path),
            Err(Errno::LOOP) => {
                let Ok(target) = readlinkat(parent, name, Vec::new()) else { return Ok(()) };
                let target = OsStr::from_bytes(target.as_bytes());
                self.archive.append_link(&mut header(EntryType::Symlink, 0, None), &path, target)
            }
            // The file was removed meanwhile, or is a socket.
            Err(Errno::NOENT | Errno::NXIO) => Ok(()),
            Err(error) => Err(io::Error::other(format!("{path:?}: {error}"))),
        }
    }

    fn warn(&mut self, path: &Path, problem: &str) {
        if self.warnings.len() < MAX_WARNINGS {
            self.warnings.push(format!("{path:?} {problem}"));
        }
    }
}

fn header(kind: EntryType, size: u64, file: Option<&Metadata>) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(file.map_or(0o600, |file| file.mode() & 0o7777));
    header.set_uid(file.map_or(0, |file| file.uid().into()));
    header.set_gid(file.map_or(0, |file| file.gid().into()));
    header.set_mtime(file.and_then(|file| file.mtime().try_into().ok()).unwrap_or(0));
    header
}
