//! The durable queue of the readings that the broker has not acknowledged.
//!
//! The queue is a directory of append-only segments, each named after the sequence number of its first message. A
//! message is one line of JSON that starts with its sequence number. It is synced before it is published, so a power
//! cut cannot cause a number to be published with two different readings. The newest segment is never deleted, because
//! it records the next number.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

/// Maximum size of a segment, in bytes. A segment is read into memory whole.
const MAX_SEGMENT_BYTES: u64 = 16 * 1024;
/// Name of the file with the number of the first unacknowledged message. Losing it only causes duplicates.
const POSITION: &str = "position";
/// The text that precedes the sequence number in a message.
const PREFIX: &str = "{\"seq\":";

/// A reading with its sequence number.
#[derive(Debug, PartialEq)]
pub(crate) struct Message {
    pub(crate) sequence: u64,
    pub(crate) payload: String,
}

struct Segment {
    /// Sequence number of the first message.
    first: u64,
    /// Size in bytes, without any torn write at the end.
    len: u64,
}

pub(crate) struct Outbox {
    dir: PathBuf,
    max_bytes: u64,
    /// The segments, oldest first.
    segments: VecDeque<Segment>,
    /// Sequence number of the first unacknowledged message.
    head: u64,
    /// Sequence number of the next message to be appended.
    next: u64,
    /// Number of unacknowledged messages that were dropped to stay within `max_bytes`.
    pub(crate) dropped: u64,
}

impl Outbox {
    /// Opens the outbox in an existing directory, without modifying it.
    pub(crate) fn open(dir: &Path, max_bytes: u64) -> io::Result<Self> {
        let mut segments = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name();
            if let Some(first) = name.to_str().and_then(|name| name.strip_suffix(".log")?.parse().ok()) {
                let at = segments.partition_point(|segment: &Segment| segment.first < first);
                segments.insert(at, Segment { first, len: entry.metadata()?.len() });
            }
        }
        let oldest = segments.first().map_or(0, |segment| segment.first);
        let mut next = 0;
        if let Some(newest) = segments.last_mut() {
            let bytes = fs::read(segment_path(dir, newest.first))?;
            let last = messages(&bytes).last();
            (next, newest.len) = last.map_or((newest.first, 0), |(sequence, _, end)| (sequence + 1, end as u64));
        }
        let position = fs::read_to_string(dir.join(POSITION)).ok().and_then(|text| text.parse().ok());
        let head = position.filter(|position| (oldest..=next).contains(position)).unwrap_or(oldest);
        Ok(Self { dir: dir.to_owned(), max_bytes, segments: segments.into(), head, next, dropped: 0 })
    }

    /// Returns the number of unacknowledged messages.
    pub(crate) fn len(&self) -> u64 {
        self.next.saturating_sub(self.head)
    }

    /// Appends a reading, which is a JSON object, and syncs it. Drops the oldest segments if the outbox is full.
    pub(crate) fn push(&mut self, reading: &str) -> io::Result<()> {
        let line = format!("{PREFIX}{},{}\n", self.next, reading.trim_end().trim_start_matches('{'));
        let len = line.len() as u64;
        let segment_bytes = MAX_SEGMENT_BYTES.min(self.max_bytes / 8);
        if self.segments.back().is_none_or(|newest| newest.len > 0 && newest.len + len > segment_bytes) {
            File::create(segment_path(&self.dir, self.next))?;
            File::open(&self.dir)?.sync_all()?;
            self.segments.push_back(Segment { first: self.next, len: 0 });
        }
        while self.segments.len() > 1 && self.bytes() + len > self.max_bytes {
            self.remove_oldest()?;
        }
        let newest = self.segments.back_mut().expect("a segment was added above");
        let mut file = File::options().write(true).open(segment_path(&self.dir, newest.first))?;
        // Discard the remains of a write that a power cut or a full disk interrupted.
        if file.metadata()?.len() != newest.len {
            file.set_len(newest.len)?;
        }
        file.seek(SeekFrom::Start(newest.len))?;
        file.write_all(line.as_bytes())?;
        file.sync_data()?;
        newest.len += len;
        self.next += 1;
        Ok(())
    }

    /// Returns up to `count` unacknowledged messages, starting at sequence number `from`. Skips damaged lines.
    pub(crate) fn read(&self, from: u64, count: usize) -> io::Result<Vec<Message>> {
        let from = from.max(self.head);
        let mut found = Vec::new();
        let start = self.segments.partition_point(|segment| segment.first <= from).saturating_sub(1);
        for segment in self.segments.range(start..) {
            if from >= self.next || found.len() == count {
                break;
            }
            let bytes = match fs::read(segment_path(&self.dir, segment.first)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                result => result?,
            };
            let wanted = messages(&bytes).filter(|(sequence, ..)| (from..self.next).contains(sequence));
            let wanted = wanted.take(count - found.len());
            found.extend(wanted.map(|(sequence, payload, _)| Message { sequence, payload: payload.to_owned() }));
        }
        Ok(found)
    }

    /// Records that the broker has acknowledged all messages up to and including `sequence`.
    pub(crate) fn acknowledge(&mut self, sequence: u64) -> io::Result<()> {
        self.head = self.head.max(sequence + 1);
        while self.segments.get(1).is_some_and(|second| second.first <= self.head) {
            self.remove_oldest()?;
        }
        // Overwritten in place at a fixed width, so that it needs no new block on a full disk.
        let mut file = File::options().write(true).create(true).truncate(false).open(self.dir.join(POSITION))?;
        file.write_all(format!("{:020}", self.head).as_bytes())
    }

    fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.len).sum()
    }

    /// Deletes the oldest of at least two segments.
    fn remove_oldest(&mut self) -> io::Result<()> {
        match fs::remove_file(segment_path(&self.dir, self.segments[0].first)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => self.segments.pop_front(),
        };
        let oldest = self.segments[0].first;
        self.dropped += oldest.saturating_sub(self.head);
        self.head = self.head.max(oldest);
        Ok(())
    }
}

fn segment_path(dir: &Path, first: u64) -> PathBuf {
    dir.join(format!("{first:020}.log"))
}

/// Returns the sequence number, the text and the end offset of each intact line of a segment.
fn messages(segment: &[u8]) -> impl Iterator<Item = (u64, &str, usize)> {
    let mut end = 0;
    segment.split_inclusive(|byte| *byte == b'\n').filter_map(move |line| {
        end += line.len();
        let text = str::from_utf8(line).ok()?.strip_suffix('\n')?;
        let sequence = text.strip_prefix(PREFIX)?.split_once(',')?.0.parse().ok()?;
        // A block that a power cut left unwritten reads as zeros.
        (text.ends_with('}') && !text.contains('\0')).then_some((sequence, text, end))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const READING: &str = "{\"celsius\":20.00}\n";

    fn filled(count: u64, max_bytes: u64) -> (tempfile::TempDir, Outbox) {
        let dir = tempfile::tempdir().unwrap();
        let mut outbox = Outbox::open(dir.path(), max_bytes).unwrap();
        (0..count).for_each(|_| outbox.push(READING).unwrap());
        (dir, outbox)
    }

    fn pending(outbox: &Outbox) -> Vec<u64> {
        outbox.read(0, usize::MAX).unwrap().iter().map(|message| message.sequence).collect()
    }

    #[test]
    fn restart_resumes_after_last_acknowledgement() {
        let (dir, mut outbox) = filled(20, 1024);
        outbox.acknowledge(12).unwrap();
        let mut outbox = Outbox::open(dir.path(), 1024).unwrap();
        assert_eq!(pending(&outbox), Vec::from_iter(13..20));
        outbox.acknowledge(19).unwrap();
        let mut outbox = Outbox::open(dir.path(), 1024).unwrap();
        outbox.push(READING).unwrap();
        let payload = "{\"seq\":20,\"celsius\":20.00}".to_owned();
        assert_eq!(outbox.read(0, 5).unwrap(), [Message { sequence: 20, payload }]);
    }

    #[test]
    fn torn_write_loses_only_the_unsynced_message() {
        let (dir, _) = filled(3, 4096);
        let path = segment_path(dir.path(), 0);
        let whole = fs::read(&path).unwrap();
        for cut in whole.len() / 3 * 2..whole.len() {
            for tail in [&b""[..], b"\0\0\0", b"\0}\n"] {
                fs::write(&path, [&whole[..cut], tail].concat()).unwrap();
                let mut outbox = Outbox::open(dir.path(), 4096).unwrap();
                assert_eq!(pending(&outbox), [0, 1]);
                outbox.push(READING).unwrap();
                assert_eq!(fs::read(&path).unwrap(), whole);
            }
        }
    }

    #[test]
    fn damaged_position_causes_duplicates_not_loss() {
        let (dir, _) = filled(3, 4096);
        for position in ["", "\0\0", "99"] {
            fs::write(dir.path().join(POSITION), position).unwrap();
            assert_eq!(pending(&Outbox::open(dir.path(), 4096).unwrap()), [0, 1, 2]);
        }
    }

    #[test]
    fn full_outbox_drops_oldest() {
        let (dir, mut outbox) = filled(100, 1024);
        let size: u64 = fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum();
        assert!((768..=1024).contains(&size), "{size}");
        // A late acknowledgement of a dropped message changes nothing.
        outbox.acknowledge(0).unwrap();
        assert_eq!(pending(&outbox), Vec::from_iter(outbox.dropped..100));
    }
}
