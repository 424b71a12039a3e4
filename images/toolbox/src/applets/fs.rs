//! File system calls that the standard library lacks on WASI, and helpers for file names.

use std::ffi::CString;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::mem::MaybeUninit;
use std::path::{Component, Path, PathBuf};

use super::date::Time;
use crate::shell::bytes;

/// The block size that estimates of disk usage assume.
pub(super) const BLOCK: u64 = 4096;
/// Maximum number of symlinks in one path, as on Linux.
const MAX_SYMLINKS: usize = 40;

/// The type of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    File,
    Directory,
    Symlink,
    /// Another type, with the letter that `find -type` has for it.
    Special(char),
}

impl Kind {
    /// Returns the first letter of a line of `ls -l`.
    pub(super) fn letter(self) -> char {
        match self {
            Self::File => '-',
            Self::Directory => 'd',
            Self::Symlink => 'l',
            Self::Special(letter) => letter,
        }
    }
}

/// The metadata that WASI has for a file. The mode and the owner are in [`crate::permissions`].
#[derive(Clone, Copy)]
pub(super) struct Info {
    pub(super) kind: Kind,
    pub(super) size: u64,
    /// The device and the inode number.
    pub(super) id: (u64, u64),
    pub(super) links: u64,
    pub(super) accessed: Time,
    pub(super) modified: Time,
    pub(super) changed: Time,
}

impl Info {
    pub(super) fn is_dir(&self) -> bool {
        self.kind == Kind::Directory
    }

    /// Returns an estimate of the allocated bytes, because WASI does not report blocks.
    pub(super) fn usage(&self) -> u64 {
        if self.kind == Kind::Symlink { 0 } else { self.size.next_multiple_of(BLOCK) }
    }
}

fn c_path(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_encoded_bytes())?)
}

fn check(result: i32) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns the metadata of a file, or of the symlink itself unless `follows` is set.
pub(super) fn info(path: &Path, follows: bool) -> io::Result<Info> {
    let own = stat(path, false)?;
    if !follows || own.kind != Kind::Symlink {
        return Ok(own);
    }
    // For preview 2, wasi-libc reports the inode number of the symlink even when it follows it.
    Ok(Info { id: stat(&resolve(path)?, false)?.id, ..stat(path, true)? })
}

#[allow(clippy::unnecessary_cast, reason = "the field types depend on the target")]
fn stat(path: &Path, follows: bool) -> io::Result<Info> {
    let (path, mut stat) = (c_path(path)?, MaybeUninit::<libc::stat>::zeroed());
    let call = if follows { libc::stat } else { libc::lstat };
    // SAFETY: The path is terminated, the buffer has the right type, and all of its bit patterns are valid.
    let stat = unsafe {
        check(call(path.as_ptr(), stat.as_mut_ptr()))?;
        stat.assume_init()
    };
    #[cfg(target_os = "wasi")]
    let times = [stat.st_atim, stat.st_mtim, stat.st_ctim].map(|time| (time.tv_sec, time.tv_nsec));
    #[cfg(not(target_os = "wasi"))]
    let times =
        [(stat.st_atime, stat.st_atime_nsec), (stat.st_mtime, stat.st_mtime_nsec), (stat.st_ctime, stat.st_ctime_nsec)];
    let [accessed, modified, changed] =
        times.map(|(seconds, nanos)| Time { seconds: seconds as i64, nanos: nanos as u32 });
    let kind = match stat.st_mode & libc::S_IFMT {
        libc::S_IFREG => Kind::File,
        libc::S_IFDIR => Kind::Directory,
        libc::S_IFLNK => Kind::Symlink,
        libc::S_IFCHR => Kind::Special('c'),
        libc::S_IFBLK => Kind::Special('b'),
        libc::S_IFSOCK => Kind::Special('s'),
        _ => Kind::Special('p'),
    };
    let id = (stat.st_dev as u64, stat.st_ino as u64);
    Ok(Info { kind, size: stat.st_size as u64, id, links: stat.st_nlink as u64, accessed, modified, changed })
}

/// Sets the access and modification times that are given.
pub(super) fn set_times(path: &Path, times: [Option<Time>; 2], follows: bool) -> io::Result<()> {
    let times = times.map(|time| match time {
        Some(time) => libc::timespec { tv_sec: time.seconds as _, tv_nsec: time.nanos as _ },
        None => libc::timespec { tv_sec: 0, tv_nsec: libc::UTIME_OMIT },
    });
    let (path, flags) = (c_path(path)?, if follows { 0 } else { libc::AT_SYMLINK_NOFOLLOW });
    // SAFETY: The path is terminated and the array has two elements.
    check(unsafe { libc::utimensat(libc::AT_FDCWD, path.as_ptr(), times.as_ptr(), flags) })
}

/// Creates a symlink.
#[allow(deprecated, reason = "the replacement of `soft_link` is unstable on WASI")]
pub(super) fn symlink(target: &Path, link: &Path) -> io::Result<()> {
    std::fs::soft_link(bytes::to_path(target), link)
}

/// Returns an absolute path without symlinks, `.` and `..`. Its last component need not exist.
pub(super) fn resolve(path: &Path) -> io::Result<PathBuf> {
    let (mut resolved, mut rest, mut symlinks) = (PathBuf::new(), path.to_owned(), 0);
    loop {
        let mut components = rest.components();
        let Some(first) = components.next() else { return Ok(resolved) };
        let mut next = components.as_path().to_owned();
        match first {
            Component::CurDir => {}
            Component::ParentDir => _ = resolved.pop(),
            _ => resolved.push(first),
        }
        match info(&resolved, false) {
            Ok(found) if found.kind == Kind::Symlink => {
                symlinks += 1;
                if symlinks > MAX_SYMLINKS {
                    return Err(io::Error::from_raw_os_error(libc::ELOOP));
                }
                next = std::fs::read_link(&resolved)?.join(next);
                resolved.pop();
            }
            // The parent of a mount point need not exist.
            Err(error) if next.components().next().is_some() && !resolved.join(&next).exists() => return Err(error),
            _ => {}
        }
        rest = next;
    }
}

/// Removes a file that is not a directory, if it exists.
pub(super) fn remove_if_present(path: &Path) -> io::Result<()> {
    match info(path, false) {
        Ok(found) if found.is_dir() => Err(io::ErrorKind::IsADirectory.into()),
        Ok(_) => std::fs::remove_file(path),
        Err(_) => Ok(()),
    }
}

/// Returns the target of a symlink as text.
pub(super) fn link_target(path: &Path) -> io::Result<String> {
    Ok(bytes::from_path(std::fs::read_link(path)?))
}

/// Returns the sorted names in a directory.
pub(super) fn list(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        names.push(bytes::from_path(entry?.file_name()));
    }
    names.sort();
    Ok(names)
}

/// Returns the last component of a name. Unlike [`Path::file_name`], it keeps `.` and `..`.
pub(super) fn base_name(name: &str) -> &str {
    match name.trim_end_matches('/') {
        "" if !name.is_empty() => "/",
        trimmed => trimmed.rsplit('/').next().unwrap_or(trimmed),
    }
}

/// Appends a component to a name.
pub(super) fn join(directory: &str, name: &str) -> String {
    format!("{directory}{}{name}", if directory.ends_with('/') { "" } else { "/" })
}

/// Returns whether a glob pattern matches a whole name. A `*` also matches slashes.
pub(super) fn matches(pattern: &str, name: &str) -> bool {
    crate::shell::pattern::matches(&pattern.chars().collect::<Vec<_>>(), &name.chars().collect::<Vec<_>>())
}

/// Returns a random number. It is derived from a key that the host's random source provides.
pub(super) fn random() -> u64 {
    RandomState::new().hash_one(0_u8)
}
