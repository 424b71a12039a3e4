//! Continues past pages that cannot be read or written, without giving up their records.

use std::io;
use std::ops::Range;
use std::time::Duration;

use husk_guest::{info, warn};

use super::disk::{FileId, Pages, is_full};
use super::format::CHECKPOINT_LEN;
use super::recovery::read_salvaging;
use super::{Queue, RETRY_INTERVAL};

/// Time for which an unreadable page holds up the later messages, to preserve their order.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

impl Queue {
    /// Appends the messages of one quarantined file, if a read is due and succeeds.
    pub(crate) fn retry_unreadable(&mut self, now: Duration) {
        let Some(index) = self.quarantine.due(now).filter(|_| !self.is_failing) else { return };
        if self.len() > 0 && self.bytes() + self.quarantine.entries[index].len as u64 > self.options.capacity {
            return;
        }

        let entry = &mut self.quarantine.entries[index];
        let Some((records, left)) = entry.read(&*self.disk, now) else {
            self.counters.disk_errors += 1;
            return;
        };
        entry.narrow(0, left);

        if !records.is_empty() {
            info!("{} messages of the queue are readable again", records.len());
        }
        records.into_iter().for_each(|record| self.append(record.message));
        self.commit(now);
    }

    /// Ends the current delay of [`Self::retry_unreadable`].
    pub(crate) fn expedite_retries(&mut self) {
        self.quarantine.expedite();
    }

    /// Returns the number of pages that the queue has skipped and not yet recovered.
    pub(crate) fn unreadable_pages(&self) -> u64 {
        let in_segments: u32 = self.segments.iter().map(|segment| segment.skipped.count_ones()).sum();
        (in_segments + self.quarantine.page_count()).into()
    }

    /// Reads a segment from an offset on. An unreadable page is an error until [`READ_TIMEOUT`], and then skipped.
    pub(super) fn read_segment(&mut self, index: usize, start: usize, now: Duration) -> io::Result<Vec<u8>> {
        let segment = &mut self.segments[index];
        let since = *segment.unreadable_since.get_or_insert(now);
        let (bytes, unreadable) = read_salvaging(&*self.disk, segment.file(), start..segment.len)?;

        if unreadable & !segment.skipped != 0 {
            if now < since + READ_TIMEOUT {
                return Err(io::Error::other("a page is unreadable"));
            }
            // If the whole device has failed, the later messages are unreadable too.
            self.disk.sync_directory()?;

            warn!(
                "{} pages of the queue are unreadable; their messages follow when they can be read",
                unreadable.count_ones()
            );
            segment.skipped |= unreadable;
            segment.skipped_from.get_or_insert(self.cursor.max(segment.first));
        }

        segment.unreadable_since = None;
        Ok(bytes)
    }

    /// Returns the delay after a failed read, which doubles each time.
    pub(super) fn read_backoff(&self, now: Duration) -> Duration {
        let since = self.segments.iter().find_map(|segment| segment.unreadable_since).unwrap_or(now);
        (now.saturating_sub(since) + RETRY_INTERVAL).min(READ_TIMEOUT)
    }

    /// Returns the cursor for a checkpoint. It stays before skipped pages until their segment is quarantined.
    pub(super) fn durable_cursor(&self) -> u64 {
        let reached = self.segments.iter().take_while(|segment| segment.first < self.cursor);
        reached.filter_map(|segment| segment.skipped_from).fold(self.cursor, u64::min)
    }

    /// Returns the number of records in a gap that no later read can recover.
    pub(super) fn count_lost(&self, gap: Range<u64>) -> u64 {
        let overlap = |kept: Range<u64>| kept.end.min(gap.end).saturating_sub(kept.start.max(gap.start));
        let skipped = |index: usize| Some(self.segments[index].skipped_from?..self.segment_end(index));

        let kept = (0..self.segments.len()).filter_map(skipped).chain([self.quarantined_at_start.clone()]);
        (gap.end - gap.start).saturating_sub(kept.map(overlap).sum())
    }

    /// Directs the next commit to other blocks, after the second failure in a row.
    pub(super) fn avoid_failing_pages(&mut self, spilled: &io::Result<()>, saved: &io::Result<()>) {
        let disk = &*self.disk;
        if [spilled, saved].into_iter().any(|result| result.as_ref().is_err_and(is_full)) {
            self.quarantine.remove_spent(disk);
        }
        let is_fault = |result: &io::Result<()>| result.as_ref().is_err_and(|error| !is_full(error));

        if let Some(last) = self.segments.back_mut().filter(|_| is_fault(spilled)) {
            if last.len > 0 {
                last.is_sealed = true;
            } else {
                // If the file were removed, its successor would get the same blocks.
                let _ = self.quarantine.add(disk, last.file(), 0, 0, 0);
            }
        }

        let pages = if self.has_checkpoint_file { Pages::MAX } else { 0 };
        if is_fault(saved)
            && let Ok(entry) = self.quarantine.add(disk, FileId::Checkpoint, CHECKPOINT_LEN, self.cursor, pages)
        {
            entry.narrow(0, 0);
            self.has_checkpoint_file = false;
        }
    }
}
