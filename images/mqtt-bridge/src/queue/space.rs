//! The capacity of a queue.

use super::{Queue, WhenFull};

impl Queue {
    /// Returns the size that counts towards the capacity.
    pub(crate) fn bytes(&self) -> u64 {
        self.segment_bytes + self.tail_bytes()
    }

    /// Returns the size of the records in memory.
    pub(crate) fn tail_bytes(&self) -> u64 {
        self.tail_bytes as u64
    }

    pub(crate) fn has_room(&self) -> bool {
        let is_below_capacity = self.bytes() + self.lent < self.options.capacity;
        !self.is_failing && (is_below_capacity || self.options.when_full != WhenFull::Block)
    }

    /// Returns whether the last commit failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing
    }

    /// Returns whether the last commit failed for lack of space.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.is_disk_full
    }

    /// Returns whether a segment is left although all its records have been released.
    pub(crate) fn has_delivered_segment(&self) -> bool {
        self.delivered_segment().is_some()
    }

    /// Sets the part of the capacity that is used elsewhere.
    pub(crate) fn lend(&mut self, bytes: u64) {
        self.lent = bytes;
    }

    /// Drops the oldest segments while the queue exceeds its capacity.
    pub(super) fn evict(&mut self) {
        while self.bytes() > self.options.capacity && self.segments.len() > 1 {
            let end = self.segment_end(0).min(self.durable_end);
            if end <= self.cursor {
                // The segment could not be removed.
                return;
            }

            self.counters.evicted += end - self.cursor;
            self.advance(end);
        }
    }
}
