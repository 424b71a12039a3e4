//! The journal: two identical files of checksummed pages, each of which holds the whole store.
//!
//! A transaction is a *frame* of one or more pages, which is written to the first free positions. When few are left, a
//! frame with all rows, a *snapshot*, frees the earlier ones. The files are written in advance and always have room for
//! another snapshot, so only a growing store needs disk space. There is no header or index whose loss would matter.

mod mirror;
mod page;
mod scan;

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::Arc;

use self::mirror::{Healed, Mirror};
use self::page::{Header, Kind, PAYLOAD, Page};
pub(crate) use self::scan::Replayed;
use self::scan::Scan;
use crate::medium::Medium;
use crate::meter::Meter;
use crate::rows::{Edit, RowKey, Rows};

/// Pages that are kept for deletions and pod records on a full disk.
const MARGIN: usize = 64;
/// Growth of the rows, in bytes, above which a transaction may not use the margin.
const SMALL_GROWTH: usize = 16 << 10;

#[derive(Debug)]
pub(crate) struct Journal {
    mirror: Mirror,
    /// Number of pages in each file.
    capacity: usize,
    /// Positions that hold neither the last snapshot nor a later frame.
    free: BTreeSet<usize>,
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
    /// Opens the files and replays them. `fallback` holds the rows as of a frame, from another source.
    ///
    /// # Errors
    /// Fails if the files exist but neither can be opened. The cause, such as their permissions, is then not damage.
    pub(crate) fn open(
        medium: &dyn Medium,
        meter: &Arc<Meter>,
        fallback: Option<(u64, &Rows)>,
    ) -> io::Result<(Self, Option<Replayed>)> {
        let mirror = Mirror::open(medium, meter);
        if medium.has_journal() {
            mirror.check_open()?;
        }
        mirror.sync();

        let scan = Scan::new(&mirror);
        let replayed = scan.replay(&mirror, fallback);
        let head = replayed.as_ref().map_or(0, |replayed| replayed.head);
        let is_free = |position: &usize| replayed.as_ref().is_none_or(|replayed| !replayed.used.contains(position));
        let journal = Self {
            mirror,
            capacity: scan.capacity,
            free: (0..scan.capacity).filter(is_free).collect(),
            sequence: scan.sequence.max(head),
            sizes: Sizes::default(),
            has_history: scan.has_history(),
            head,
            needs_snapshot: replayed.as_ref().is_none_or(|replayed| replayed.has_gap || !replayed.is_own),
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
        if self.free.len() < needed || self.capacity < 2 * snapshot + MARGIN / 2 {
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
        self.mirror.reopen(medium, meter);
    }

    /// Repairs each file from the other.
    pub(crate) fn heal(&mut self) -> io::Result<[Healed; 2]> {
        let healed = self.mirror.heal(self.capacity, &self.blank()?);
        self.needs_healing = healed.iter().any(|copy| copy.error.is_some());
        Ok(healed)
    }

    /// Overwrites the frames before the last snapshot.
    pub(crate) fn erase_free(&self) -> io::Result<()> {
        let blank = self.blank()?;
        self.mirror.write(&Vec::from_iter(self.free.iter().copied()), |_| Ok(blank)).into_iter().collect()
    }

    /// Returns whether the files are much larger than the rows need.
    pub(crate) fn is_sparse(&self) -> bool {
        self.capacity > 4 * capacity_for(self.sizes.pages())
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
        let positions: Vec<usize> = self.free.iter().copied().take(count).collect();
        self.sequence += 1;
        let header =
            Header { kind, sequence: self.sequence, parent: self.head, index: 0, count, capacity: self.capacity };

        let [first, second] =
            self.mirror.write(&positions, |index| page::encode(Header { index, ..header }, chunks[index]));
        self.needs_healing |= first.is_err() || second.is_err();
        first.or(second)?;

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
        if self.capacity < 3 * snapshot + MARGIN { self.grow_to(capacity_for(snapshot)) } else { Ok(()) }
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
