//! Measures the disk usage of a volume (RES-06). Guests can write to it during the walk, control its width and depth,
//! and move its directories. The number of open directories is limited whatever they do. For the remaining ancestors
//! the walk keeps only their names in memory, which is less than each directory occupies itself.

use std::collections::{HashSet, VecDeque};
use std::ffi::{CStr, CString, OsStr};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use husk_engine::Quota;
use husk_util::{Attributes, attributes};
use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags};

use super::memory::is_in_memory;

/// Maximum number of directories that are open at once. Higher ones are closed and later reopened through `..`, or else
/// from the root.
const MAX_OPEN_DIRS: usize = 32;
/// Maximum number of hard-linked inodes that are remembered. Beyond it, each link is counted separately.
const MAX_HARD_LINKS: usize = 1 << 18;
/// Maximum number of directories that one walk reopens to recover its position. Reaching it takes seconds.
const MAX_REOPENS: u32 = 1 << 21;

/// Minimum size that is counted for each directory entry on a tmpfs, which reports no blocks for empty files or extra
/// links.
const TMPFS_ENTRY_BYTES: u64 = 1 << 10;

/// Flags that open a directory but not a symlink that a guest put in its place.
const DIR_FLAGS: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// The disk usage of a directory tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DiskUsage {
    /// Number of bytes.
    pub(crate) bytes: u64,
    /// Number of inodes.
    pub(crate) inodes: u64,
}

impl DiskUsage {
    /// Measures a directory tree, ignoring missing parts. The time it takes is proportional to the number of files.
    pub(crate) fn measure(dir: &Path) -> Self {
        Walk::new(dir).map(Self::from_walk).unwrap_or_default()
    }

    /// Like [`measure`](Self::measure), but counts bytes as a [`Quota`] does.
    pub(super) fn measure_lengths(dir: &Path) -> Self {
        Walk::for_quota(dir).map(Self::from_walk).unwrap_or_default()
    }

    fn from_walk(mut walk: Walk) -> Self {
        while walk.step().is_some() {}
        Self { bytes: walk.bytes, inodes: walk.inodes }
    }
}

impl std::ops::AddAssign for DiskUsage {
    fn add_assign(&mut self, other: Self) {
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.inodes = self.inodes.saturating_add(other.inodes);
    }
}

/// Returns the size of a volume in bytes. Symlinks are not followed, and a hard-linked file counts once. The walk stops
/// as soon as the size exceeds the given maximum.
pub(super) fn usage(volume: &Path, max_bytes: u64) -> io::Result<u64> {
    let mut walk = Walk::new(volume)?;
    while walk.bytes <= max_bytes && walk.step().is_some() {}
    Ok(walk.bytes)
}

/// Returns the size of a volume as a [`Quota`] counts it: by the lengths of its files, whatever the file system.
pub(crate) fn quota_usage(volume: &Path) -> io::Result<u64> {
    Ok(DiskUsage::from_walk(Walk::for_quota(volume)?).bytes)
}

/// A function that receives a directory and the name of an entry in it.
type Visitor<'a> = &'a mut dyn FnMut(BorrowedFd<'_>, &CStr);

/// Calls `visitor` for each entry below a directory, and for a directory before its contents.
pub(super) fn visit(volume: &Path, visitor: Visitor<'_>) -> io::Result<()> {
    let mut walk = Walk::new(volume)?;
    while walk.step_with(visitor).is_some() {}
    Ok(())
}

/// A depth-first walk of a directory tree.
struct Walk {
    top: OwnedFd,
    /// The current directory and its nearest ancestors, which are open.
    open: VecDeque<OpenDir>,
    /// The remaining ancestors, which are closed.
    closed: Vec<ClosedDir>,
    /// The hard-linked inodes that have been counted.
    linked: HashSet<u64>,
    /// Minimum size that is counted for each entry.
    min_entry_bytes: u64,
    /// Whether a file counts with its length instead of its allocated blocks.
    counts_lengths: bool,
    /// Number of directories that may still be reopened to recover the position.
    reopens_left: u32,
    bytes: u64,
    inodes: u64,
}

/// A directory that is being read.
struct OpenDir {
    name: CString,
    entries: Dir,
    /// Offset of the next entry.
    offset: i64,
}

/// A closed ancestor to which the walk will return.
struct ClosedDir {
    /// The directory's name in its parent.
    name: CString,
    /// The directory's identity.
    file_id: FileId,
    /// Offset of the next entry.
    offset: i64,
}

/// Major device number, minor device number and inode number.
type FileId = (u64, u64);

impl Walk {
    fn for_quota(volume: &Path) -> io::Result<Self> {
        Ok(Self { min_entry_bytes: Quota::BLOCK, counts_lengths: true, ..Self::new(volume)? })
    }

    fn new(volume: &Path) -> io::Result<Self> {
        let top = rustix::fs::openat(CWD, volume, DIR_FLAGS, Mode::empty())?;
        let min_entry_bytes = if is_in_memory(&top)? { TMPFS_ENTRY_BYTES } else { 0 };
        let open = VecDeque::from([OpenDir::new(&top, c".")?]);
        Ok(Self {
            top,
            open,
            closed: Vec::new(),
            linked: HashSet::new(),
            min_entry_bytes,
            counts_lengths: false,
            reopens_left: MAX_REOPENS,
            bytes: 0,
            inodes: 0,
        })
    }

    /// Processes one entry. Returns `None` at the end of the walk.
    fn step(&mut self) -> Option<()> {
        self.step_with(&mut |_, _| {})
    }

    /// Like [`Self::step`], and passes the entry to `visitor` first.
    fn step_with(&mut self, visitor: Visitor<'_>) -> Option<()> {
        let dir = self.open.back_mut()?;
        match dir.entries.read() {
            Some(Ok(entry)) => {
                dir.offset = entry.offset();
                if ![c".", c".."].contains(&entry.file_name()) {
                    visitor(dir.entries.fd().ok()?, entry.file_name());
                }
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
    fn count(&mut self, name: &CStr) -> Option<OpenDir> {
        if [c".", c".."].contains(&name) {
            return None;
        }
        let dir = self.open.back()?.entries.fd().ok()?;
        // An error means that the entry was removed meanwhile.
        let stat = stat(dir, name).ok()?;
        let is_dir = stat.kind == FileType::Directory;
        let is_already_counted =
            !is_dir && stat.links > 1 && self.linked.len() < MAX_HARD_LINKS && !self.linked.insert(stat.inode);
        let bytes = match (is_already_counted, self.counts_lengths) {
            (true, _) => 0,
            (false, true) => Quota::cost(if is_dir { 0 } else { stat.size }),
            (false, false) => stat.blocks.saturating_mul(512),
        };
        self.bytes = self.bytes.saturating_add(bytes.max(self.min_entry_bytes));
        self.inodes += u64::from(!is_already_counted);
        if !is_dir {
            return None;
        }
        OpenDir::new(dir, name).ok()
    }

    fn descend(&mut self, below: OpenDir) {
        self.open.push_back(below);
        if self.open.len() > MAX_OPEN_DIRS
            && let Some(highest) = self.open.pop_front()
            && let Ok(file_id) = highest.file_id()
        {
            self.closed.push(ClosedDir { name: highest.name, file_id, offset: highest.offset });
        }
    }

    fn ascend(&mut self) {
        let done = self.open.pop_back();
        if !self.open.is_empty() {
            return;
        }
        let (Some(done), Some(above)) = (done, self.closed.last()) else { return };
        match above.open_above(&done) {
            Some(dir) => self.open.extend(self.closed.pop().and_then(|above| above.resume(dir))),
            // The directory was moved or removed.
            None => self.descend_again(),
        }
    }

    /// Descends from the root to the previous position, or as far as the path is unchanged. As with any disk usage
    /// tool, only the content of a moved directory is missed.
    fn descend_again(&mut self) {
        let mut found = VecDeque::new();
        let mut depth = 0;
        for closed in &self.closed {
            let Some(reopens_left) = self.reopens_left.checked_sub(1) else {
                // Only a guest that is evading the measurement moves this many directories, so treat the volume as over
                // its limit.
                self.bytes = u64::MAX;
                return self.closed.clear();
            };
            self.reopens_left = reopens_left;
            let above = found.back().unwrap_or(&self.top);
            let Some(dir) = closed.open_in(above) else { break };
            found.push_back(dir);
            depth += 1;
            if found.len() > MAX_OPEN_DIRS {
                found.pop_front();
            }
        }
        self.closed.truncate(depth);
        let found_again = self.closed.split_off(depth - found.len());
        self.open = found.into_iter().zip(found_again).filter_map(|(dir, closed)| closed.resume(dir)).collect();
    }
}

impl OpenDir {
    fn new(above: impl AsFd, name: &CStr) -> io::Result<Self> {
        let dir = rustix::fs::openat(above, name, DIR_FLAGS, Mode::empty())?;
        Ok(Self { name: name.to_owned(), entries: Dir::new(dir)?, offset: 0 })
    }

    fn file_id(&self) -> io::Result<FileId> {
        file_id(self.entries.fd()?)
    }
}

impl ClosedDir {
    /// Reopens this directory from one of its children.
    fn open_above(&self, below: &OpenDir) -> Option<OwnedFd> {
        self.open(below.entries.fd().ok()?, c"..")
    }

    /// Reopens this directory from its parent.
    fn open_in(&self, above: impl AsFd) -> Option<OwnedFd> {
        self.open(above, &self.name)
    }

    /// Opens a directory, or returns `None` if it is not this one.
    fn open(&self, from: impl AsFd, name: &CStr) -> Option<OwnedFd> {
        let dir = rustix::fs::openat(from, name, DIR_FLAGS, Mode::empty()).ok()?;
        file_id(&dir).is_ok_and(|file_id| file_id == self.file_id).then_some(dir)
    }

    fn resume(self, dir: OwnedFd) -> Option<OpenDir> {
        // `Dir` can seek only on 64-bit targets.
        rustix::fs::seek(&dir, rustix::fs::SeekFrom::Start(self.offset.cast_unsigned())).ok()?;
        let entries = Dir::new(dir).ok()?;
        Some(OpenDir { name: self.name, entries, offset: self.offset })
    }
}

fn file_id(dir: impl AsFd) -> io::Result<FileId> {
    let stat = attributes(dir, "", AtFlags::EMPTY_PATH)?;
    Ok((stat.device, stat.inode))
}

fn stat(dir: impl AsFd, name: &CStr) -> io::Result<Attributes> {
    attributes(dir, OsStr::from_bytes(name.to_bytes()), AtFlags::SYMLINK_NOFOLLOW)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    const FILE: u64 = 64 << 10;

    #[test]
    fn hard_links_count_once_and_symlinks_are_not_followed() {
        let dir = tempfile::tempdir().expect("a directory");
        let (volume, outside) = (dir.path().join("v"), dir.path().join("outside"));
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
        assert_eq!(usage(volume.path(), u64::MAX).expect("measured"), 200 * TMPFS_ENTRY_BYTES);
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
            let dir = volume.path().join(format!("{n}/below"));
            fs::create_dir_all(&dir).expect("made");
            fs::write(dir.join("file"), vec![7; 4 << 10]).expect("written");
        }
        let measured = usage(volume.path(), u64::MAX).expect("measured");
        assert!(measured >= 300 * (4 << 10), "{measured}");
    }

    /// The tree is deeper than both the open file limit and the maximum path length allow.
    #[test]
    fn deep_tree_is_fully_counted() {
        let volume = tempfile::tempdir().expect("a directory");
        let mut dir = rustix::fs::openat(CWD, volume.path(), DIR_FLAGS, Mode::empty()).expect("open");
        let mut written = 0;
        for level in 0..1500 {
            // The sibling files are read before or after the subdirectory, depending on the file system's order.
            if level % 100 == 0 {
                for name in [c"a", c"z"] {
                    let flags = OFlags::CREATE | OFlags::WRONLY;
                    let file = rustix::fs::openat(&dir, name, flags, Mode::RUSR | Mode::WUSR).expect("made");
                    let bytes = vec![7; usize::try_from(FILE).expect("small")];
                    assert_eq!(rustix::io::write(file, &bytes).expect("written"), bytes.len());
                    written += FILE;
                }
            }
            rustix::fs::mkdirat(&dir, c"deeper", Mode::RWXU).expect("made");
            dir = rustix::fs::openat(&dir, c"deeper", DIR_FLAGS, Mode::empty()).expect("open");
        }
        let measured = usage(volume.path(), u64::MAX).expect("measured");
        husk_util::remove_tree(volume.path()).expect("removed");
        assert!((written..written + 1501 * 4096 + FILE).contains(&measured), "{written} {measured}");
    }
    /// Creates a chain of directories with two files at each level, and returns a walk that has reached the deepest.
    fn at_the_deepest(volume: &Path) -> Walk {
        let mut dir = volume.to_owned();
        for n in 0..DEEP {
            // Some files are read before the subdirectory and some after it, depending on the file system's order.
            let write = |name: String| fs::write(dir.join(name), vec![7; 64 << 10]).expect("written");
            write(format!("a{n}"));
            fs::create_dir(dir.join("d")).expect("made");
            write(format!("z{n}"));
            dir.push("d");
        }
        let mut walk = Walk::new(volume).expect("begun");
        while walk.closed.len() + walk.open.len() <= DEEP {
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
            [(&[DEEP + 1 - MAX_OPEN_DIRS][..], 0), (&[DEEP + 1 - MAX_OPEN_DIRS, 40], DEEP + 1 - MAX_OPEN_DIRS - 40)]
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
        walk.reopens_left = 10;
        fs::rename(chain(volume.path(), DEEP + 1 - MAX_OPEN_DIRS), volume.path().join("moved")).expect("moved");
        while walk.step().is_some() {}
        assert_eq!(walk.bytes, u64::MAX);
    }
}
