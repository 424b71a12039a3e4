//! The journal: two identical files of checksummed pages, each of which holds the whole store.
//!
//! A transaction is a *frame* of one or more pages, which is written to the first free positions. When few are left, a
//! frame with all rows, a *snapshot*, frees the earlier ones. The files are written in advance and always have room for
//! another snapshot, so only a growing store needs disk space. There is no header or index whose loss would matter.

mod frame;
mod mirror;
mod pack;
mod placement;
mod scan;

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::Arc;

use self::frame::{Frame, Slot};
use self::mirror::{Healed, Mirror};
use self::pack::{Chunk, Edits, MAX_CHUNKS, Measured};
use self::scan::Scan;
pub(crate) use self::scan::{Fallback, Replayed};
use crate::error::{is_fault, lacks_body};
use crate::medium::Medium;
use crate::meter::Meter;
use crate::page::{self, Header, Kind, PAYLOAD, Page};
use crate::rows::{Detail, Edit, MAX_CACHED, RowKey, Rows};
use crate::value::{Span, Value};

/// Pages that are kept for deletions and pod records on a full disk.
const MARGIN: usize = 64;
/// Growth of the rows, in bytes, above which a transaction may not use the margin.
const SMALL_GROWTH: usize = 16 << 10;
/// Frame numbers that are skipped after a read error, because the page may belong to an interrupted frame.
const UNSEEN_FRAMES: u64 = 1 << 16;
/// Number of frames between attempts to extend the files in advance, after a write error.
const GROWTH_PAUSE: u64 = 128;
/// Number of pages up to which a snapshot gets twice its size as room for transactions.
const SMALL_SNAPSHOT: usize = 256;

/// The values of a frame's large rows, at the indexes of their edits. It may be empty if there are none.
pub(crate) type Placed = Vec<Option<Value>>;

/// May be called before a write returns, once the first file has all of it. From then on, the write survives a power
/// cut and cannot fail.
pub(crate) type OnDurable<'a> = &'a dyn Fn();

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
    /// The frame number before which the files grow only if they must.
    next_growth: u64,
    sizes: Sizes,
    has_history: bool,
    /// Number of the last complete frame.
    pub(crate) head: u64,
    /// Whether the frames up to `head` were written from the rows that are in memory, so that another can follow.
    is_current: bool,
    /// Whether the last write has failed in both files.
    is_failing: bool,
    /// Whether the last snapshot has failed because a body was unavailable.
    is_blocked: bool,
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
    /// The part of `total` that large rows take.
    large: usize,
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
            next_growth: 0,
            sizes: Sizes::default(),
            has_history: false,
            head: 0,
            is_current: false,
            is_failing: false,
            is_blocked: false,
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
        fallback: Option<Fallback<'_>>,
        detail: Detail,
    ) -> io::Result<(Self, Option<Replayed>)> {
        let mut mirror = Mirror::closed();
        mirror.open(medium, meter);
        mirror.is_stale = [0, 1].map(|copy| medium.is_stale(copy));
        if let Some(error) = mirror.check_open().err().filter(|error| medium.has_journal() && !is_fault(error)) {
            return Err(error);
        }
        mirror.sync();

        let scan = Scan::new(&mirror);
        let replayed = scan.replay(&mirror, fallback, detail);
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
            next_growth: 0,
            sizes: Sizes::default(),
            has_history: scan.has_history(),
            head,
            is_current: false,
            is_failing: false,
            is_blocked: false,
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

    /// Returns whether the large rows are too many to have copies outside the journal.
    pub(crate) fn is_large(&self) -> bool {
        self.sizes.large > MAX_CACHED
    }

    /// Returns whether a snapshot has failed because of a body, although both files are open.
    pub(crate) fn may_have_damaged_body(&self) -> bool {
        self.is_blocked && self.mirror.has_both()
    }

    /// Makes the next frame a snapshot, because rows have changed in memory only.
    pub(crate) fn invalidate(&mut self) {
        self.needs_snapshot = true;
        self.is_current = false;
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
        rows.iter().for_each(|(key, value)| self.sizes.set(key, Some(value.size())));
    }

    /// Extends the files unless they have room for two snapshots, transactions and the margin.
    pub(crate) fn reserve(&mut self) -> io::Result<()> {
        self.grow_ahead(self.sizes.pages())
    }

    /// Durably appends a transaction. Returns `None`, having written nothing, if a snapshot is due instead.
    pub(crate) fn append(&mut self, edits: &[Edit], on_durable: OnDurable<'_>) -> io::Result<Option<Placed>> {
        // An unreadable body must not stop other writes. The periodic verification repeats the snapshot.
        let is_forced = self.is_blocked && self.is_current;
        if std::mem::replace(&mut self.needs_snapshot, true) && !is_forced {
            return Ok(None);
        }

        let added: usize = edits.iter().map(|(key, value)| Sizes::of(key, value.as_ref().map(Vec::len))).sum();
        let snapshot = pages_for(self.sizes.total + added);
        let measured = pack::measure(&mut edits.iter().cloned().map(Ok))?;
        let needed = measured.pages + snapshot + MARGIN / 4;
        let missing =
            needed.saturating_sub(self.usable()).max((2 * snapshot + MARGIN / 2).saturating_sub(self.capacity));

        // A large store gets its room on use. Without it, snapshots would cause more wear than the transactions.
        let may_grow = is_forced || (snapshot > SMALL_SNAPSHOT && self.capacity < 3 * snapshot);
        if missing > 0 && (!may_grow || self.grow_to(self.capacity + missing + 2 * MARGIN).is_err()) {
            return Ok(None);
        }

        let placed = self.write(Kind::Changes, measured, &mut edits.iter().cloned().map(Ok), on_durable)?;
        edits.iter().for_each(|(key, value)| self.sizes.set(key, value.as_ref().map(Vec::len)));
        Ok(Some(placed))
    }

    /// Durably writes all rows, and frees the earlier frames. Of two rows with the same key, the later one wins.
    pub(crate) fn snapshot(&mut self, edits: impl Iterator<Item = io::Result<Edit>> + Clone) -> io::Result<Placed> {
        self.needs_snapshot = true;
        let result = self.write_snapshot(edits);
        self.is_blocked = result.as_ref().is_err_and(lacks_body);
        self.needs_healing |= self.is_blocked;
        result
    }

    fn write_snapshot(&mut self, mut edits: impl Iterator<Item = io::Result<Edit>> + Clone) -> io::Result<Placed> {
        let mut sizes = Sizes::default();
        let count = |edit: io::Result<Edit>| edit.inspect(|(key, value)| sizes.set(key, value.as_ref().map(Vec::len)));
        let measured = pack::measure(&mut edits.clone().map(count))?;

        let pages = measured.pages;
        let is_large = sizes.total > self.sizes.total + SMALL_GROWTH;
        let needed = if is_large { 2 * sizes.pages() + MARGIN / 2 } else { 2 * pages };
        if self.capacity < needed {
            self.grow_for(sizes.pages())?;
        } else {
            // The snapshot fits without further pages.
            let _ = self.grow_ahead(sizes.pages());
        }
        if self.free.len() < pages {
            self.grow_to(self.capacity + pages)?;
        }

        let placed = self.write(Kind::Snapshot, measured, &mut edits, &|| ())?;
        self.sizes = sizes;
        Ok(placed)
    }

    /// Returns the rows that are on disk, or `None` if a frame is damaged in both files.
    pub(crate) fn read(&self) -> Option<Rows> {
        let replayed = Scan::new(&self.mirror).replay(&self.mirror, None, Detail::SmallValues)?;
        (replayed.head == self.head && !replayed.has_gap).then_some(replayed.rows)
    }

    /// Opens the files again, because one may have been removed or replaced.
    pub(crate) fn reopen(&mut self, medium: &dyn Medium, meter: &Arc<Meter>) {
        self.mirror.open(medium, meter);
    }

    /// Repairs each file from the other. All rows must just have been read from the files or written to them.
    pub(crate) fn heal(&mut self) -> io::Result<[Healed; 2]> {
        self.mirror.update_readers(0);
        *self.mirror.readers.spare() = None;
        self.is_blocked = false;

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
        let erase = |positions: &[usize]| [0, 1].map(|copy| self.mirror.write(copy, positions, &|_| Ok(blank)));

        // Nothing can erase a sector that refuses writes.
        for position in avoided {
            let _ = erase(&[*position]);
        }
        erase(usable).into_iter().collect()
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
            if self.append(&[], &|| ())?.is_some() {
                self.mirror.truncate(capacity);
            }
        }
        Ok(())
    }

    /// Writes a frame, for which there must be enough free pages. One working file is sufficient.
    fn write(
        &mut self,
        kind: Kind,
        measured: Measured,
        edits: Edits<'_>,
        on_durable: OnDurable<'_>,
    ) -> io::Result<Placed> {
        self.sequence += 1;
        let header = Header {
            kind,
            sequence: self.sequence,
            parent: self.head,
            count: measured.pages,
            capacity: self.capacity,
            ..Header::default()
        };

        let mut slots = Vec::new();
        let written = self.write_pages(header, measured, edits, &mut slots, on_durable);
        let spans = written.inspect_err(|_| self.free.extend(slots.iter().map(|slot| slot.position)))?;

        if kind == Kind::Snapshot {
            self.free = (0..self.capacity).collect();
            for slot in &slots {
                self.free.remove(&slot.position);
            }
        }
        self.head = self.sequence;
        self.needs_snapshot = false;
        self.is_current = true;

        let frame = Frame::new(&self.mirror, self.sequence, slots);
        Ok(spans.into_iter().map(|span| Some(Value::Stored(frame.clone(), span?))).collect())
    }

    fn write_pages(
        &mut self,
        header: Header,
        measured: Measured,
        edits: Edits<'_>,
        slots: &mut Vec<Slot>,
        on_durable: OnDurable<'_>,
    ) -> io::Result<Vec<Option<Span>>> {
        let Measured { pages, mut chunks, mut spans } = measured;
        if chunks.is_empty() {
            spans = pack::pack(edits, &mut |chunk| {
                chunks.push(chunk);
                // The last page waits for the check below.
                if chunks.len() == MAX_CHUNKS && slots.len() + MAX_CHUNKS < pages {
                    self.write_chunks(header, &std::mem::take(&mut chunks), slots, &|| ())?;
                }
                Ok(())
            })?;
        }

        if slots.len() + chunks.len() != pages {
            return Err(io::Error::other("the length of a frame has changed while it was written"));
        }
        self.write_chunks(header, &chunks, slots, on_durable)?;
        Ok(spans)
    }

    /// Durably writes the next pages of a frame, and moves their positions from the free ones to `slots`.
    fn write_chunks(
        &mut self,
        header: Header,
        chunks: &[Chunk],
        slots: &mut Vec<Slot>,
        on_durable: OnDurable<'_>,
    ) -> io::Result<()> {
        // One page shows whether the disk works again, so that a retry does not write a whole snapshot in vain.
        if self.is_failing && chunks.len() > 1 {
            self.write_chunks(header, &chunks[..1], slots, &|| ())?;
            return self.write_chunks(header, &chunks[1..], slots, on_durable);
        }

        let first = slots.len();
        let page = |n: usize| {
            page::encode(Header { index: first + n, restart: chunks[n].restart, ..header }, &chunks[n].payload)
        };
        let positions = self.place(chunks.len(), &page, on_durable);
        self.is_failing = positions.is_err();
        self.is_current &= positions.is_ok();

        for (position, chunk) in positions?.into_iter().zip(chunks) {
            self.free.remove(&position);
            slots.push(Slot { index: slots.len(), position, restart: chunk.restart });
        }
        Ok(())
    }

    /// Like [`grow_for`](Self::grow_for), for pages that are not needed yet. It pauses after a write error, because the
    /// file system tends to allocate the same bad block again, and each attempt writes all new pages.
    fn grow_ahead(&mut self, snapshot: usize) -> io::Result<()> {
        if self.sequence < self.next_growth {
            return Ok(());
        }

        let result = self.grow_for(snapshot);
        if result.as_ref().is_err_and(placement::may_be_local) {
            self.next_growth = self.sequence + GROWTH_PAUSE;
        }
        result
    }

    fn grow_for(&mut self, snapshot: usize) -> io::Result<()> {
        // The margin absorbs a few avoided pages, so that they cause no failure on a full disk.
        let lost = self.avoided.len().saturating_sub(MARGIN / 4);
        let needed = 2 * snapshot + room_for(snapshot) / 2 + MARGIN + lost;
        if self.capacity < needed { self.grow_to(capacity_for(snapshot) + lost) } else { Ok(()) }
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
    fn of(key: &RowKey, len: Option<usize>) -> usize {
        const TAGS_AND_LENGTHS: usize = 8;
        len.map_or(0, |len| key.1.len() + len + TAGS_AND_LENGTHS)
    }

    fn set(&mut self, key: &RowKey, len: Option<usize>) {
        let size = Self::of(key, len);
        let before = if size > 0 { self.by_key.insert(key.digest(), size) } else { self.by_key.remove(&key.digest()) };
        self.total = self.total + size - before.unwrap_or(0);

        let if_large = |size| if key.is_large(size) { size } else { 0 };
        self.large = self.large + if_large(size) - before.map_or(0, if_large);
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
    2 * snapshot + room_for(snapshot) + 2 * MARGIN
}

/// Returns the pages for the transactions between two snapshots of this size.
fn room_for(snapshot: usize) -> usize {
    (2 * snapshot.min(SMALL_SNAPSHOT)).max(snapshot / 5)
}
