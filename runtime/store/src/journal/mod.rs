//! The journal: two identical files of checksummed pages, each of which holds the whole store.
//!
//! A transaction is a *frame* of one or more pages, which is written to the first free positions. When few are left, a
//! frame with all rows, a *snapshot*, frees the earlier ones. The files are written in advance and always have room for
//! another snapshot, so only a growing store needs disk space. There is no header or index whose loss would matter.

mod mirror;
mod page;
mod placement;
mod scan;

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::Arc;

use self::mirror::{Healed, Mirror};
use self::page::{Header, Kind, PAYLOAD, Page};
pub(crate) use self::scan::Replayed;
use self::scan::Scan;
use crate::error::is_fault;
use crate::medium::Medium;
use crate::meter::Meter;
use crate::rows::{Edit, RowKey, Rows};

/// Pages that are kept for deletions and pod records on a full disk.
const MARGIN: usize = 64;
/// Growth of the rows, in bytes, above which a transaction may not use the margin.
const SMALL_GROWTH: usize = 16 << 10;
/// Frame numbers that are skipped after a read error, because the page may belong to an interrupted frame.
const UNSEEN_FRAMES: u64 = 1 << 16;

#[derive(Debug)]
pub(crate) struct Journal {
    mirror: Mirror,
    /// Number of pages in each file.
    capacity: usize,
    /// Positions that hold neither the last snapshot nor a later frame.
    free: BTreeSet<usize>,
    /// Positions at which a write has failed. They are used only if no others are free.
    avoided: BTreeSet<usize>,
    /// The files that the medium has marked as stale.
    is_marked: [bool; 2],
    /// The highest frame number that was issued.
    sequence: u64,
    sizes: Sizes,
    has_history: bool,
    /// Number of the last complete frame.
    pub(crate) head: u64,
    /// Whether the files may lack rows that are in memory.
    pub(crate) needs_snapshot: bool,
    /// Whether one file may lack pages.
    pub(crate) needs_healing: bool,
}

/// The uncompressed sizes of the rows, from which the size of a snapshot is estimated.
#[derive(Debug, Default)]
struct Sizes {
    by_key: HashMap<u64, usize>,
    total: usize,
}

impl Journal {
    /// Returns a journal without files. [`reopen`](Self::reopen) creates them.
    pub(crate) fn closed() -> Self {
        Self {
            mirror: Mirror::closed(),
            capacity: 0,
            free: BTreeSet::new(),
            avoided: BTreeSet::new(),
            is_marked: [false; 2],
            sequence: 0,
            sizes: Sizes::default(),
            has_history: false,
            head: 0,
            needs_snapshot: true,
            needs_healing: true,
        }
    }

    /// Opens the files and replays them. `fallback` holds the rows as of a frame, from another source.
    ///
    /// # Errors
    /// Fails if the files exist but neither can be opened, for a reason other than the disk, such as their permissions.
    pub(crate) fn open(
        medium: &dyn Medium,
        meter: &Arc<Meter>,
        fallback: Option<(u64, &Rows)>,
    ) -> io::Result<(Self, Option<Replayed>)> {
        let mut mirror = Mirror::closed();
        mirror.open(medium, meter);
        mirror.is_stale = [0, 1].map(|copy| medium.is_stale(copy));
        if let Some(error) = mirror.check_open().err().filter(|error| medium.has_journal() && !is_fault(error)) {
            return Err(error);
        }
        mirror.sync();

        let scan = Scan::new(&mirror);
        let replayed = scan.replay(&mirror, fallback);
        let head = replayed.as_ref().map_or(0, |replayed| replayed.head);
        let is_free = |position: &usize| replayed.as_ref().is_none_or(|replayed| !replayed.used.contains(position));
        let unseen = if mirror.has_failed_read.get() { UNSEEN_FRAMES } else { 0 };
        let journal = Self {
            is_marked: mirror.is_stale,
            mirror,
            avoided: BTreeSet::new(),
            capacity: scan.capacity,
            free: (0..scan.capacity).filter(is_free).collect(),
            sequence: scan.sequence.max(head) + unseen,
            sizes: Sizes::default(),
            has_history: scan.has_history(),
            head,
            needs_snapshot: unseen > 0 || replayed.as_ref().is_none_or(|replayed| replayed.has_gap || !replayed.is_own),
            needs_healing: true,
        };
        Ok((journal, replayed))
    }

    /// Returns whether the files have any pages. They have none until there is space to create them.
    pub(crate) fn exists(&self) -> bool {
        self.capacity > 0
    }

    /// Returns whether more than a first, possibly interrupted, frame was ever written.
    pub(crate) fn has_history(&self) -> bool {
        self.has_history
    }

    /// Returns whether a page could not be read that the other file cannot replace.
    pub(crate) fn has_unread_page(&self) -> bool {
        self.mirror.has_unread_page.get()
    }

    /// Returns whether a frame may be in only one file.
    pub(crate) fn is_uneven(&self) -> bool {
        self.mirror.is_stale.contains(&true)
    }

    /// Marks a file that lacks frames, so that it never replaces the other one while that is unreadable.
    pub(crate) fn record_staleness(&mut self, medium: &dyn Medium) {
        for (copy, is_marked) in self.is_marked.iter_mut().enumerate() {
            let is_stale = self.mirror.is_stale[copy];
            // The next transaction repeats a failed attempt.
            if *is_marked != is_stale && medium.set_stale(copy, is_stale).is_ok() {
                *is_marked = is_stale;
            }
        }
    }

    /// Sets the rows for which [`reserve`](Self::reserve) makes room.
    pub(crate) fn measure(&mut self, rows: &Rows) {
        rows.iter().for_each(|(key, value)| self.sizes.set(key, Some(value)));
    }

    /// Extends the files unless they have room for three snapshots and the margin.
    pub(crate) fn reserve(&mut self) -> io::Result<()> {
        self.grow_for(self.sizes.pages())
    }

    /// Durably appends a transaction. Returns `false`, having written nothing, if a snapshot is due instead.
    pub(crate) fn append(&mut self, edits: &[Edit]) -> io::Result<bool> {
        if std::mem::replace(&mut self.needs_snapshot, true) {
            return Ok(false);
        }

        let added: usize = edits.iter().map(|(key, value)| Sizes::of(key, value.as_ref())).sum();
        let snapshot = pages_for(self.sizes.total + added);
        let payload = page::pack(edits.iter().cloned().map(Ok))?;
        let needed = payload.len().div_ceil(PAYLOAD) + snapshot + MARGIN / 4;
        if self.usable() < needed || self.capacity < 2 * snapshot + MARGIN / 2 {
            return Ok(false);
        }

        self.write(Kind::Changes, &payload)?;
        edits.iter().for_each(|(key, value)| self.sizes.set(key, value.as_ref()));
        Ok(true)
    }

    /// Durably writes all rows, and frees the earlier frames. Of two rows with the same key, the later one wins.
    pub(crate) fn snapshot(&mut self, edits: impl Iterator<Item = io::Result<Edit>>) -> io::Result<()> {
        self.needs_snapshot = true;
        let mut sizes = Sizes::default();
        let measured = edits.map(|edit| edit.inspect(|(key, value)| sizes.set(key, value.as_ref())));
        let payload = page::pack(measured)?;

        let pages = payload.len().div_ceil(PAYLOAD);
        if let Err(error) = self.grow_for(sizes.pages()) {
            let is_large = sizes.total > self.sizes.total + SMALL_GROWTH;
            let needed = if is_large { 2 * sizes.pages() + MARGIN / 2 } else { 2 * pages };
            if self.capacity < needed {
                return Err(error);
            }
        }
        if self.free.len() < pages {
            self.grow_to(self.capacity + pages)?;
        }

        self.write(Kind::Snapshot, &payload)?;
        self.sizes = sizes;
        Ok(())
    }

    /// Returns the rows that are on disk, or `None` if a frame is damaged in both files.
    pub(crate) fn read(&self) -> Option<Rows> {
        let replayed = Scan::new(&self.mirror).replay(&self.mirror, None)?;
        (replayed.head == self.head && !replayed.has_gap).then_some(replayed.rows)
    }

    /// Opens the files again, because one may have been removed or replaced.
    pub(crate) fn reopen(&mut self, medium: &dyn Medium, meter: &Arc<Meter>) {
        self.mirror.open(medium, meter);
    }

    /// Repairs each file from the other.
    pub(crate) fn heal(&mut self) -> io::Result<[Healed; 2]> {
        let blank = self.blank()?;
        let mut healed = [Healed::default(), Healed::default()];
        let mut is_whole = true;
        for position in 0..self.capacity {
            let is_free = self.free.contains(&position);
            if !(is_free && self.avoided.contains(&position)) {
                is_whole &= self.mirror.heal(position, is_free.then_some(&blank), &mut healed);
            }
        }
        self.mirror.sync_healed(&mut healed);

        for (copy, outcome) in healed.iter().enumerate() {
            match &outcome.error {
                Some(error) => self.avoid_unrepaired(&outcome.written, error),
                None => self.mirror.is_stale[copy] &= !is_whole,
            }
        }
        self.needs_snapshot |= !is_whole;
        self.needs_healing = !is_whole || healed.iter().any(|copy| copy.error.is_some());
        Ok(healed)
    }

    /// Overwrites the frames before the last snapshot.
    pub(crate) fn erase_free(&self) -> io::Result<()> {
        let blank = self.blank()?;
        let free = self.first_free(usize::MAX);
        let (usable, avoided) = free.split_at(self.usable());

        // Nothing can erase a sector that refuses writes.
        for position in avoided {
            let _ = self.mirror.write(&[*position], &|_| Ok(blank));
        }
        self.mirror.write(usable, &|_| Ok(blank)).into_iter().collect()
    }

    /// Returns whether the files are much larger than the rows need.
    pub(crate) fn is_sparse(&self) -> bool {
        self.avoided.is_empty() && self.capacity > 4 * capacity_for(self.sizes.pages())
    }

    /// Shortens the files, if only free pages are cut off.
    pub(crate) fn shrink(&mut self) -> io::Result<()> {
        let capacity = capacity_for(self.sizes.pages());
        if capacity < self.capacity && (capacity..self.capacity).all(|position| self.free.contains(&position)) {
            self.capacity = capacity;
            self.free.retain(|position| *position < capacity);
            // The empty frame records the capacity, so that the missing pages do not count as damage.
            if self.append(&[])? {
                self.mirror.truncate(capacity);
            }
        }
        Ok(())
    }

    /// Writes a frame, for which there must be enough free pages. One working file is sufficient.
    fn write(&mut self, kind: Kind, payload: &[u8]) -> io::Result<()> {
        let chunks: Vec<&[u8]> = payload.chunks(PAYLOAD).collect();
        let count = chunks.len();
        self.sequence += 1;
        let header =
            Header { kind, sequence: self.sequence, parent: self.head, index: 0, count, capacity: self.capacity };

        let positions = self.place(count, &|index| page::encode(Header { index, ..header }, chunks[index]))?;

        if kind == Kind::Snapshot {
            self.free = (0..self.capacity).collect();
        }
        for position in &positions {
            self.free.remove(position);
        }
        self.head = self.sequence;
        self.needs_snapshot = false;
        Ok(())
    }

    fn grow_for(&mut self, snapshot: usize) -> io::Result<()> {
        // The margin absorbs a few avoided pages, so that they cause no failure on a full disk.
        let lost = self.avoided.len().saturating_sub(MARGIN / 4);
        if self.capacity < 3 * snapshot + MARGIN + lost { self.grow_to(capacity_for(snapshot) + lost) } else { Ok(()) }
    }

    fn grow_to(&mut self, capacity: usize) -> io::Result<()> {
        self.mirror.extend(self.capacity..capacity, &self.blank()?)?;
        self.free.extend(self.capacity..capacity);
        self.capacity = capacity;
        Ok(())
    }

    fn blank(&self) -> io::Result<Page> {
        page::encode(Header { sequence: self.sequence, ..Header::default() }, &[])
    }
}

impl Sizes {
    fn of(key: &RowKey, value: Option<&Vec<u8>>) -> usize {
        const TAGS_AND_LENGTHS: usize = 8;
        value.map_or(0, |value| key.1.len() + value.len() + TAGS_AND_LENGTHS)
    }

    fn set(&mut self, key: &RowKey, value: Option<&Vec<u8>>) {
        let size = Self::of(key, value);
        let before = if size > 0 { self.by_key.insert(key.digest(), size) } else { self.by_key.remove(&key.digest()) };
        self.total = self.total + size - before.unwrap_or(0);
    }

    fn pages(&self) -> usize {
        pages_for(self.total)
    }
}

/// Returns the pages that rows of this size need if they cannot be compressed.
fn pages_for(bytes: usize) -> usize {
    (bytes + bytes / 64).div_ceil(PAYLOAD)
}

/// Returns the capacity that the files get for a snapshot of this many pages.
fn capacity_for(snapshot: usize) -> usize {
    4 * snapshot + 2 * MARGIN
}
