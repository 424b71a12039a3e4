//! A durable, bounded first-in first-out queue of messages.
//!
//! The newest records, the *tail*, are committed to two alternating slots of the checkpoint file. When the tail outgrows
//! a slot, it is appended to a segment file in whole pages. This has three effects:
//!
//! - No write touches a page with the only copy of a committed record, so a torn write loses nothing.
//! - While the broker keeps up, a commit overwrites one page, and needs neither free space nor the file system's journal.
//! - A backlog is stored densely, however small its commits were.

mod disk;
#[cfg(test)]
mod fault_tests;
mod faults;
mod format;
mod lookahead;
mod quarantine;
mod recovery;
#[cfg(any(test, feature = "simulation"))]
pub(crate) mod simulated;
mod snapshot;
mod space;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::time::Duration;

use husk_guest::{error, info, warn};

pub(crate) use self::disk::{Directory, Disk, Subject};
use self::disk::{FileId, PAGE, Pages};
pub(crate) use self::format::Record;
use self::format::{CHECKPOINT_LEN, Checkpoint, SLOT_CAPACITY};
use self::quarantine::Quarantine;
use self::recovery::Recovered;
pub(crate) use self::recovery::await_checkpoint;
pub(crate) use self::snapshot::Snapshot;
use crate::message::Message;

/// Size of the tail at which it is committed without waiting for the commit interval.
const MAX_BATCH: usize = 64 << 10;
/// Size at which a segment of a large queue is complete.
const MAX_SEGMENT: u64 = 256 << 10;
/// Minimum time before a commit that only records deliveries. Losing such a commit merely causes duplicates.
const CURSOR_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The behaviour of a queue that has reached its capacity.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WhenFull {
    Block,
    DropOldest,
    /// The owner of the queue limits its size.
    Grow,
}

#[derive(Clone, Copy)]
pub(crate) struct Options {
    /// Size in bytes at which the queue is full.
    pub(crate) capacity: u64,
    pub(crate) when_full: WhenFull,
    /// Minimum time between two commits of small batches.
    pub(crate) commit_interval: Duration,
    /// Time for which a new record is available for delivery before it is written. Without it, it is written first.
    pub(crate) commit_delay: Option<Duration>,
}

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) commits: u64,
    pub(crate) written_bytes: u64,
    pub(crate) disk_errors: u64,
    pub(crate) evicted: u64,
    pub(crate) damaged: u64,
}

#[derive(Clone, Copy, Default)]
struct Segment {
    /// Sequence number at which the segment starts. It ends where the next segment or the tail starts.
    first: u64,
    len: usize,
    /// Whether nothing may be appended, because the end of the file is unreadable or unwritable.
    is_sealed: bool,
    /// The time from which delivery has waited for a read.
    unreadable_since: Option<Duration>,
    /// The unreadable pages that delivery has skipped.
    skipped: Pages,
    /// Sequence number of the first record that was undelivered at that time.
    skipped_from: Option<u64>,
}

impl Segment {
    fn file(self) -> FileId {
        FileId::Segment(self.first)
    }
}

/// The part of one segment that has been read.
#[derive(Default)]
struct ReadCache {
    part: Segment,
    records: Vec<Record>,
}

pub(crate) struct Queue {
    disk: Box<dyn Disk>,
    options: Options,
    segments: VecDeque<Segment>,
    segment_bytes: u64,
    cache: ReadCache,
    tail: VecDeque<Record>,
    tail_bytes: usize,
    tail_start: u64,
    /// Sequence number of the oldest undelivered record.
    cursor: u64,
    /// Sequence number of the first record that is neither committed nor delivered.
    durable_end: u64,
    /// Sequence number of the next new record.
    end: u64,
    saved: Checkpoint,
    /// The value of `durable_end` at the last commit.
    saved_end: u64,
    /// Arrival times of the newest records, as far as they are not durable.
    arrivals: VecDeque<Duration>,
    /// The part of the capacity that parked messages use.
    lent: u64,
    committed_at: Duration,
    /// Whether the last commit failed.
    is_failing: bool,
    is_disk_full: bool,
    read_retry_at: Option<Duration>,
    quarantine: Quarantine,
    quarantined_at_start: Range<u64>,
    /// False from the quarantine of the checkpoint file until its successor is written.
    has_checkpoint_file: bool,
    pub(crate) counters: Counters,
}

impl Queue {
    pub(crate) fn open(disk: Box<dyn Disk>, options: Options) -> io::Result<Self> {
        let Recovered { checkpoint, segments, tail, quarantine, quarantined_at_start, has_checkpoint_file } =
            recovery::recover(&*disk)?;
        let end = tail.last().map_or(checkpoint.tail_start, |record| record.sequence + 1);

        let mut queue = Self {
            disk,
            options,
            segment_bytes: segments.iter().map(|segment| segment.len as u64).sum(),
            segments,
            cache: ReadCache::default(),
            tail_bytes: tail.iter().map(Record::stored_len).sum(),
            tail: tail.into(),
            tail_start: checkpoint.tail_start,
            cursor: checkpoint.cursor,
            // The tail may stem from a damaged slot, so the first commit writes it again.
            durable_end: checkpoint.tail_start,
            end,
            saved: checkpoint,
            saved_end: end,
            arrivals: VecDeque::new(),
            lent: 0,
            committed_at: Duration::ZERO,
            is_failing: false,
            is_disk_full: false,
            read_retry_at: None,
            quarantine,
            quarantined_at_start,
            has_checkpoint_file,
            counters: Counters::default(),
        };

        queue.commit(Duration::ZERO);
        Ok(queue)
    }

    /// Returns the number of undelivered messages.
    pub(crate) fn len(&self) -> u64 {
        self.end - self.cursor
    }

    /// Returns the sequence number of the oldest undelivered record.
    pub(crate) fn start(&self) -> u64 {
        self.cursor
    }

    /// Returns the value that [`Self::durable_end`] reaches when all messages so far are durable.
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    pub(crate) fn durable_end(&self) -> u64 {
        self.durable_end
    }

    /// Returns whether the queue has quarantined files, whose reads it repeats.
    pub(crate) fn has_unreadable(&self) -> bool {
        !self.quarantine.entries.is_empty()
    }

    /// Returns whether [`Self::get`] returns `None` because of a read error.
    pub(crate) fn is_read_failing(&self) -> bool {
        self.read_retry_at.is_some()
    }

    /// Appends a message, which a later commit makes durable. The caller must check [`Self::has_room`].
    pub(crate) fn push(&mut self, message: Message, now: Duration) {
        self.append(message);
        self.arrivals.push_back(now);

        if self.tail_bytes >= MAX_BATCH.min(self.segment_size()) {
            self.commit(now);
        }
        if self.options.when_full == WhenFull::DropOldest {
            self.evict();
        }
    }

    fn append(&mut self, message: Message) {
        let record = Record { sequence: self.end, message };
        self.end += 1;
        self.tail_bytes += record.stored_len();
        self.tail.push_back(record);
    }

    /// Returns the first deliverable record from a sequence number on, or `None` while the disk is failing.
    pub(crate) fn get(&mut self, from: u64, now: Duration) -> Option<Record> {
        if self.read_retry_at.is_some_and(|time| now < time) {
            return None;
        }

        match self.find(from.max(self.cursor), now) {
            Ok(found) => {
                self.read_retry_at = None;
                if from <= self.cursor {
                    self.skip_damaged(found.as_ref().map_or(self.durable_end, |record| record.sequence));
                }
                found
            }
            Err(cause) => {
                self.counters.disk_errors += 1;
                let retry_at = now + self.read_backoff(now);
                if self.read_retry_at.replace(retry_at).is_none() {
                    error!("cannot read the queue: {cause}; check the disk and the permissions of the volume");
                }
                None
            }
        }
    }

    /// Removes a record that [`Self::get`] has returned. Records must be released in order.
    pub(crate) fn release(&mut self, sequence: u64) {
        self.skip_damaged(sequence);
        self.advance(sequence + 1);
    }

    /// Returns the time of the next commit, if there is anything to commit.
    pub(crate) fn commit_due(&self) -> Option<Duration> {
        let is_cursor_behind = self.saved.cursor < self.durable_cursor().min(self.saved_end);
        let delay = if self.is_failing {
            RETRY_INTERVAL
        } else if self.durable_end < self.end {
            let deadline =
                self.arrivals.front().zip(self.options.commit_delay).map(|(arrival, delay)| *arrival + delay);
            deadline.unwrap_or_default().saturating_sub(self.committed_at).max(self.options.commit_interval)
        } else if is_cursor_behind || self.delivered_segment().is_some() {
            CURSOR_INTERVAL
        } else {
            return None;
        };
        Some(self.committed_at + if is_cursor_behind { delay.min(CURSOR_INTERVAL) } else { delay })
    }

    /// Returns the earliest time at which the commit interval allows another commit.
    pub(crate) fn interval_end(&self) -> Duration {
        self.committed_at + self.options.commit_interval
    }

    /// Makes as many records durable as the disk allows, and saves the cursor.
    pub(crate) fn commit(&mut self, now: Duration) {
        self.committed_at = now;
        self.remove_delivered_segments();

        // On a full disk the slots still work, so messages continue to pass through them.
        let spilled = self.spill();
        let saved = self.write_checkpoint();
        if self.is_failing {
            self.avoid_failing_pages(&spilled, &saved);
        }

        let result = saved.and(spilled);
        if result.is_ok() {
            self.quarantine.committed(&*self.disk);
        }

        match (&result, self.is_failing) {
            (Err(cause), false) if !disk::is_full(cause) => error!("cannot write the queue: {cause}; check the disk"),
            (Err(cause), false) => {
                error!(
                    "cannot write the queue: {cause}; free some disk space, or make the claim larger than QUEUE_SIZE"
                );
            }
            (Ok(()), true) => info!("the queue is writable again"),
            _ => {}
        }
        self.is_failing = result.is_err();
        self.is_disk_full = result.as_ref().is_err_and(disk::is_full);
        self.counters.disk_errors += u64::from(self.is_failing);
    }

    /// Moves records to a segment until the tail fits into a slot.
    fn spill(&mut self) -> io::Result<()> {
        if self.tail_bytes <= SLOT_CAPACITY {
            return Ok(());
        }

        // Records that would start a mostly empty page stay in the tail.
        let (count, size) = match self.tail_prefix(self.tail_bytes / PAGE * PAGE) {
            (count, size) if self.tail_bytes - size <= SLOT_CAPACITY => (count, size),
            _ => (self.tail.len(), self.tail_bytes),
        };

        if self.segments.back().is_none_or(|last| last.is_sealed || last.len >= self.segment_size()) {
            self.segments.push_back(Segment { first: self.tail_start, ..Segment::default() });
        }
        let segment = self.segments.back_mut().expect("a segment exists");

        let padded = size.next_multiple_of(PAGE);
        let mut pages = Vec::with_capacity(padded);
        self.tail.range(..count).for_each(|record| record.encode(&mut pages, segment.len));
        pages.resize(padded, 0);

        self.disk.write(segment.file(), segment.len, &pages)?;
        if segment.len == 0 {
            self.disk.sync_directory()?;
        }

        segment.len += padded;
        self.segment_bytes += padded as u64;
        self.counters.written_bytes += padded as u64;
        self.trim_tail(self.tail[count - 1].sequence + 1);
        Ok(())
    }

    fn write_checkpoint(&mut self) -> io::Result<()> {
        let (count, _) = self.tail_prefix(SLOT_CAPACITY);
        let durable_end = self.tail.get(count).map_or(self.end, |record| record.sequence);
        let cursor = self.durable_cursor();
        if durable_end == self.durable_end && cursor == self.saved.cursor && self.has_checkpoint_file {
            return Ok(());
        }

        self.quarantine.sync(&*self.disk)?;
        if !self.has_checkpoint_file {
            self.disk.write(FileId::Checkpoint, 0, &vec![0; CHECKPOINT_LEN])?;
            self.disk.sync_directory()?;
        }

        let next = Checkpoint { generation: self.saved.generation + 1, cursor, tail_start: self.tail_start };
        self.disk.write(FileId::Checkpoint, next.offset(), &next.encode(self.tail.range(..count)))?;

        self.has_checkpoint_file = true;
        self.saved = next;
        self.saved_end = durable_end;
        self.set_durable_end(durable_end);
        self.counters.commits += 1;
        self.counters.written_bytes += PAGE as u64;
        Ok(())
    }

    fn set_durable_end(&mut self, durable_end: u64) {
        self.durable_end = durable_end;
        self.arrivals.drain(..self.arrivals.len().saturating_sub((self.end - durable_end) as usize));
    }

    /// Returns the number and the size of the oldest records of the tail that fit into `limit` bytes.
    fn tail_prefix(&self, limit: usize) -> (usize, usize) {
        let mut size = 0;
        for (count, record) in self.tail.iter().enumerate() {
            if size + record.stored_len() > limit {
                return (count, size);
            }
            size += record.stored_len();
        }
        (self.tail.len(), size)
    }

    fn trim_tail(&mut self, start: u64) {
        self.tail_start = self.tail_start.max(start);
        while let Some(record) = self.tail.pop_front_if(|record| record.sequence < start) {
            self.tail_bytes -= record.stored_len();
        }
    }

    fn find(&mut self, from: u64, now: Duration) -> io::Result<Option<Record>> {
        let limit = if self.options.commit_delay.is_some() { self.end } else { self.durable_end };
        let start = self.segments.partition_point(|segment| segment.first <= from).saturating_sub(1);
        for index in start..self.segments.len() {
            let end = self.segment_end(index).min(limit);
            if from >= end {
                continue;
            }

            let records = self.load(index, now)?;
            let found = records.get(records.partition_point(|record| record.sequence < from));
            if let Some(record) = found.filter(|record| record.sequence < end) {
                return Ok(Some(record.clone()));
            }
        }

        let found = self.tail.get(self.tail.partition_point(|record| record.sequence < from));
        Ok(found.filter(|record| record.sequence < limit).cloned())
    }

    /// Returns the intact records of a segment, in order.
    fn load(&mut self, index: usize, now: Duration) -> io::Result<&[Record]> {
        let segment = self.segments[index];
        if self.cache.part.first != segment.first {
            self.cache = ReadCache::default();
        }

        let start = self.cache.part.len;
        if start < segment.len {
            let bytes = self.read_segment(index, start, now)?;
            self.cache.records.extend(format::scan(&bytes, start).map(|(record, _)| record));
            // An interrupted commit can leave second copies behind.
            self.cache.records.sort_by_key(|record| record.sequence);
            self.cache.part = segment;
        }
        Ok(&self.cache.records)
    }

    fn skip_damaged(&mut self, next_intact: u64) {
        if next_intact > self.cursor {
            let lost = self.count_lost(self.cursor..next_intact);
            if lost > 0 {
                warn!("skipping {lost} damaged or incompletely written messages of the queue");
            }
            self.counters.damaged += lost;
            self.advance(next_intact);
        }
    }

    fn advance(&mut self, cursor: u64) {
        self.cursor = self.cursor.max(cursor);
        self.set_durable_end(self.durable_end.max(cursor));
        self.trim_tail(cursor);
        self.remove_delivered_segments();
    }

    fn remove_delivered_segments(&mut self) {
        while let Some(oldest) = self.delivered_segment() {
            let removed = match oldest.skipped_from {
                Some(from) => {
                    self.quarantine.add(&*self.disk, oldest.file(), oldest.len, from, oldest.skipped).map(|_| ())
                }
                None => self.disk.remove(oldest.file()),
            };
            if removed.is_err() {
                self.counters.disk_errors += 1;
                return;
            }
            self.segment_bytes -= oldest.len as u64;
            self.segments.pop_front();

            // If a power cut undid this removal but not the next, the gap would be reported as a loss.
            self.counters.disk_errors += u64::from(self.disk.sync_directory().is_err());
        }
    }

    /// Returns the oldest segment if the cursor has passed it.
    fn delivered_segment(&self) -> Option<Segment> {
        self.segments.front().copied().filter(|oldest| oldest.first < self.cursor && self.segment_end(0) <= self.cursor)
    }

    fn segment_end(&self, index: usize) -> u64 {
        self.segments.get(index + 1).map_or(self.tail_start, |next| next.first)
    }

    /// Returns the size at which a segment is complete. Space is freed in these steps.
    fn segment_size(&self) -> usize {
        (self.options.capacity / 16).clamp(PAGE as u64, MAX_SEGMENT) as usize
    }
}
