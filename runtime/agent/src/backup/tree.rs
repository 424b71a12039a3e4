//! Archives the directories of claims, which containers may be changing.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use husk_apiserver::Claims;
use rustix::fs::{Mode, OFlags, openat, readlinkat};
use rustix::io::Errno;
use tar::EntryType;

use super::salvage::{self, Damage};
use super::sparse;
use super::writer::{Writer, header};
use crate::backup_format::{CLAIM_DIRS, is_inside_claim};

/// Maximum depth of directories. Each level holds descriptors.
const MAX_DEPTH: usize = 128;
/// Maximum length of a path in bytes, which leaves room for that of the data directory.
const MAX_PATH: usize = 3072;
/// Maximum total size in bytes of the entries that are kept for hard links. Further files are stored once for each name.
const MAX_LINK_BYTES: usize = 16 << 20;

/// Adds the directories of all claims.
pub(super) fn add_claims(writer: &mut Writer<'_>, claims: Claims) -> io::Result<()> {
    let mut tree = Tree { writer, claims, first_names: BTreeMap::new(), link_bytes: 0 };
    for name in CLAIM_DIRS {
        if let Some(dir) = tree.writer.open(name) {
            tree.add(&dir, Path::new(name))?;
        }
    }
    Ok(())
}

struct Tree<'a, 'b> {
    writer: &'a mut Writer<'b>,
    claims: Claims,
    /// The paths under which files with several names were stored, by their [`identity`].
    first_names: BTreeMap<String, PathBuf>,
    link_bytes: usize,
}

impl Tree<'_, '_> {
    fn add(&mut self, file: &File, path: &Path) -> io::Result<()> {
        match self.writer.retries.run(|| file.metadata()) {
            Ok(found) if found.is_dir() => self.add_directory(file, &found, path)?,
            Ok(found) if found.is_file() && path.components().count() > 1 => self.add_file(file, &found, path)?,
            Ok(_) => {}
            Err(error) => self.writer.skip(path, &error),
        }
        Ok(())
    }

    fn add_directory(&mut self, dir: &File, metadata: &Metadata, path: &Path) -> io::Result<()> {
        self.writer.start_entry(header(EntryType::Directory, 0, Some(metadata)), path)?;

        let (names, error) = salvage::list(dir, &mut self.writer.retries);
        if let Some(error) = error {
            self.writer.missing.push(format!("files in {path:?}, which cannot be listed completely: {error}"));
        }
        names.iter().try_for_each(|name| self.add_child(dir, name, &path.join(name)))
    }

    fn add_child(&mut self, parent: &File, name: &OsStr, path: &Path) -> io::Result<()> {
        if path.components().count() > MAX_DEPTH || path.as_os_str().len() > MAX_PATH {
            self.writer.missing.push(format!("{path:?}, because its path is too long; move it"));
            return Ok(());
        }

        // A container could replace any name by a symlink to a file of the node.
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let opened = self.writer.retries.run(|| match openat(parent, name, flags, Mode::empty()) {
            // The name is that of a socket.
            Err(Errno::NXIO) => Err(io::ErrorKind::NotFound.into()),
            opened => Ok(File::from(opened?)),
        });

        match opened {
            Ok(child) => self.add(&child, path),
            Err(error) if Errno::from_io_error(&error) == Some(Errno::LOOP) => self.add_symlink(parent, name, path),
            Err(error) => {
                self.writer.skip(path, &error);
                self.writer.archive.get_mut().flush()
            }
        }
    }

    fn add_symlink(&mut self, parent: &File, name: &OsStr, path: &Path) -> io::Result<()> {
        match self.writer.retries.run(|| Ok(readlinkat(parent, name, Vec::new())?)) {
            Ok(target) if is_inside_claim(path) && !target.is_empty() => {
                let target = Path::new(OsStr::from_bytes(target.as_bytes()));
                self.writer.archive.append_link(&mut header(EntryType::Symlink, 0, None), path, target)?;
            }
            Ok(_) => self.writer.missing.push(format!("the target of the symlink {path:?}; copy it separately")),
            Err(error) => self.writer.skip(path, &error),
        }
        Ok(())
    }

    fn add_file(&mut self, file: &File, before: &Metadata, path: &Path) -> io::Result<()> {
        let is_compact = self.claims == Claims::Compact && is_inside_claim(path);
        let identity = (is_compact && before.nlink() > 1).then(|| identity(before));
        if let Some(first) = identity.as_ref().and_then(|key| self.first_names.get(key)).filter(|it| *it != path) {
            let mut link = header(EntryType::Link, 0, Some(before));
            return self.writer.archive.append_link(&mut link, path, first.as_path());
        }

        // The entry must have the size in its header, even if the file shrinks or grows.
        let length = before.len();
        let mut header = header(EntryType::Regular, length, Some(before));
        let mut ranges = Vec::new();
        if is_compact && before.blocks().saturating_mul(512) < length {
            ranges = sparse::data_ranges(file, length);
        } else {
            ranges.push(0..length);
        }
        let size: u64 = ranges.iter().map(|range| range.end - range.start).sum();
        let extension = if size < length { sparse::describe(&mut header, &ranges, length) } else { Vec::new() };

        self.writer.start_entry(header, path)?;
        let output = self.writer.archive.get_mut();
        output.write_all(&extension)?;
        let damage = salvage::copy(file, &ranges, &mut self.writer.retries, output)?;
        self.writer.finish_entry(size)?;

        // Each name of a damaged file is stored and reported by itself.
        if let Some(Damage { bytes, offset, error }) = damage {
            self.writer.missing.push(format!(
                "{bytes} unreadable bytes of {path:?}, the first at offset {offset}, which are stored as zeros: {error}"
            ));
        } else if let Some(identity) = identity.filter(|_| self.link_bytes < MAX_LINK_BYTES) {
            self.link_bytes += identity.len() + path.as_os_str().len();
            self.first_names.insert(identity, path.to_owned());
        }

        if file.metadata().is_ok_and(|after| after.len() != length || after.modified().ok() != before.modified().ok()) {
            let message = format!("{path:?} changed while it was read; stop its pod for a consistent copy");
            self.writer.warnings.push(message);
        }
        Ok(())
    }
}

/// Returns a key that all names of a file share. It includes a time, because a new file can reuse an inode's number.
fn identity(file: &Metadata) -> String {
    let time = file.created().or_else(|_| file.modified()).ok();
    let since_epoch = time.and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok()).unwrap_or_default();
    format!("{} {} {}", file.dev(), file.ino(), since_epoch.as_nanos())
}
