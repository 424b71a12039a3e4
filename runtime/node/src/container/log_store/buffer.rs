//! Copies of the last output of running instances on a tmpfs, where they survive a crash of the agent.
//!
//! Each is the file `UID/CONTAINER.ID`, in the format of a saved log. A tmpfs has no device to wait for, so these
//! functions may run on any thread.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_core::io::{InstanceRef, PodUid};
use husk_engine::{Log, RawLine, last_raw_lines};

use super::files::{entries, file_id, stat};
use super::format::{self, SavedLog};

/// Minimum time between two writes of one copy. A crash loses the output of at most this time.
pub const BUFFER_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum size in bytes of the output that a new copy starts with.
const MAX_TAIL: u64 = 64 << 10;
const CUT_NOTE: &str = "husk: earlier lines were not saved";

/// The directory of the copies.
#[derive(Clone, Debug)]
pub(super) struct Buffers {
    dir: PathBuf,
    tail_size: u64,
}

/// The copy of one instance's output.
#[derive(Debug)]
pub(super) struct Buffer {
    path: PathBuf,
    tail_size: u64,
    /// Sequence number of the instance's first line.
    first: u64,
    /// Sequence number of the first line that is not copied.
    next: u64,
    /// Size of the file in bytes, or 0 if there is none.
    size: u64,
}

/// Returns whether at least half of the tmpfs with this path is free. The rest is left to Secrets and volumes.
pub fn has_spare_memory(path: &Path) -> bool {
    let tmpfs = path.ancestors().find_map(|dir| rustix::fs::statvfs(dir).ok());
    tmpfs.is_some_and(|tmpfs| tmpfs.f_bavail >= tmpfs.f_blocks / 2)
}

impl Buffers {
    pub(super) fn new(dir: PathBuf, tail_size: u64) -> Self {
        Self { dir, tail_size: tail_size.min(MAX_TAIL) }
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    fn path(&self, pod: &PodUid, container: &str, id: &str) -> PathBuf {
        self.dir.join(&*pod.0).join(format!("{container}.{}", file_id(id)))
    }

    /// Returns the buffer of a new instance, and removes the container's copies except that of the previous one.
    pub(super) fn start(&self, instance: &InstanceRef, id: &str, first: u64) -> Buffer {
        let mut earlier = entries(&self.dir.join(&*instance.pod.0));
        earlier.retain(|path| path.file_prefix().is_some_and(|name| name == &*instance.container));
        earlier.sort_by_cached_key(|path| stat(path).0);
        earlier.iter().rev().skip(1).for_each(|path| drop(fs::remove_file(path)));

        let path = self.path(&instance.pod, &instance.container, id);
        Buffer { path, tail_size: self.tail_size, first, next: first, size: 0 }
    }

    /// Continues the saved log of an instance with its copy.
    pub(super) fn extend(&self, pod: &PodUid, container: &str, id: &str, saved: Option<SavedLog>) -> Option<SavedLog> {
        let Ok(bytes) = fs::read(self.path(pod, container, id)) else { return saved };
        let mut log = saved.unwrap_or_default();

        // Under `persist: All`, the two usually overlap.
        let mut last = Vec::new();
        format::saved_raw_lines(&log).last().inspect(|line| format::write_line(&mut last, line));
        let lines = Vec::from_iter(bytes.split_inclusive(|byte| *byte == b'\n'));
        let known = match lines.iter().rposition(|line| *line == last) {
            Some(position) => position + 1,
            // The disk is ahead of the copy. The fixed format of times makes the lines comparable.
            None if lines.last().is_some_and(|line| *line < &last[..]) => lines.len(),
            None => 0,
        };

        lines[known..].iter().for_each(|line| log.append_file(line));
        Some(log)
    }

    /// Removes the copy of an instance whose exit is on the disk.
    pub(super) fn remove(&self, pod: &PodUid, container: &str, id: &str) {
        let _ = fs::remove_file(self.path(pod, container, id));
    }

    pub(super) fn remove_pod(&self, pod: &PodUid) {
        let _ = fs::remove_dir_all(self.dir.join(&*pod.0));
    }

    /// Removes the copies of all pods except the given ones.
    pub(super) fn remove_others(&self, pods: &HashSet<PodUid>) {
        for dir in entries(&self.dir) {
            if !dir.file_name().and_then(|name| name.to_str()).is_some_and(|name| pods.contains(&name.into())) {
                let _ = fs::remove_dir_all(dir);
            }
        }
    }
}

impl Buffer {
    /// Copies the new lines of a log, and returns the sequence number of its next line. The file holds at most twice the
    /// size of a tail.
    pub(super) fn update(&mut self, log: &Log) -> u64 {
        let end = log.written();
        let (new, is_complete) = self.encode(log, self.next, end);
        let size = self.size + new.len() as u64;

        let is_appended = self.size > 0 && is_complete && size <= 2 * self.tail_size;
        let written = if is_appended { self.append(&new).map(|()| size) } else { self.replace(log, end) };

        // The next update starts a new file, so that none has a hole.
        self.size = written.inspect_err(|_| drop(fs::remove_file(&self.path))).unwrap_or(0);
        self.next = end;
        end
    }

    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        File::options().append(true).open(&self.path)?.write_all(bytes)
    }

    /// Replaces the file by the tail of a log, and returns its size.
    fn replace(&self, log: &Log, end: u64) -> io::Result<u64> {
        if !has_spare_memory(&self.path) {
            return Err(io::ErrorKind::StorageFull.into());
        }

        let (bytes, _) = self.encode(log, self.first, end);
        let new = self.path.with_file_name(".new");
        fs::create_dir_all(husk_util::parent_dir(&new))?;
        fs::write(&new, &bytes).and_then(|()| fs::rename(&new, &self.path))?;
        Ok(bytes.len() as u64)
    }

    /// Encodes the tail of the lines from `start` to `end`, and returns whether it has all of them.
    fn encode(&self, log: &Log, start: u64, end: u64) -> (Vec<u8>, bool) {
        let mut size = 0;
        let lines = last_raw_lines(log, start..end, &mut |line| {
            size += format::size(line);
            size >= self.tail_size
        });

        let mut bytes = Vec::new();
        let is_complete = lines.len() as u64 == end - start;
        if let Some(first) = lines.first().filter(|_| !is_complete) {
            let note = RawLine { text: CUT_NOTE.as_bytes().into(), ..format::cut_note(0, first.time) };
            format::write_line(&mut bytes, &note);
        }
        lines.iter().for_each(|line| format::write_line(&mut bytes, line));
        (bytes, is_complete)
    }
}

#[cfg(test)]
mod tests {
    use husk_engine::{Stream, raw_lines};

    use super::*;

    #[test]
    fn copy_is_limited_and_continues_the_saved_log() {
        let dir = tempfile::tempdir_in("/dev/shm").expect("a directory");
        let buffers = Buffers::new(dir.path().join("logs"), 1024);
        let instance = InstanceRef { pod: "pod".into(), container: "app".into(), attempt: 0 };
        let (mut buffer, log) = (buffers.start(&instance, "id", 0), Log::default());
        for number in 0..200 {
            log.write(Stream::Stdout, format!("{number}\n").as_bytes());
            buffer.update(&log);
            assert!(stat(&buffer.path).1 <= 2048);
        }

        let texts = |saved_lines: usize| {
            let (mut bytes, mut saved) = (Vec::new(), SavedLog::default());
            raw_lines(&log)[..saved_lines].iter().for_each(|line| format::write_line(&mut bytes, line));
            saved.append_file(&bytes);
            let joined = buffers.extend(&instance.pod, "app", "id", Some(saved)).expect("a log");
            Vec::from_iter(joined.lines.iter().map(|line| line.text.to_string()))
        };
        assert_eq!(texts(190), Vec::from_iter((0..200).map(|number| number.to_string())));

        let with_gap = texts(2);
        assert_eq!(with_gap[..3], ["0", "1", CUT_NOTE]);
        assert_eq!(with_gap.last().map(String::as_str), Some("199"));

        log.write(Stream::Stdout, b"200\n");
        assert_eq!(texts(201).len(), 201);
    }
}
