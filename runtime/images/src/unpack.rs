//! Unpacks layers into an image's file tree.
//!
//! A layer is an untrusted tar file, and nothing in it may escape the image's root. Each directory on the path to a
//! file is opened individually, and symlinks are never followed. Only the guest resolves them, and it is confined to
//! that root.

use std::cell::Cell;
use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path};

use flate2::read::MultiGzDecoder;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags};
use rustix::io::Errno;
use tar::EntryType;

use crate::oci::LayerKind;

/// Maximum total size in bytes of an image's files and tar headers. This guards against gzip bombs.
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

const DIR_FLAGS: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);
/// Prefix of a whiteout file, which deletes a file of a lower layer.
const WHITEOUT: &[u8] = b".wh.";
/// Name of an opaque whiteout, which deletes everything that lower layers have in its directory.
const OPAQUE: &[u8] = b".wh..wh..opq";

/// The root directory of an image while it is being unpacked.
pub(crate) struct Unpacker {
    root: OwnedFd,
    bytes: u64,
    files: u64,
}

impl Unpacker {
    /// Creates an unpacker for an empty directory.
    pub(crate) fn new(root: &Path) -> io::Result<Self> {
        let root = rustix::fs::open(root, DIR_FLAGS, Mode::empty())?;
        Ok(Self { root, bytes: 0, files: 0 })
    }

    /// Adds a layer. `name` is the file name to use if the layer is a module.
    pub(crate) fn add(&mut self, layer: impl Read, kind: LayerKind, name: &str) -> io::Result<()> {
        match kind {
            LayerKind::Module => {
                let root = self.root.try_clone()?;
                self.count(1, 0)?;
                self.write_file(&root, OsStr::new(name), layer, false)
            }
            LayerKind::Tar => self.unpack_tar(layer),
            LayerKind::TarGzip => self.unpack_tar(MultiGzDecoder::new(layer)),
            LayerKind::Code => Ok(()),
        }
    }

    /// Ensures that a directory exists, such as the working directory.
    pub(crate) fn ensure_dir(&mut self, path: &str) -> io::Result<()> {
        self.walk(Path::new(path).components().filter_map(|part| match part {
            Component::Normal(name) => Some(name),
            _ => None,
        }))
        .map(drop)
    }

    fn unpack_tar(&mut self, layer: impl Read) -> io::Result<()> {
        let left = Cell::new(0);
        let mut archive = tar::Archive::new(LimitedReader { inner: layer, left: &left });
        let mut entries = archive.entries()?;
        loop {
            left.set(MAX_HEADERS);
            let Some(entry) = entries.next().transpose()? else { break };
            // Count only the headers here. File contents are counted as they are written.
            self.count(0, MAX_HEADERS - left.replace(u64::MAX))?;
            let path = entry.path()?.into_owned();
            if path.as_os_str().len() > MAX_PATH {
                return Err(limit_error(format!("a path is longer than {MAX_PATH} bytes")));
            }
            self.entry(entry, &path)
                .map_err(|error| io::Error::new(error.kind(), format!("`{}`: {error}", path.display())))?;
        }
        // Read the data after the end of the archive too, because the layer's digest covers it.
        self.copy(&mut archive.into_inner().inner, &mut io::sink())
    }

    fn entry(&mut self, entry: tar::Entry<'_, impl Read>, path: &Path) -> io::Result<()> {
        let parts = parts(path)?;
        let Some((name, parents)) = parts.split_last() else { return Ok(()) };
        self.count(1, 0)?;
        let folder = self.walk(parents.iter().copied())?;
        if name.as_bytes() == OPAQUE {
            return clear(&folder);
        }
        if let Some(deleted_name) = name.as_bytes().strip_prefix(WHITEOUT) {
            if matches!(deleted_name, b"" | b"." | b"..") {
                return Err(Errno::INVAL.into());
            }
            return remove(&folder, OsStr::from_bytes(deleted_name));
        }
        let link = || {
            let target = entry.link_name()?.map(|target| target.into_owned());
            target.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "link has no target"))
        };
        match entry.header().entry_type() {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                let is_executable = entry.header().mode().is_ok_and(|mode| mode & 0o111 != 0);
                self.write_file(&folder, name, entry, is_executable)
            }
            EntryType::Directory => match make_dir(&folder, name) {
                Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
                    remove(&folder, name)?;
                    make_dir(&folder, name).map(drop)
                }
                made => made.map(drop),
            },
            EntryType::Symlink => {
                let target = link()?;
                remove(&folder, name)?;
                Ok(rustix::fs::symlinkat(&target, &folder, *name)?)
            }
            EntryType::Link => {
                let target = link()?;
                let parts = self::parts(&target)?;
                let Some((target_name, parents)) = parts.split_last() else { return Err(Errno::INVAL.into()) };
                let from = self.walk(parents.iter().copied())?;
                remove(&folder, name)?;
                rustix::fs::linkat(&from, *target_name, &folder, *name, AtFlags::empty())?;
                // A hard link takes no space, but is read again whenever the image is verified.
                let size = rustix::fs::statat(&folder, *name, AtFlags::SYMLINK_NOFOLLOW)?.st_size;
                self.count(0, size.unsigned_abs())
            }
            // Skip devices and pipes, which no guest could open.
            _ => Ok(()),
        }
    }

    fn write_file(
        &mut self,
        folder: &OwnedFd,
        name: &OsStr,
        mut content: impl Read,
        is_executable: bool,
    ) -> io::Result<()> {
        remove(folder, name)?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let mode = Mode::from_raw_mode(if is_executable { 0o755 } else { 0o644 });
        let mut file = std::fs::File::from(rustix::fs::openat(folder, name, flags, mode)?);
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

    /// Opens the directory at the given path, creating missing components.
    fn walk<'a>(&mut self, parts: impl Iterator<Item = &'a OsStr>) -> io::Result<OwnedFd> {
        let mut folder = self.root.try_clone()?;
        for (depth, part) in parts.enumerate() {
            if depth == MAX_DEPTH {
                return Err(limit_error(format!("the path is more than {MAX_DEPTH} directories deep")));
            }
            let (next, is_new) = make_dir(&folder, part)?;
            self.count(is_new.into(), 0)?;
            folder = next;
        }
        Ok(folder)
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

/// Opens a subdirectory, creating it if needed. Also returns whether it was created.
fn make_dir(folder: &OwnedFd, name: &OsStr) -> io::Result<(OwnedFd, bool)> {
    let made = rustix::fs::mkdirat(folder, name, Mode::from_raw_mode(0o755));
    match made {
        Ok(()) => rustix::fs::chmodat(folder, name, Mode::from_raw_mode(0o755), AtFlags::empty())?,
        Err(Errno::EXIST) => {}
        Err(error) => return Err(error.into()),
    }
    match rustix::fs::openat(folder, name, DIR_FLAGS, Mode::empty()) {
        Ok(folder) => Ok((folder, made.is_ok())),
        Err(Errno::LOOP | Errno::NOTDIR) => Err(io::Error::new(
            io::ErrorKind::NotADirectory,
            format!("{} is a file or a link, not a directory", name.display()),
        )),
        Err(error) => Err(error.into()),
    }
}

/// Removes the named entry recursively, if it exists.
fn remove(folder: &OwnedFd, name: &OsStr) -> io::Result<()> {
    match rustix::fs::unlinkat(folder, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => return Ok(()),
        Err(Errno::ISDIR | Errno::PERM) => {}
        Err(error) => return Err(error.into()),
    }
    clear(&rustix::fs::openat(folder, name, DIR_FLAGS, Mode::empty())?)?;
    Ok(rustix::fs::unlinkat(folder, name, AtFlags::REMOVEDIR)?)
}

/// Removes all entries of a directory.
fn clear(dir: &OwnedFd) -> io::Result<()> {
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if matches!(name.as_bytes(), b"." | b"..") {
            continue;
        }
        match entry.file_type() {
            FileType::Directory | FileType::Unknown => remove(dir, name)?,
            _ => rustix::fs::unlinkat(dir, name, AtFlags::empty())?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(kind: EntryType, size: u64) -> tar::Header {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(size);
        header.set_cksum();
        header
    }

    /// Returns a tar archive of files with `size` bytes each.
    fn tar_of(paths: &[&str], size: u64) -> tar::Builder<Vec<u8>> {
        let mut tar = tar::Builder::new(Vec::new());
        for path in paths {
            tar.append_data(&mut header(EntryType::Regular, size), path, io::repeat(1).take(size)).expect("added");
        }
        tar
    }

    /// Unpacks a tar archive with the given number of files and bytes remaining, and returns the error message, if any.
    fn unpack_error(tar: impl Read, files: u64, bytes: u64) -> String {
        let root = tempfile::tempdir().expect("temp dir");
        let empty = Unpacker::new(root.path()).expect("opened");
        let mut unpacker = Unpacker { files: MAX_FILES - files, bytes: MAX_BYTES - bytes, ..empty };
        unpacker.add(tar, LayerKind::Tar, "").err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn oversized_headers_are_not_read_in_full() {
        for kind in [EntryType::GNULongName, EntryType::GNULongLink, EntryType::XHeader, EntryType::XGlobalHeader] {
            let mut rest = io::repeat(b'a').take(8 * MAX_HEADERS);
            let message = unpack_error(header(kind, 3 << 30).as_bytes().chain(&mut rest), MAX_FILES, MAX_BYTES);
            assert!(message.contains("bytes of headers") && rest.limit() > 0, "{kind:?}: {message}");
        }
    }

    #[test]
    fn path_depth_and_length_are_limited() {
        let error_for = |path: String| unpack_error(&tar_of(&[&path], 0).get_ref()[..], MAX_FILES, MAX_BYTES);
        assert_eq!(error_for("folder/".repeat(MAX_DEPTH) + "file"), "");
        assert!(
            error_for("folder/".repeat(MAX_DEPTH + 1) + "file").ends_with("the path is more than 64 directories deep")
        );
        assert_eq!(error_for("a".repeat(MAX_PATH + 1)), "a path is longer than 4096 bytes");
    }

    #[test]
    fn files_and_parent_directories_count_once() {
        for (paths, files) in [(["a", "b", "c"], 3), (["a/b/c/d/e/f", "a/b/g", "h"], 8)] {
            let tar = tar_of(&paths, 1);
            assert_eq!(unpack_error(&tar.get_ref()[..], files, MAX_BYTES), "");
            assert!(unpack_error(&tar.get_ref()[..], files - 1, MAX_BYTES).contains("more than 200000 files"));
        }
    }

    #[test]
    fn all_bytes_read_count_towards_the_limit() {
        const SIZE: u64 = 2 * MAX_HEADERS;
        let is_too_big = |tar: &mut dyn Read| unpack_error(tar, MAX_FILES, SIZE + 2048).contains("when it is unpacked");
        let mut tar = tar_of(&["a"], SIZE);
        assert_eq!(unpack_error(&tar.get_ref()[..], MAX_FILES, SIZE + 2048), "");
        assert!(is_too_big(&mut &tar_of(&["a", "b"], SIZE).get_ref()[..]), "files");
        assert!(is_too_big(&mut tar.get_ref().chain(io::repeat(0).take(SIZE))), "trailing data");
        let nameless = header(EntryType::Directory, 0).as_bytes().repeat(2000);
        assert!(is_too_big(&mut &nameless[..]), "headers");
        tar.append_link(&mut header(EntryType::Link, 0), "b", "a").expect("added");
        assert!(is_too_big(&mut &tar.get_ref()[..]), "hard links");
    }
}
