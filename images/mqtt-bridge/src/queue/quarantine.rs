//! Keeps the files that could not be read or written, and recovers their records.
//!
//! All state is in the names of the files, so it needs neither free space nor a write to a failing page.

use std::io;
use std::time::Duration;

use super::RETRY_INTERVAL;
use super::disk::{Disk, FileId, PAGE, Pages, Quarantined, pages};
use super::format::{Record, SCRATCH_PAGE, scan};
use super::recovery::read_salvaging;

/// Maximum delay between two attempts to read a file.
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// Maximum number of files that only keep the file system from reusing unwritable blocks.
const MAX_SPENT: usize = 64;

pub(super) struct Entry {
    name: Quarantined,
    /// The name that applies when the queue has committed the records that it has in memory.
    next_name: Quarantined,
    pub(super) len: usize,
    retry_at: Duration,
    backoff: Duration,
}

impl Entry {
    /// Selects the records that are left after the next commit.
    pub(super) fn narrow(&mut self, from: u64, pages: Pages) {
        self.next_name = Quarantined { from: from.max(self.name.from), pages, ..self.name };
    }

    /// Returns the selected records that are readable now, and the pages that hide the others.
    pub(super) fn read(&mut self, disk: &dyn Disk, now: Duration) -> Option<(Vec<Record>, Pages)> {
        self.backoff = (self.backoff * 2).clamp(RETRY_INTERVAL, MAX_BACKOFF);
        self.retry_at = now + self.backoff;

        let wanted = self.next_name;
        let (bytes, unreadable) = read_salvaging(disk, FileId::Quarantined(self.name), 0..self.len).ok()?;
        if wanted.pages & !unreadable == 0 {
            return None;
        }

        // The offsets in the second slot of a checkpoint file start at zero. In a segment, this scan finds nothing.
        let second_slot = scan(bytes.get(PAGE..SCRATCH_PAGE).unwrap_or_default(), 0);
        let found = scan(&bytes, 0).chain(second_slot.map(|(record, end)| (record, PAGE + end)));

        // A selected record may extend into a page that was readable before.
        let hiding = |gap: Pages| if gap & wanted.pages == 0 { 0 } else { gap & unreadable };
        let mut records = Vec::new();
        let mut left = 0;
        let mut position = 0;
        for (record, end) in found {
            let start = end - record.stored_len();
            left |= hiding(pages(position..start));
            position = end;

            if record.sequence >= wanted.from && pages(start..end) & wanted.pages != 0 {
                records.push(record);
            }
        }
        left |= hiding(pages(position..self.len));

        records.sort_by_key(|record| record.sequence);
        records.dedup_by_key(|record| record.sequence);
        Some((records, left))
    }
}

/// The quarantined files of a queue, oldest first.
#[derive(Default)]
pub(super) struct Quarantine {
    pub(super) entries: Vec<Entry>,
    has_unsynced_entry: bool,
}

impl Quarantine {
    /// Registers a file that already has its name.
    pub(super) fn register(&mut self, name: Quarantined, len: usize) -> &mut Entry {
        self.entries.push(Entry { name, next_name: name, len, retry_at: Duration::ZERO, backoff: Duration::ZERO });
        self.entries.last_mut().expect("an entry was added")
    }

    /// Quarantines a file whose records in `pages` are undelivered from a sequence number on.
    pub(super) fn add(
        &mut self,
        disk: &dyn Disk,
        file: FileId,
        len: usize,
        from: u64,
        pages: Pages,
    ) -> io::Result<&mut Entry> {
        if self.entries.iter().filter(|entry| entry.name.pages == 0).count() >= MAX_SPENT {
            self.remove_spent(disk);
        }

        let name = Quarantined { number: self.entries.last().map_or(0, |last| last.name.number + 1), from, pages };
        disk.rename(file, FileId::Quarantined(name))?;
        self.has_unsynced_entry = true;
        Ok(self.register(name, len))
    }

    /// Makes the new entries durable. This must precede a checkpoint that omits their records.
    pub(super) fn sync(&mut self, disk: &dyn Disk) -> io::Result<()> {
        if self.has_unsynced_entry {
            disk.sync_directory()?;
            self.has_unsynced_entry = false;
        }
        Ok(())
    }

    /// Updates the names after a complete commit. A failure merely causes duplicates.
    pub(super) fn committed(&mut self, disk: &dyn Disk) {
        for entry in self.entries.iter_mut().filter(|entry| entry.name != entry.next_name) {
            if disk.rename(FileId::Quarantined(entry.name), FileId::Quarantined(entry.next_name)).is_ok() {
                entry.name = entry.next_name;
            }
        }
        self.remove_spent(disk);
    }

    /// Removes the files without undelivered records.
    pub(super) fn remove_spent(&mut self, disk: &dyn Disk) {
        self.entries.retain(|entry| entry.name.pages != 0 || disk.remove(FileId::Quarantined(entry.name)).is_err());
    }

    /// Returns the index of the entry whose next read has been due longest.
    pub(super) fn due(&self, now: Duration) -> Option<usize> {
        let due =
            self.entries.iter().enumerate().filter(|(_, entry)| entry.next_name.pages != 0 && entry.retry_at <= now);
        due.min_by_key(|(_, entry)| entry.retry_at).map(|(index, _)| index)
    }

    /// Makes all reads due.
    pub(super) fn expedite(&mut self) {
        self.entries.iter_mut().for_each(|entry| entry.retry_at = Duration::ZERO);
    }

    /// Returns the number of pages that are still to be read.
    pub(super) fn page_count(&self) -> u32 {
        self.entries.iter().map(|entry| (entry.next_name.pages & pages(0..entry.len)).count_ones()).sum()
    }
}
