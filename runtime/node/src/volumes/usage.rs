//! Measures the disk usage of a volume (RES-06). Guests can write to it during the walk, control its width and depth,
//! and move its directories. The number of open directories is limited whatever they do. For the remaining ancestors
//! the walk keeps only their names in memory, which is less than each directory occupies itself.

use std::collections::{HashSet, VecDeque};
use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, Statx, StatxFlags};

use super::memory::is_in_memory;

/// Maximum number of directories that are open at once. Higher ones are closed and later reopened through `..`, or else
/// from the root.
const MOST_OPEN: usize = 32;
/// Maximum number of hard-linked inodes that are remembered. Beyond it, each link is counted separately.
const MOST_LINKED: usize = 1 << 18;
/// Maximum number of directories that one walk reopens to recover its position. Reaching it takes seconds.
const MOST_AGAIN: u32 = 1 << 21;

/// Minimum size that is counted for each directory entry on a tmpfs, which reports no blocks for empty files or extra
/// links.
const IN_MEMORY: u64 = 1 << 10;

/// Flags that open a directory but not a symlink that a guest put in its place.
const FOLDER: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// The disk usage of a directory tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DiskUse {
    /// Number of bytes.
    pub(crate) bytes: u64,
    /// Number of inodes.
    pub(crate) inodes: u64,
}

impl DiskUse {
    /// Measures a directory tree, ignoring missing parts. The time it takes is proportional to the number of files.
    pub(crate) fn of(folder: &Path) -> Self {
        let Ok(mut walk) = Walk::new(folder) else { return Self::default() };
        while walk.step().is_some() {}
        Self { bytes: walk.bytes, inodes: walk.inodes }
    }
}

impl std::ops::AddAssign for DiskUse {
    fn add_assign(&mut self, other: Self) {
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.inodes = self.inodes.saturating_add(other.inodes);
    }
}

/// Returns the size of a volume in bytes. Symlinks are not followed, and a hard-linked file counts once. The walk stops
/// as soon as the size exceeds the given maximum.
pub(super) fn usage(volume: &Path, most: u64) -> io::Result<u64> {
    let mut walk = Walk::new(volume)?;
    while walk.bytes <= most && walk.step().is_some() {}
    Ok(walk.bytes)
}

/// A depth-first walk of a directory tree.
struct Walk {
    top: OwnedFd,
    /// The current directory and its nearest ancestors, which are open.
    open: VecDeque<Folder>,
    /// The remaining ancestors, which are closed.
    left: Vec<Left>,
    /// The hard-linked inodes that have been counted.
    linked: HashSet<u64>,
    /// Minimum size that is counted for each entry.
    least: u64,
    /// Number of directories that may still be reopened to recover the position.
    again: u32,
    bytes: u64,
    inodes: u64,
}

/// A directory that is being read.
struct Folder {
    name: CString,
    entries: Dir,
    /// Offset of the next entry.
    at: i64,
}

/// A closed ancestor to which the walk will return.
struct Left {
    /// The directory's name in its parent.
    name: CString,
    /// The directory's identity.
    number: Number,
    /// Offset of the next entry.
    at: i64,
}

/// Major device number, minor device number and inode number.
type Number = (u32, u32, u64);

impl Walk {
    fn new(volume: &Path) -> io::Result<Self> {
        let top = rustix::fs::openat(CWD, volume, FOLDER, Mode::empty())?;
        let least = if is_in_memory(&top)? { IN_MEMORY } else { 0 };
        let open = VecDeque::from([Folder::new(&top, c".")?]);
        Ok(Self { top, open, left: Vec::new(), linked: HashSet::new(), least, again: MOST_AGAIN, bytes: 0, inodes: 0 })
    }

    /// Processes one entry. Returns `None` at the end of the walk.
    fn step(&mut self) -> Option<()> {
        let folder = self.open.back_mut()?;
        match folder.entries.read() {
            Some(Ok(entry)) => {
                folder.at = entry.offset();
                if let Some(below) = self.count(entry.file_name()) {
                    self.descend(below);
                }
            }
            // A read error skips only this directory, not the rest of the walk.
            Some(Err(_)) | None => self.ascend(),
        }
        Some(())
    }

    /// Counts an entry of the current directory. If it is a directory, returns it for the walk to descend into.
    fn count(&mut self, name: &CStr) -> Option<Folder> {
        if [c".", c".."].contains(&name) {
            return None;
        }
        let folder = self.open.back()?.entries.fd().ok()?;
        // An error means that the entry was removed meanwhile.
        let about = about(folder, name).ok()?;
        let is_folder = FileType::from_raw_mode(about.stx_mode.into()) == FileType::Directory;
        let is_known =
            !is_folder && about.stx_nlink > 1 && self.linked.len() < MOST_LINKED && !self.linked.insert(about.stx_ino);
        let bytes = if is_known { 0 } else { about.stx_blocks.saturating_mul(512) };
        self.bytes = self.bytes.saturating_add(bytes.max(self.least));
        self.inodes += u64::from(!is_known);
        if !is_folder {
            return None;
        }
        Folder::new(folder, name).ok()
    }

    fn descend(&mut self, below: Folder) {
        self.open.push_back(below);
        if self.open.len() > MOST_OPEN
            && let Some(highest) = self.open.pop_front()
            && let Ok(number) = highest.number()
        {
            self.left.push(Left { name: highest.name, number, at: highest.at });
        }
    }

    fn ascend(&mut self) {
        let done = self.open.pop_back();
        if !self.open.is_empty() {
            return;
        }
        let (Some(done), Some(above)) = (done, self.left.last()) else { return };
        match above.open_above(&done) {
            Some(folder) => self.open.extend(self.left.pop().and_then(|above| above.read_on(folder))),
            // The directory was moved or removed.
            None => self.descend_again(),
        }
    }

    /// Descends from the root to the previous position, or as far as the path is unchanged. As with any disk usage
    /// tool, only the content of a moved directory is missed.
    fn descend_again(&mut self) {
        let mut found = VecDeque::new();
        let mut depth = 0;
        for left in &self.left {
            let Some(again) = self.again.checked_sub(1) else {
                // Only a guest that is evading the measurement moves this many directories, so treat the volume as over
                // its limit.
                self.bytes = u64::MAX;
                return self.left.clear();
            };
            self.again = again;
            let above = found.back().unwrap_or(&self.top);
            let Some(folder) = left.open_in(above) else { break };
            found.push_back(folder);
            depth += 1;
            if found.len() > MOST_OPEN {
                found.pop_front();
            }
        }
        self.left.truncate(depth);
        let found_again = self.left.split_off(depth - found.len());
        self.open = found.into_iter().zip(found_again).filter_map(|(folder, left)| left.read_on(folder)).collect();
    }
}

impl Folder {
    fn new(above: impl AsFd, name: &CStr) -> io::Result<Self> {
        let folder = rustix::fs::openat(above, name, FOLDER, Mode::empty())?;
        Ok(Self { name: name.to_owned(), entries: Dir::new(folder)?, at: 0 })
    }

    fn number(&self) -> io::Result<Number> {
        number(self.entries.fd()?)
    }
}

impl Left {
    /// Reopens this directory from one of its children.
    fn open_above(&self, below: &Folder) -> Option<OwnedFd> {
        self.open(below.entries.fd().ok()?, c"..")
    }

    /// Reopens this directory from its parent.
    fn open_in(&self, above: impl AsFd) -> Option<OwnedFd> {
        self.open(above, &self.name)
    }

    /// Opens a directory, or returns `None` if it is not this one.
    fn open(&self, from: impl AsFd, name: &CStr) -> Option<OwnedFd> {
        let folder = rustix::fs::openat(from, name, FOLDER, Mode::empty()).ok()?;
        number(&folder).is_ok_and(|number| number == self.number).then_some(folder)
    }

    fn read_on(self, folder: OwnedFd) -> Option<Folder> {
        // `Dir` can seek only on 64-bit targets.
        rustix::fs::seek(&folder, rustix::fs::SeekFrom::Start(self.at.cast_unsigned())).ok()?;
        let entries = Dir::new(folder).ok()?;
        Some(Folder { name: self.name, entries, at: self.at })
    }
}

fn number(folder: impl AsFd) -> io::Result<Number> {
    let about = rustix::fs::statx(folder, c"", AtFlags::EMPTY_PATH, StatxFlags::INO)?;
    Ok((about.stx_dev_major, about.stx_dev_minor, about.stx_ino))
}

fn about(folder: impl AsFd, name: &CStr) -> io::Result<Statx> {
    Ok(rustix::fs::statx(folder, name, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::BASIC_STATS)?)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    const FILE: u64 = 64 << 10;

    #[test]
    fn hard_links_count_once_and_symlinks_are_not_followed() {
        let folder = tempfile::tempdir().expect("a directory");
        let (volume, outside) = (folder.path().join("v"), folder.path().join("outside"));
        fs::create_dir_all(volume.join("a/b")).expect("made");
        fs::create_dir(&outside).expect("made");
        fs::write(outside.join("big"), vec![7; 1 << 20]).expect("written");
        symlink("../outside", volume.join("out")).expect("linked");
        let empty = usage(&volume, u64::MAX).expect("measured");
        fs::write(volume.join("a/b/file"), vec![7; 256 << 10]).expect("written");
        fs::hard_link(volume.join("a/b/file"), volume.join("again")).expect("linked");
        let full = usage(&volume, u64::MAX).expect("measured");
        assert!((256 << 10..300 << 10).contains(&(full - empty)), "{empty} {full}");
    }

    #[test]
    fn empty_tmpfs_files_are_counted() {
        let volume = tempfile::tempdir_in("/dev/shm").ok();
        let volume = volume.filter(|dir| is_in_memory(fs::File::open(dir.path()).expect("open")).expect("statfs"));
        let Some(volume) = husk_prerequisites::SHARED_MEMORY.check_some(volume) else { return };
        for n in 0..100 {
            fs::write(volume.path().join(format!("{n}")), "").expect("written");
            fs::hard_link(volume.path().join("0"), volume.path().join(format!("link-{n}"))).expect("linked");
        }
        assert_eq!(usage(volume.path(), u64::MAX).expect("measured"), 200 * IN_MEMORY);
    }

    #[test]
    fn walk_stops_once_over_the_limit() {
        let volume = tempfile::tempdir().expect("a directory");
        for n in 0..100 {
            fs::write(volume.path().join(format!("{n}")), vec![7; 4 << 10]).expect("written");
        }
        assert_eq!(usage(volume.path(), 10 << 10).expect("measured"), 12 << 10);
    }

    #[test]
    fn wide_tree_is_fully_counted() {
        let volume = tempfile::tempdir().expect("a directory");
        for n in 0..300 {
            let folder = volume.path().join(format!("{n}/below"));
            fs::create_dir_all(&folder).expect("made");
            fs::write(folder.join("file"), vec![7; 4 << 10]).expect("written");
        }
        let measured = usage(volume.path(), u64::MAX).expect("measured");
        assert!(measured >= 300 * (4 << 10), "{measured}");
    }

    /// The tree is deeper than both the open file limit and the maximum path length allow.
    #[test]
    fn deep_tree_is_fully_counted() {
        let volume = tempfile::tempdir().expect("a directory");
        let mut folder = rustix::fs::openat(CWD, volume.path(), FOLDER, Mode::empty()).expect("open");
        let mut written = 0;
        for level in 0..1500 {
            // The sibling files are read before or after the subdirectory, depending on the file system's order.
            if level % 100 == 0 {
                for name in [c"a", c"z"] {
                    let flags = OFlags::CREATE | OFlags::WRONLY;
                    let file = rustix::fs::openat(&folder, name, flags, Mode::RUSR | Mode::WUSR).expect("made");
                    let bytes = vec![7; usize::try_from(FILE).expect("small")];
                    assert_eq!(rustix::io::write(file, &bytes).expect("written"), bytes.len());
                    written += FILE;
                }
            }
            rustix::fs::mkdirat(&folder, c"deeper", Mode::RWXU).expect("made");
            folder = rustix::fs::openat(&folder, c"deeper", FOLDER, Mode::empty()).expect("open");
        }
        let measured = usage(volume.path(), u64::MAX).expect("measured");
        husk_engine::remove_tree(volume.path()).expect("removed");
        assert!((written..written + 1501 * 4096 + FILE).contains(&measured), "{written} {measured}");
    }
    /// Creates a chain of directories with two files at each level, and returns a walk that has reached the deepest.
    fn at_the_deepest(volume: &Path) -> Walk {
        let mut folder = volume.to_owned();
        for n in 0..DEEP {
            // Some files are read before the subdirectory and some after it, depending on the file system's order.
            let write = |name: String| fs::write(folder.join(name), vec![7; 64 << 10]).expect("written");
            write(format!("a{n}"));
            fs::create_dir(folder.join("d")).expect("made");
            write(format!("z{n}"));
            folder.push("d");
        }
        let mut walk = Walk::new(volume).expect("begun");
        while walk.left.len() + walk.open.len() <= DEEP {
            walk.step().expect("there is more");
        }
        walk
    }

    const DEEP: usize = 100;

    /// Returns the directory at the given depth in the chain.
    fn chain(volume: &Path, depth: usize) -> std::path::PathBuf {
        volume.join("d/".repeat(depth))
    }

    #[test]
    fn moved_directory_hides_only_its_own_content() {
        // Move the highest open directory, through which the closed ones are reopened, and then also one far above it.
        for (moved, hidden) in
            [(&[DEEP + 1 - MOST_OPEN][..], 0), (&[DEEP + 1 - MOST_OPEN, 40], DEEP + 1 - MOST_OPEN - 40)]
        {
            let place = tempfile::tempdir().expect("a directory");
            let volume = place.path().join("v");
            fs::create_dir(&volume).expect("made");
            let mut walk = at_the_deepest(&volume);
            for depth in moved {
                fs::rename(chain(&volume, *depth), place.path().join(depth.to_string())).expect("moved");
            }
            while walk.step().is_some() {}
            let files = u64::try_from(DEEP - hidden).expect("few") * 2 * FILE;
            assert!(walk.bytes >= files, "{} {files}", walk.bytes);
        }
    }

    #[test]
    fn endless_moves_count_as_over_the_limit() {
        let volume = tempfile::tempdir().expect("a directory");
        let mut walk = at_the_deepest(volume.path());
        walk.again = 10;
        fs::rename(chain(volume.path(), DEEP + 1 - MOST_OPEN), volume.path().join("moved")).expect("moved");
        while walk.step().is_some() {}
        assert_eq!(walk.bytes, u64::MAX);
    }
}
