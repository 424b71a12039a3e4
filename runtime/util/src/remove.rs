//! Removal of directory trees written by guests. Guests control the depth, so a recursive removal like the standard
//! library's can run out of file descriptors or stack.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Dir, Mode, OFlags};
use rustix::io::Errno;

/// Maximum recursion depth. Deeper directories are first moved to the top.
const MAX_DEPTH: usize = 32;
/// Maximum number of passes over a tree in which another process is still creating files.
const MAX_ROUNDS: u32 = 8;

/// Flags that open a directory, but not a symlink that a guest put in its place.
const DIR_FLAGS: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Removes a directory tree of any depth. Symlinks are removed, not followed. Removal continues after a failure, and
/// the first error is returned.
pub fn remove_tree(dir: &Path) -> io::Result<()> {
    remove_tree_in(CWD, dir)
}

/// Like `remove_tree`, with a path relative to an open directory.
pub fn remove_tree_in(parent: impl AsFd, dir: &Path) -> io::Result<()> {
    let top = open(&parent, dir)?;
    remove(top.as_fd(), || rustix::fs::unlinkat(&parent, dir, AtFlags::REMOVEDIR))
}

/// Empties a directory, then removes it by calling `unlink`.
fn remove(top: BorrowedFd<'_>, mut unlink: impl FnMut() -> Result<(), Errno>) -> io::Result<()> {
    let mut removal = Removal { top, moved: 0, removed: 0, error: None };
    let mut rounds = 0;
    loop {
        let moved = removal.moved;
        (removal.removed, removal.error) = (0, None);
        removal.clear(top, 1);
        // A pass that moves a directory up makes progress, so it does not count.
        rounds += u32::from(removal.moved == moved);
        match unlink() {
            Ok(()) => return Ok(()),
            // Directories that were moved up remain, or another process is still creating files.
            Err(Errno::NOTEMPTY | Errno::EXIST) if removal.removed > 0 && rounds < MAX_ROUNDS => {}
            Err(error) => return Err(removal.error.unwrap_or(error).into()),
        }
    }
}

struct Removal<'a> {
    top: BorrowedFd<'a>,
    /// Number of directories moved to the top, used to name them.
    moved: u64,
    /// Number of entries removed or moved in this pass.
    removed: u64,
    /// First error of this pass.
    error: Option<Errno>,
}

impl Removal<'_> {
    /// Removes the contents of a directory.
    fn clear(&mut self, dir: BorrowedFd<'_>, depth: usize) {
        let entries = match Dir::read_from(dir) {
            Ok(entries) => entries,
            Err(error) => return self.record_error(error),
        };
        for entry in entries {
            let done = entry.and_then(|entry| match entry.file_name() {
                name if [c".", c".."].contains(&name) => Ok(()),
                name => self.remove(dir, name, depth),
            });
            if let Err(error) = done {
                self.record_error(error);
            }
        }
    }

    fn remove(&mut self, dir: BorrowedFd<'_>, name: &CStr, depth: usize) -> Result<(), Errno> {
        match rustix::fs::unlinkat(dir, name, AtFlags::empty()) {
            Err(Errno::ISDIR | Errno::PERM) => {}
            Err(Errno::NOENT) => return Ok(()),
            done => return done.map(|()| self.removed += 1),
        }
        if depth == MAX_DEPTH {
            self.moved += 1;
            rustix::fs::renameat(dir, name, self.top, format!("deep-{}", self.moved))?;
        } else {
            let below = open(dir, name)?;
            self.clear(below.as_fd(), depth + 1);
            drop(below);
            rustix::fs::unlinkat(dir, name, AtFlags::REMOVEDIR)?;
        }
        self.removed += 1;
        Ok(())
    }

    fn record_error(&mut self, error: Errno) {
        self.error.get_or_insert(error);
    }
}

fn open(dir: impl AsFd, name: impl rustix::path::Arg) -> Result<OwnedFd, Errno> {
    rustix::fs::openat(dir, name, DIR_FLAGS, Mode::empty())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn removes_deep_tree_without_following_symlinks() {
        let parent = tempfile::tempdir().expect("temp dir");
        let (tree, outside) = (parent.path().join("tree"), parent.path().join("outside"));
        fs::create_dir_all(tree.join("deep-1/x")).expect("made");
        fs::create_dir(&outside).expect("made");
        fs::write(outside.join("kept"), "k").expect("written");
        symlink("../outside", tree.join("link")).expect("linked");
        let mut dir = open(CWD, &tree).expect("open");
        // Deep enough that a recursive removal would run out of file descriptors.
        for _ in 0..5000 {
            for name in [c"deeper", c"empty"] {
                rustix::fs::mkdirat(&dir, name, Mode::RWXU).expect("made");
            }
            rustix::fs::symlinkat(c"/", &dir, c"up").expect("linked");
            dir = open(&dir, c"deeper").expect("open");
        }
        remove_tree(&tree).expect("removed");
        assert!(!tree.exists());
        assert_eq!(fs::read_to_string(outside.join("kept")).expect("kept"), "k");
        assert_eq!(remove_tree(&tree).expect_err("gone").kind(), io::ErrorKind::NotFound);
    }
    #[test]
    fn gives_up_when_files_keep_appearing() {
        let parent = tempfile::tempdir().expect("temp dir");
        let top = open(CWD, parent.path()).expect("open");
        let mut made = 0;
        let mut unlink = || {
            made += 1;
            assert!(made < 100, "removal does not terminate");
            fs::write(parent.path().join("new"), "").expect("written");
            rustix::fs::unlinkat(CWD, parent.path(), AtFlags::REMOVEDIR)
        };
        assert_eq!(
            remove(top.as_fd(), &mut unlink).expect_err("it is not empty").kind(),
            io::ErrorKind::DirectoryNotEmpty
        );
        // Removal succeeds once files are not being created.
        remove_tree(parent.path()).expect("removed");
    }
}
