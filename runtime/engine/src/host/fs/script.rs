//! Reading the `#!` line of a file in a container.

use std::fs::File;
use std::io::Read as _;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{FileType, Mode, OFlags};
use wasmtime_wasi::filesystem::Dir;
use wasmtime_wasi::{FsPerms, OpenMode};

use super::namespace::{Leaf, Namespace};
use super::walk::{Found, LastSymlink, Route, View};

/// Maximum length of a `#!` line in bytes, as on Linux.
const MAX_LINE: u64 = 256;

impl Namespace {
    /// Returns the first of these absolute paths that is a regular file, and the start of its first line. This blocks.
    pub(crate) fn first_line(self: Arc<Self>, paths: Vec<PathBuf>, dirs: Vec<Dir>) -> Option<(PathBuf, String)> {
        let view = View { namespace: self, dirs };
        paths.into_iter().find_map(|path| view.first_line(&path).map(|line| (path, line)))
    }

    /// Opens the mounted directories read-only. The container's user need not have access to their paths on the host.
    pub(crate) fn open_directories(&self) -> Option<Vec<Dir>> {
        let open = |host| Some(Dir::new(File::open(host).ok()?, FsPerms::ReadOnly, OpenMode::READ, false));
        self.directories.iter().map(|(_, mount)| open(&mount.host)).collect()
    }
}

impl View {
    fn first_line(&self, path: &Path) -> Option<String> {
        let file = match self
            .walk(&Route::confined(PathBuf::new()), path.to_str()?.trim_start_matches('/'), LastSymlink::Follow)
            .ok()?
        {
            Found::Leaf(Leaf::File { file, .. }) => File::open(format!("/proc/self/fd/{}", file.as_raw_fd())).ok()?,
            Found::Entry(entry) if entry.kind() == Some(FileType::RegularFile) => {
                let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
                rustix::fs::openat(entry.layer().ok()?, &entry.name, flags, Mode::empty()).ok()?.into()
            }
            _ => return None,
        };
        let mut bytes = Vec::new();
        file.take(MAX_LINE).read_to_end(&mut bytes).ok()?;
        String::from_utf8_lossy(&bytes).lines().next().map(String::from)
    }
}
