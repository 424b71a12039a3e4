//! The stored messages that the broker has not accepted so far. Unlike those of a queue, they leave in any order.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _};

use crate::message::Message;
use crate::queue::{Queue, Record, Snapshot};

/// Minimum time between two saves of the marks. A lost mark merely causes a duplicate.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// Memory for messages that wait for a failing disk.
const MAX_UNSAVED: u64 = 1 << 20;

pub(crate) struct Parked {
    pub(crate) queue: Queue,
    /// One bit for each delivered record behind an undelivered one, by its sequence number divided by 64.
    marks: BTreeMap<u64, u64>,
    /// Stored size of the marked records.
    garbage: u64,
    /// Stores `garbage` and the entries of `marks`, as 64-bit integers.
    pub(crate) snapshot: Snapshot,
    is_loaded: bool,
    end_at_start: u64,
    is_dirty: bool,
    next_save: Duration,
    pub(crate) evicted: u64,
}

impl Parked {
    pub(crate) fn new(queue: Queue, snapshot: Snapshot) -> Self {
        let mut parked = Self {
            end_at_start: queue.end(),
            queue,
            marks: BTreeMap::new(),
            garbage: 0,
            snapshot,
            is_loaded: false,
            is_dirty: true,
            next_save: Duration::ZERO,
            evicted: 0,
        };

        parked.save(Duration::ZERO);
        parked
    }

    /// Moves the messages of another queue here. Those that a disk error leaves behind follow at the next start.
    pub(crate) fn import(&mut self, mut other: Queue, now: Duration) {
        other.retry_unreadable(now);

        let mut copied: Vec<u64> = Vec::new();
        while self.queue.has_room()
            && let Some(record) = other.get(copied.last().map_or(0, |last| last + 1), now)
        {
            copied.push(record.sequence);
            self.queue.push(record.message, now);
        }

        self.queue.commit(now);
        if self.queue.durable_end() == self.queue.end() {
            copied.into_iter().for_each(|sequence| other.release(sequence));
            other.commit(now);
        }
    }

    /// Returns the number of undelivered messages.
    pub(crate) fn len(&self) -> u64 {
        self.queue.len().saturating_sub(self.marks.values().map(|bits| u64::from(bits.count_ones())).sum())
    }

    pub(super) fn garbage(&self) -> u64 {
        self.garbage
    }

    pub(super) fn has_room(&self) -> bool {
        self.queue.tail_bytes() < MAX_UNSAVED
    }

    pub(super) fn contains(&self, sequence: u64) -> bool {
        sequence >= self.queue.start() && !self.is_marked(sequence)
    }

    /// Appends a message, and returns its sequence number.
    pub(super) fn push(&mut self, message: Message, now: Duration) -> u64 {
        self.queue.push(message, now);
        self.queue.end() - 1
    }

    pub(super) fn remove(&mut self, record: &Record) {
        if record.sequence == self.queue.start() {
            self.release(record);
        } else if self.contains(record.sequence) {
            *self.marks.entry(record.sequence / 64).or_default() |= 1 << (record.sequence % 64);
            self.garbage += record.stored_len() as u64;
            self.is_dirty = true;
        }
    }

    /// Drops the oldest messages until that frees space, and returns whether there were any.
    pub(super) fn evict(&mut self, now: Duration) -> bool {
        let bytes = self.queue.bytes();
        let start = self.queue.start();

        // A segment that cannot be removed must not cost the later ones.
        while self.queue.bytes() >= bytes
            && !self.queue.has_delivered_segment()
            && let Some(record) = self.queue.get(0, now)
        {
            self.evicted += u64::from(self.contains(record.sequence));
            self.release(&record);
        }
        self.queue.start() > start
    }

    pub(super) fn poll(&mut self, now: Duration) {
        self.queue.retry_unreadable(now);
        while self.is_marked(self.queue.start())
            && let Some(record) = self.queue.get(0, now).filter(|record| self.is_marked(record.sequence))
        {
            self.release(&record);
        }

        if self.queue.commit_due().is_some_and(|due| due <= now) {
            self.queue.commit(now);
        }
        if self.is_dirty && now >= self.next_save {
            self.save(now);
        }
    }

    pub(super) fn next_timer(&self) -> Duration {
        let save = if self.is_dirty { self.next_save } else { Duration::MAX };
        self.queue.commit_due().map_or(save, |commit| commit.min(save))
    }

    /// Commits the queue and saves the marks.
    pub(crate) fn save(&mut self, now: Duration) {
        self.next_save = now + SAVE_INTERVAL;
        self.queue.commit(now);
        if !self.is_loaded {
            let Ok(value) = self.snapshot.load(now) else { return };
            self.restore(&value);
        }

        let mut value = Vec::new();
        if !self.marks.is_empty() {
            value.put_u64(self.garbage);
            self.marks.iter().flat_map(|(index, bits)| [index, bits]).for_each(|number| value.put_u64(*number));
        }
        self.is_dirty = self.snapshot.save(&value).is_err();
    }

    fn restore(&mut self, mut value: &[u8]) {
        self.is_loaded = true;
        self.garbage += value.try_get_u64().unwrap_or(0);
        while let (Ok(index), Ok(bits)) = (value.try_get_u64(), value.try_get_u64()) {
            // A queue whose end was damaged uses those sequence numbers again.
            *self.marks.entry(index).or_default() |= bits & bits_below(self.end_at_start, index);
        }

        self.marks.retain(|_, bits| *bits != 0);
        self.trim_marks();
    }

    fn is_marked(&self, sequence: u64) -> bool {
        self.marks.get(&(sequence / 64)).is_some_and(|bits| bits & (1 << (sequence % 64)) != 0)
    }

    fn release(&mut self, oldest: &Record) {
        if self.is_marked(oldest.sequence) {
            self.garbage = self.garbage.saturating_sub(oldest.stored_len() as u64);
            self.is_dirty = true;
        }
        self.queue.release(oldest.sequence);
        self.trim_marks();
    }

    /// Removes the marks before the start of the queue.
    fn trim_marks(&mut self) {
        while let Some(mut first) = self.marks.first_entry() {
            *first.get_mut() &= !bits_below(self.queue.start(), *first.key());
            if *first.get() != 0 {
                return;
            }
            first.remove();
        }
        self.garbage = 0;
    }
}

/// Returns the bits of the entry `index` that stand for sequence numbers below `limit`.
fn bits_below(limit: u64, index: u64) -> u64 {
    match limit.saturating_sub(index.saturating_mul(64)) {
        count @ ..64 => (1 << count) - 1,
        _ => u64::MAX,
    }
}
