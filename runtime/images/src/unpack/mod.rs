//! Unpacks layers into an image's file tree.
//!
//! A layer is an untrusted tar file, and nothing in it may escape the image's root. Each directory on the path to a
//! file is opened individually. The kernel never follows a symlink; this module resolves it as if the image's root were
//! the root of the file system.

mod dir;

use std::cell::Cell;
use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::hash::BuildHasher as _;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path};

use husk_util::with_message;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;
use tar::EntryType;

use self::dir::{Child, Dir};
use crate::message::{one_line, tar_error};
use crate::oci::layer::Content;

/// Maximum total size in bytes of an image's files and tar headers. This guards against decompression bombs.
const MAX_BYTES: u64 = 4 << 30;
/// Maximum number of files, directories and links in an image.
const MAX_FILES: u64 = 200_000;
/// Maximum number of header bytes between the contents of two files. Long names and similar extensions are read into
/// memory.
const MAX_HEADERS: u64 = 256 << 10;
/// Maximum length of a path in bytes (`PATH_MAX`).
const MAX_PATH: usize = 4096;
/// Maximum directory depth. Traversal needs a stack frame and a file descriptor per level.
const MAX_DEPTH: usize = 64;
/// Maximum number of components in a path, including those of the symlinks that it leads through.
const MAX_COMPONENTS: usize = 256;

/// Prefix of a whiteout file, which deletes a file of a lower layer.
const WHITEOUT: &[u8] = b".wh.";
/// Name of an opaque whiteout, which deletes everything that lower layers have in its directory.
const OPAQUE: &[u8] = b".wh..wh..opq";

/// The root directory of an image while it is being unpacked.
pub(crate) struct Unpacker {
    root: Dir,
    bytes: u64,
    files: u64,
    /// Hashes of the paths that the current layer has written, and of their parents. Its whiteouts spare these.
    written: HashSet<u64>,
}

impl Unpacker {
    /// Creates an unpacker for an empty directory.
    pub(crate) fn new(root: &Path) -> io::Result<Self> {
        Ok(Self { root: Dir::open_root(root)?, bytes: 0, files: 0, written: HashSet::new() })
    }

    /// Adds a layer. `path` is its place in the image if it is a single file.
    pub(crate) fn add(&mut self, layer: impl Read, content: Content, path: &str) -> io::Result<()> {
        let added = match content {
            Content::Archive(compression) => self.unpack_tar(compression.decode(layer)),
            Content::File => {
                let parts = parts(Path::new(path))?;
                let (name, parents) = parts.split_last().ok_or(Errno::INVAL)?;
                self.count(1, 0)?;
                let dir = self.walk(parents)?;
                self.write_file(&dir, name, layer, false)
            }
        };
        self.written.clear();
        added
    }

    /// Ensures that a directory exists, such as the working directory.
    pub(crate) fn ensure_dir(&mut self, path: &str) -> io::Result<()> {
        let names = Path::new(path).components().filter_map(|part| match part {
            Component::Normal(name) => Some(name),
            _ => None,
        });
        self.walk(&names.collect::<Vec<_>>()).map(drop)
    }

    fn unpack_tar(&mut self, layer: impl Read) -> io::Result<()> {
        let left = Cell::new(0);
        let mut archive = tar::Archive::new(LimitedReader { inner: layer, left: &left });
        let mut entries = archive.entries()?;
        loop {
            left.set(MAX_HEADERS);
            let Some(entry) = entries.next().transpose().map_err(tar_error)? else { break };
            // Count only the headers here. File contents are counted as they are written.
            self.count(0, MAX_HEADERS - left.replace(u64::MAX))?;
            let path = entry.path()?.into_owned();
            if path.as_os_str().len() > MAX_PATH {
                return Err(limit_error(format!("a path is longer than {MAX_PATH} bytes")));
            }
            self.entry(entry, &path).map_err(|error| {
                let message = format!("`{}`: {error}", one_line(&path.to_string_lossy()));
                with_message(error, message)
            })?;
        }
        // Read the data after the end of the archive too, because the layer's digest covers it.
        self.copy(&mut archive.into_inner().inner, &mut io::sink())
    }

    fn entry(&mut self, entry: tar::Entry<'_, impl Read>, path: &Path) -> io::Result<()> {
        let parts = parts(path)?;
        let Some((name, parents)) = parts.split_last() else { return Ok(()) };
        self.count(1, 0)?;
        let dir = self.walk(parents)?;
        if name.as_bytes() == OPAQUE {
            return dir.for_each_name(|name| self.white_out(&dir, name));
        }
        if let Some(deleted_name) = name.as_bytes().strip_prefix(WHITEOUT) {
            if matches!(deleted_name, b"" | b"." | b"..") {
                return Err(Errno::INVAL.into());
            }
            return self.white_out(&dir, OsStr::from_bytes(deleted_name));
        }
        self.mark_written(&dir, name);
        let link = || {
            let target = entry.link_name()?.map(|target| target.into_owned());
            target.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "link has no target"))
        };
        match entry.header().entry_type() {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                let is_executable = entry.header().mode().is_ok_and(|mode| mode & 0o111 != 0);
                self.write_file(&dir, name, entry, is_executable)
            }
            EntryType::Directory if matches!(dir.child(name)?, Child::Dir(_)) => Ok(()),
            EntryType::Directory => {
                dir.remove(name)?;
                dir.create(name).map(drop)
            }
            EntryType::Symlink => {
                let target = link()?;
                dir.remove(name)?;
                Ok(rustix::fs::symlinkat(&target, &dir.fd, *name)?)
            }
            EntryType::Link => {
                let target = link()?;
                let parts = self::parts(&target)?;
                let Some((target_name, parents)) = parts.split_last() else { return Err(Errno::INVAL.into()) };
                let from = self.walk(parents)?;
                dir.remove(name)?;
                rustix::fs::linkat(&from.fd, *target_name, &dir.fd, *name, AtFlags::empty())?;
                // A hard link takes no space, but is read again whenever the image is verified.
                let size = rustix::fs::statat(&dir.fd, *name, AtFlags::SYMLINK_NOFOLLOW)?.st_size;
                self.count(0, size.unsigned_abs())
            }
            // Skip devices and pipes, which no guest could open.
            _ => Ok(()),
        }
    }

    fn write_file(&mut self, dir: &Dir, name: &OsStr, mut content: impl Read, is_executable: bool) -> io::Result<()> {
        dir.remove(name)?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let mode = Mode::from_raw_mode(if is_executable { 0o755 } else { 0o644 });
        let mut file = std::fs::File::from(rustix::fs::openat(&dir.fd, name, flags, mode)?);
        // Set the mode regardless of the umask.
        rustix::fs::fchmod(&file, mode)?;
        self.copy(&mut content, &mut file)
    }

    fn copy(&mut self, from: &mut dyn Read, to: &mut dyn io::Write) -> io::Result<()> {
        let written = io::copy(&mut from.take(MAX_BYTES.saturating_sub(self.bytes) + 1), to)?;
        self.count(0, written)
    }

    /// Adds to the totals of files and bytes, and fails if either exceeds its limit.
    fn count(&mut self, files: u64, bytes: u64) -> io::Result<()> {
        self.files += files;
        self.bytes += bytes;
        let refused = |what| Err(limit_error(what));
        match (self.files > MAX_FILES, self.bytes > MAX_BYTES) {
            (true, _) => refused(format!("the image has more than {MAX_FILES} files")),
            (_, true) => refused(format!("the image is bigger than {MAX_BYTES} bytes when it is unpacked")),
            _ => Ok(()),
        }
    }

    /// Opens the directory at the given path, following symlinks within the image and creating missing components.
    fn walk(&mut self, parts: &[&OsStr]) -> io::Result<Dir> {
        let not_a_directory = |name: &OsStr, kind: &str| {
            let name = one_line(&name.to_string_lossy());
            io::Error::new(io::ErrorKind::NotADirectory, format!("{name} is {kind}, not a directory"))
        };
        let mut ancestors: Vec<Dir> = Vec::new();
        // The components that remain, in reverse order. Each has the symlink that it stems from, if this layer wrote it.
        let mut pending: Vec<(OsString, Option<OsString>)> =
            parts.iter().rev().map(|part| (part.into(), None)).collect();
        for _ in 0..MAX_COMPONENTS {
            let Some((name, own_link)) = pending.pop() else {
                return ancestors.pop().map_or_else(|| self.root.try_clone(), Ok);
            };
            match name.as_bytes() {
                b"/" => ancestors.clear(),
                b"." => {}
                b".." => drop(ancestors.pop()),
                _ if ancestors.len() == MAX_DEPTH => {
                    return Err(limit_error(format!("the path is more than {MAX_DEPTH} directories deep")));
                }
                _ => {
                    let parent = ancestors.last().unwrap_or(&self.root);
                    let key = self.key(parent, &name);
                    let dir = match (parent.child(&name)?, own_link) {
                        (Child::Dir(dir), _) => dir,
                        (Child::File, _) => return Err(not_a_directory(&name, "a file")),
                        // No archive of a real file tree has a dangling link and also files below it.
                        (Child::Missing, Some(link)) => return Err(not_a_directory(&link, "a dangling link")),
                        (Child::Missing, None) => {
                            let dir = parent.create(&name)?;
                            self.count(1, 0)?;
                            dir
                        }
                        (Child::Symlink(target), _) => {
                            let own_link = self.written.contains(&key).then_some(name);
                            let parts = target.components().rev();
                            pending.extend(parts.map(|part| (part.as_os_str().into(), own_link.clone())));
                            continue;
                        }
                    };
                    self.written.insert(key);
                    ancestors.push(dir);
                }
            }
        }
        Err(Errno::LOOP.into())
    }

    /// Removes what lower layers have at a name. Whiteouts do not apply to their own layer, in whichever order.
    fn white_out(&self, dir: &Dir, name: &OsStr) -> io::Result<()> {
        if !self.written.contains(&self.key(dir, name)) {
            return dir.remove(name);
        }
        match dir.child(name)? {
            Child::Dir(child) => child.for_each_name(|name| self.white_out(&child, name)),
            Child::Missing | Child::Symlink(_) | Child::File => Ok(()),
        }
    }

    fn mark_written(&mut self, dir: &Dir, name: &OsStr) {
        self.written.insert(self.key(dir, name));
    }

    fn key(&self, dir: &Dir, name: &OsStr) -> u64 {
        self.written.hasher().hash_one((&dir.path, name))
    }
}

/// A reader with a byte limit that can be changed while the `tar` crate owns the reader.
struct LimitedReader<'a, R> {
    inner: R,
    left: &'a Cell<u64>,
}

impl<R: Read> Read for LimitedReader<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(into)?;
        let left = self.left.get().checked_sub(read as u64);
        self.left.set(left.ok_or_else(|| limit_error(format!("a file has more than {MAX_HEADERS} bytes of headers")))?);
        Ok(read)
    }
}

fn limit_error(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::FileTooLarge, what)
}

fn parts(path: &Path) -> io::Result<Vec<&OsStr>> {
    let mut parts = Vec::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => parts.push(name),
            Component::RootDir | Component::CurDir => {}
            Component::ParentDir | Component::Prefix(_) => {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "the path leads out of the image"));
            }
        }
    }
    Ok(parts)
}

#[cfg(test)]
mod tests;
