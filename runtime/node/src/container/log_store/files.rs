//! The directory of saved logs. All functions block.
//!
//! ```text
//! UID/CONTAINER.NUMBER.ID.log    output of the instance ID; NUMBER counts the container's files
//! UID/timeline                   the pod's timeline
//! _removed/UID                   the timeline of a removed pod
//! ```
//!
//! Files are only appended to or replaced atomically, so the power may fail at any time.

mod retention;

use std::collections::HashSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use husk_core::io::PodUid;
use husk_util::is_disk_fault;

use super::format::{self, SavedLog};
use super::policy::LogPolicy;
use super::queue::Chunk;
use super::tail::Tail;
use crate::container::histories::MAX_REMOVED_PODS;

const TIMELINE: &str = "timeline";
const NEW_TIMELINE: &str = "timeline.new";
const NEW_LOG: &str = "log.new";
/// A static pod may choose its uid, but not one with an underscore.
const REMOVED: &str = "_removed";
/// Size of a block on disk and of a page of flash.
const PAGE: u64 = 4096;
/// Bytes that ext4 writes to its journal and metadata for a synced append.
const APPEND_OVERHEAD: u64 = 4 * PAGE;
/// Bytes that ext4 writes to its journal and metadata for a synced creation or renaming of a file.
const ENTRY_OVERHEAD: u64 = 9 * PAGE;
/// Free space that logs leave to pods and to the agent's state.
const MIN_FREE: u64 = 1 << 20;

/// The location of the saved logs, and the pods whose saved timeline could not be read.
#[derive(Clone, Debug)]
pub(super) struct Directory(pub(super) PathBuf, Arc<Mutex<HashSet<PodUid>>>);

/// A log file and the parts of its name.
struct LogFile {
    path: PathBuf,
    container: String,
    number: u64,
    id: String,
}

/// Changes the directory, and limits its size.
#[derive(Debug)]
pub(super) struct Writer {
    directory: Directory,
    policy: LogPolicy,
    /// An upper bound of the disk space in use, once it has been measured.
    used: Option<u64>,
    /// The log files at whose end the disk has returned an error. Their output continues in new files.
    faulty: Vec<PathBuf>,
    /// Estimate of the bytes that were written to flash and have not been charged to the budget.
    pub(super) cost: u64,
}

impl Directory {
    pub(super) fn new(path: PathBuf) -> Self {
        Self(path, Arc::default())
    }

    fn unread_timelines(&self) -> MutexGuard<'_, HashSet<PodUid>> {
        self.1.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn of_pod(&self, pod: &PodUid) -> PathBuf {
        self.0.join(&*pod.0)
    }

    /// Returns the files of a container, oldest first.
    fn files(&self, pod: &PodUid, container: &str) -> Vec<LogFile> {
        let mut files = log_files(&self.of_pod(pod));
        files.retain(|file| file.container == container);
        files
    }

    /// Reads the log of the instance with this `containerID`.
    pub(super) fn read(&self, pod: &PodUid, container: &str, id: &str) -> Option<SavedLog> {
        self.read_tail(pod, container, id, Tail::ALL)
    }

    /// Reads ever larger parts of the end of an instance's log, until one includes `tail`.
    pub(super) fn read_tail(&self, pod: &PodUid, container: &str, id: &str, tail: Tail) -> Option<SavedLog> {
        let id = file_id(id);
        let mut files = self.files(pod, container);
        files.retain(|file| file.id == id);

        let sizes = Vec::from_iter(files.iter().map(|file| stat(&file.path).1));
        let total: u64 = sizes.iter().sum();
        let mut length = if tail == Tail::ALL { total } else { PAGE };
        loop {
            let log = read_from(&files, &sizes, total.saturating_sub(length));
            if length >= total || log.as_ref().is_some_and(|log| tail.is_within(&log.lines)) {
                return log;
            }
            length = length.saturating_mul(4);
        }
    }

    /// Reads the log of the newest instance that has none of the given IDs.
    pub(super) fn read_newest(&self, pod: &PodUid, container: &str, except: &[String]) -> Option<SavedLog> {
        self.read(pod, container, &self.newest_id(pod, container, except)?)
    }

    pub(super) fn newest_id(&self, pod: &PodUid, container: &str, except: &[String]) -> Option<String> {
        let files = self.files(pod, container);
        Some(files.into_iter().rfind(|file| except.iter().all(|id| file_id(id) != file.id))?.id)
    }

    pub(super) fn timeline(&self, pod: &PodUid) -> Option<Vec<u8>> {
        let read = fs::read(self.of_pod(pod).join(TIMELINE));
        if let Err(error) = &read
            && !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
        {
            tracing::warn!(%pod, %error, "cannot read the saved timeline; it stays unchanged until the next start");
            self.unread_timelines().insert(pod.clone());
        }
        read.ok()
    }

    /// Returns the paths of the timelines of removed pods, oldest first.
    pub(super) fn removed_timelines(&self) -> Vec<PathBuf> {
        let mut paths = entries(&self.0.join(REMOVED));
        // A file whose age is unreadable must not be deleted as the oldest.
        paths.retain(|path| path.exists());
        paths.sort_by_cached_key(|path| stat(path).0);
        paths
    }
}

impl Writer {
    pub(super) fn new(directory: Directory, policy: LogPolicy) -> Self {
        Self { directory, policy, used: None, faulty: Vec::new(), cost: 0 }
    }

    /// Writes a chunk, rotating as necessary. After an error, the chunk holds the part that was not written.
    pub(super) fn append(&mut self, pod: &PodUid, chunk: &mut Chunk) -> io::Result<()> {
        let dir = self.directory.of_pod(pod);
        let id = file_id(&chunk.id);
        while !chunk.lines.is_empty() || chunk.exit.is_some() {
            // With an incomplete listing, a new file would be numbered, and deleted, as the oldest.
            ignore_missing(fs::read_dir(&dir).and_then(|mut all| all.try_for_each(|entry| entry.map(drop))))?;
            let last = self.directory.files(pod, &chunk.container).pop();
            let current = last.as_ref().filter(|last| last.id == id && !self.faulty.contains(&last.path));
            let size = current.map(|last| stat(&last.path).1);
            let size = size.filter(|size| *size < self.policy.max_file_size);
            let number = last.map_or(0, |last| last.number.saturating_add(u64::from(size.is_none())));
            let (bytes, count) = self.encode(chunk, self.policy.max_file_size - size.unwrap_or(0));
            let path = dir.join(format!("{}.{number}.{id}.log", chunk.container));
            if let Err(error) = self.write(&path, &bytes, size.is_none().then_some((pod, &*chunk.container))) {
                if size.is_some() && is_disk_fault(&error) {
                    self.faulty.retain(|known| known.exists());
                    self.faulty.push(path);
                }
                return Err(error);
            }
            chunk.lines.drain(..count);
            chunk.skipped = 0;
            if chunk.lines.is_empty() {
                chunk.exit = None;
            }
            if size.is_none() {
                sync_dir(&dir)?;
            }
        }
        Ok(())
    }

    /// Replaces the saved tail of an instance with a longer part of its log, unless that leaves less than `min_free` bytes
    /// on the disk. No other file is deleted for it.
    pub(super) fn replace(&mut self, pod: &PodUid, mut chunk: Chunk, min_free: u64) -> io::Result<()> {
        let id = file_id(&chunk.id);
        let mut files = self.directory.files(pod, &chunk.container);
        files.retain(|file| file.id == id);
        let [tail] = files.as_slice() else { return Err(ErrorKind::NotFound.into()) };

        chunk.truncate(self.policy.max_file_size);
        chunk.exit = self.directory.read(pod, &chunk.container, &chunk.id).and_then(|saved| saved.exit);
        let (bytes, _) = self.encode(&chunk, u64::MAX);
        let length = bytes.len() as u64;
        if !self.has_spare_space(length) || self.free_space()? < min_free.saturating_add(length) {
            return Err(ErrorKind::StorageFull.into());
        }
        self.write_atomically(&tail.path, NEW_LOG, &bytes)
    }

    /// Encodes lines until they fill `space`, and the exit after the last line. Also returns the number of lines.
    fn encode(&self, chunk: &Chunk, space: u64) -> (Vec<u8>, usize) {
        let (mut bytes, mut count) = (Vec::new(), 0);
        if let Some(first) = chunk.lines.front().filter(|_| chunk.skipped > 0) {
            format::write_line(&mut bytes, &format::cut_note(chunk.skipped, first.time));
        }
        for line in &chunk.lines {
            if count > 0 && bytes.len() as u64 >= space {
                return (bytes, count);
            }
            format::write_line(&mut bytes, line);
            count += 1;
        }
        if let Some(exit) = &chunk.exit {
            format::write_exit(&mut bytes, exit);
        }
        (bytes, count)
    }

    /// Replaces a pod's timeline, unless it could not be read, in which case `bytes` lacks its entries.
    pub(super) fn save_timeline(&mut self, pod: &PodUid, bytes: &[u8]) -> io::Result<()> {
        if self.directory.unread_timelines().contains(pod) {
            return Ok(());
        }

        self.write_atomically(&self.directory.of_pod(pod).join(TIMELINE), NEW_TIMELINE, bytes)
    }

    /// Replaces a file by renaming the file `temporary` in the same directory.
    fn write_atomically(&mut self, path: &Path, temporary: &str, bytes: &[u8]) -> io::Result<()> {
        let new = path.with_file_name(temporary);
        ignore_missing(fs::remove_file(&new))?;
        self.write(&new, bytes, None)?;

        self.cost += ENTRY_OVERHEAD;
        fs::rename(new, path)?;
        path.parent().map_or(Ok(()), sync_dir)
    }

    /// Deletes a pod's logs. If it has a saved timeline, that is updated with `timeline` and kept.
    pub(super) fn remove(&mut self, pod: &PodUid, timeline: Option<&[u8]>) -> io::Result<()> {
        let (dir, removed) = (self.directory.of_pod(pod), self.directory.0.join(REMOVED));
        if dir.join(TIMELINE).exists() {
            // Errors are ignored, because the deletion must also work on a full disk.
            let _ = timeline.map(|bytes| self.save_timeline(pod, bytes));
            let _ = self.create_dir(&removed).and_then(|_| fs::rename(dir.join(TIMELINE), removed.join(&*pod.0)));
            for path in self.directory.removed_timelines().iter().rev().skip(MAX_REMOVED_PODS) {
                let _ = fs::remove_file(path);
            }
        }

        // A static pod can return with the same uid.
        self.directory.unread_timelines().remove(pod);
        ignore_missing(fs::remove_dir_all(dir).map(|()| self.cost += ENTRY_OVERHEAD))
    }

    /// Deletes the logs of all pods except the given ones.
    pub(super) fn remove_others(&mut self, pods: &HashSet<PodUid>) {
        for dir in entries(&self.directory.0) {
            let name = dir.file_name().and_then(|name| name.to_str()).filter(|name| *name != REMOVED);
            if let Some(pod) = name.map(PodUid::from).filter(|pod| !pods.contains(pod)) {
                // The size limit removes any files that remain.
                let _ = self.remove(&pod, None);
            }
        }
    }

    /// Appends to a file and syncs it. After an error, the file has its previous contents. The old files of the container
    /// `rotated` are deleted before the sync, so that one journal commit covers both changes.
    fn write(&mut self, path: &Path, bytes: &[u8], rotated: Option<(&PodUid, &str)>) -> io::Result<()> {
        let length = bytes.len() as u64;
        self.make_space(length.next_multiple_of(PAGE), path);
        if self.free_space()? < MIN_FREE + length {
            return Err(io::Error::new(ErrorKind::StorageFull, "less than 1 MiB is free"));
        }
        let is_new_dir = path.parent().map_or(Ok(false), |dir| self.create_dir(dir))?;
        let mut file = File::options().create(true).append(true).mode(0o600).open(path)?;
        let before = file.metadata()?.len();
        let overhead = if before == 0 { ENTRY_OVERHEAD } else { APPEND_OVERHEAD };
        self.cost += (before % PAGE + length).next_multiple_of(PAGE) + overhead;
        let growth = (before + length).next_multiple_of(PAGE) - before.next_multiple_of(PAGE);
        self.used = self.used.map(|used| used + growth);
        let written = file.write_all(bytes).and_then(|()| {
            if let Some((pod, container)) = rotated {
                self.remove_old_files(pod, container);
            }
            file.sync_data()
        });
        // The parents of a new directory are synced after the file, so that one journal commit covers them all.
        let mut parents = path.ancestors().skip(2).take(if is_new_dir { 2 } else { 0 });
        written.and_then(|()| parents.try_for_each(sync_dir)).inspect_err(|_| {
            let _ = if before == 0 { fs::remove_file(path) } else { file.set_len(before) };
        })
    }

    /// Returns the free space of the disk, in bytes.
    fn free_space(&self) -> io::Result<u64> {
        // The directory is created at the first write, and may be a mount point.
        let root = &self.directory.0;
        let disk = rustix::fs::statvfs(root).or_else(|_| rustix::fs::statvfs(root.parent().unwrap_or(root)))?;

        // A file system without a size limit reports no blocks.
        Ok(if disk.f_blocks == 0 { u64::MAX } else { disk.f_bavail.saturating_mul(disk.f_frsize) })
    }

    /// Creates a directory unless it exists, and returns whether it is new.
    fn create_dir(&mut self, dir: &Path) -> io::Result<bool> {
        if dir.is_dir() {
            return Ok(false);
        }
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        self.cost += PAGE;
        self.used = self.used.map(|used| used + PAGE);
        Ok(true)
    }
}

/// Returns the part of a `containerID` that appears in file names.
pub(super) fn file_id(id: &str) -> String {
    id.rsplit('/').next().unwrap_or(id).chars().filter(char::is_ascii_alphanumeric).collect()
}

/// Returns the log files in a pod's directory, ordered by container and number.
fn log_files(dir: &Path) -> Vec<LogFile> {
    let parse = |path: PathBuf| {
        let mut parts = path.file_name()?.to_str()?.strip_suffix(".log")?.split('.');
        let (container, number, id) = (parts.next()?.to_owned(), parts.next()?.parse().ok()?, parts.next()?.to_owned());
        Some(LogFile { path, container, number, id })
    };
    let mut files: Vec<LogFile> = entries(dir).into_iter().filter_map(parse).collect();
    files.sort_unstable_by(|one, other| (&one.container, one.number).cmp(&(&other.container, other.number)));
    files
}

/// Reads consecutive files, which have these sizes, without about the first `skipped` bytes.
fn read_from(files: &[LogFile], sizes: &[u64], mut skipped: u64) -> Option<SavedLog> {
    let mut log = None;
    for (file, size) in files.iter().zip(sizes) {
        let start = skipped;
        skipped = skipped.saturating_sub(*size);
        if start > 0 && start >= *size {
            continue;
        }

        // The file may have been rotated out since it was listed.
        let Ok(bytes) = read_past_errors(&file.path, start) else { continue };
        let whole_lines = if start == 0 { Some(&bytes[..]) } else { bytes.splitn(2, |byte| *byte == b'\n').nth(1) };
        log.get_or_insert_with(SavedLog::default).append_file(whole_lines.unwrap_or_default());
    }
    log
}

/// Reads a log file from the page of the offset `start` on, with a line break in place of each unreadable page.
fn read_past_errors(path: &Path, start: u64) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();
    let first = start / PAGE;
    if file.seek(SeekFrom::Start(first * PAGE)).and_then(|_| file.read_to_end(&mut bytes)).is_ok() {
        return Ok(bytes);
    }

    bytes.clear();
    let mut page = [0; PAGE as usize];
    for number in first..file.metadata()?.len().div_ceil(PAGE) {
        match file.read_at(&mut page, number * PAGE) {
            Ok(length) => bytes.extend_from_slice(&page[..length]),
            Err(_) => bytes.push(b'\n'),
        }
    }
    Ok(bytes)
}

pub(super) fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().map_while(Result::ok).map(|entry| entry.path()).collect()
}

/// Returns the modification time and the size of a file.
pub(super) fn stat(path: &Path) -> (Option<SystemTime>, u64) {
    fs::metadata(path).map_or((None, 0), |metadata| (metadata.modified().ok(), metadata.len()))
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    // The last ancestor of a relative path is empty.
    File::open(Path::new(".").join(dir))?.sync_all()
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
