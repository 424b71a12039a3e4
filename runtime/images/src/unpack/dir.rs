//! Directories of an image's file tree. Every operation takes one name in an open directory and never follows a
//! symlink, so none can leave the tree.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

const FLAGS: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// An open directory.
pub(super) struct Dir {
    pub(super) fd: OwnedFd,
    /// Path relative to the image's root, free of symlinks.
    pub(super) path: PathBuf,
}

/// The result of looking up a name in a directory.
pub(super) enum Child {
    Missing,
    Dir(Dir),
    Symlink(PathBuf),
    File,
}

impl Dir {
    pub(super) fn open_root(path: &Path) -> io::Result<Self> {
        Ok(Self { fd: rustix::fs::open(path, FLAGS, Mode::empty())?, path: PathBuf::new() })
    }

    pub(super) fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { fd: self.fd.try_clone()?, path: self.path.clone() })
    }

    pub(super) fn child(&self, name: &OsStr) -> io::Result<Child> {
        match self.open(name) {
            Ok(dir) => Ok(Child::Dir(dir)),
            Err(Errno::NOENT) => Ok(Child::Missing),
            Err(Errno::LOOP | Errno::NOTDIR) => match rustix::fs::readlinkat(&self.fd, name, Vec::new()) {
                Ok(target) => Ok(Child::Symlink(OsString::from_vec(target.into_bytes()).into())),
                Err(Errno::INVAL) => Ok(Child::File),
                Err(error) => Err(error.into()),
            },
            Err(error) => Err(error.into()),
        }
    }

    fn open(&self, name: &OsStr) -> Result<Self, Errno> {
        Ok(Self { fd: rustix::fs::openat(&self.fd, name, FLAGS, Mode::empty())?, path: self.path.join(name) })
    }

    /// Creates a subdirectory with mode 0755, regardless of the umask.
    pub(super) fn create(&self, name: &OsStr) -> io::Result<Self> {
        let mode = Mode::from_raw_mode(0o755);
        rustix::fs::mkdirat(&self.fd, name, mode)?;
        rustix::fs::chmodat(&self.fd, name, mode, AtFlags::empty())?;
        Ok(self.open(name)?)
    }

    /// Removes the named entry recursively, if it exists.
    pub(super) fn remove(&self, name: &OsStr) -> io::Result<()> {
        match rustix::fs::unlinkat(&self.fd, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => return Ok(()),
            Err(Errno::ISDIR | Errno::PERM) => {}
            Err(error) => return Err(error.into()),
        }
        let dir = self.open(name)?;
        dir.for_each_name(|name| dir.remove(name))?;
        Ok(rustix::fs::unlinkat(&self.fd, name, AtFlags::REMOVEDIR)?)
    }

    pub(super) fn for_each_name(&self, mut visit: impl FnMut(&OsStr) -> io::Result<()>) -> io::Result<()> {
        for entry in rustix::fs::Dir::read_from(&self.fd)? {
            match entry?.file_name().to_bytes() {
                b"." | b".." => {}
                name => visit(OsStr::from_bytes(name))?,
            }
        }
        Ok(())
    }
}
