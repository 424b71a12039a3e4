//! Finds the frames in the journal's pages, and replays them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::frame::{Frame, Slot};
use super::mirror::Mirror;
use crate::page::{Header, Kind};
use crate::rows::{Detail, RowKey, Rows};
use crate::value::Value;

/// The frames that the files contain.
#[derive(Debug, Default)]
pub(super) struct Scan {
    frames: BTreeMap<u64, Found>,
    /// Positions of the pages that are damaged in both files.
    damaged: BTreeSet<usize>,
    /// Number of pages in each file according to the newest frame, or 0 if there is no frame.
    pub(super) capacity: usize,
    /// The highest number in any page.
    pub(super) sequence: u64,
}

/// A frame of which at least one page is intact.
#[derive(Debug)]
struct Found {
    header: Header,
    /// The intact pages by index.
    pages: BTreeMap<usize, Slot>,
}

/// The rows as of a frame, from the database.
#[derive(Clone, Copy)]
pub(crate) struct Fallback<'a> {
    pub(crate) head: u64,
    pub(crate) rows: &'a Rows,
    /// The keys and digests of the large rows that the database lacks.
    pub(crate) omitted: &'a [(RowKey, u64)],
}

/// The contents of the store according to the journal.
#[derive(Debug)]
pub(crate) struct Replayed {
    pub(crate) rows: Rows,
    /// Number of the last frame that was applied.
    pub(crate) head: u64,
    /// Whether a frame is missing that was, or may have been, acknowledged.
    pub(crate) has_gap: bool,
    /// Whether the files alone hold the rows.
    pub(super) is_own: bool,
    /// Positions of the pages that were applied.
    pub(crate) used: BTreeSet<usize>,
}

impl Scan {
    pub(super) fn new(mirror: &Mirror) -> Self {
        let mut scan = Self::default();
        let pages = mirror.pages();
        // The attempt beyond the end reveals a file that cannot be opened, beside one that is empty.
        for position in 0..pages.max(1) {
            let Some((header, _)) = mirror.read(position) else {
                scan.damaged.insert(position);
                continue;
            };
            scan.sequence = scan.sequence.max(header.sequence);
            if header.kind != Kind::Blank {
                let frame = scan.frames.entry(header.sequence).or_insert(Found { header, pages: BTreeMap::new() });
                frame.pages.insert(header.index, Slot { index: header.index, position, restart: header.restart });
            }
        }

        scan.capacity = scan.frames.last_key_value().map_or(0, |(_, frame)| frame.header.capacity);
        scan.damaged.extend(pages..scan.capacity);
        // A power cut during growth leaves arbitrary pages at the end.
        scan.damaged.retain(|position| *position < scan.capacity);
        scan
    }

    pub(super) fn has_history(&self) -> bool {
        self.frames.values().any(|frame| frame.header.parent > 0)
    }

    /// Replays the newest complete snapshot and the frames after it. `fallback` holds the rows as of a frame, and takes
    /// the place of the frames up to that one if any of them is missing.
    pub(super) fn replay(&self, mirror: &Mirror, fallback: Option<Fallback<'_>>, detail: Detail) -> Option<Replayed> {
        let is_base = |frame: &&Found| frame.header.kind == Kind::Snapshot && frame.pages.len() == frame.header.count;
        let snapshot = self.frames.values().rev().find(is_base).map(|frame| frame.header);
        let own = snapshot.map(|first| self.apply(mirror, first.sequence, first.parent, Rows::new(), detail));

        let is_needed = |Fallback { head, .. }: &Fallback<'_>| {
            snapshot.is_none_or(|first| first.sequence <= *head)
                && own.as_ref().is_none_or(|own| own.has_gap || own.head < *head)
        };
        let Some(fallback @ Fallback { head, .. }) = fallback.filter(is_needed) else { return own };
        drop(own);

        let mut rows = fallback.rows.clone();
        for (key, digest) in fallback.omitted {
            // An earlier agent may have written the row.
            if !rows.contains_key(key) {
                rows.insert(key.clone(), Value::Skipped { len: 0, digest: *digest });
            }
        }
        let mut replayed = self.apply(mirror, head + 1, head, rows, detail);
        self.find_omitted(mirror, fallback, detail, &mut replayed);

        // Without the frames before it, the position of the next frame is unknown.
        replayed.has_gap |= !self.damaged.is_empty() || self.sequence < head;
        Some(Replayed { is_own: false, ..replayed })
    }

    /// Takes the rows that the database omits from the intact parts of all frames, so that a bad page costs only the
    /// rows in it.
    fn find_omitted(&self, mirror: &Mirror, fallback: Fallback<'_>, detail: Detail, replayed: &mut Replayed) {
        let is_missing = |value: &Value| matches!(value, Value::Skipped { len: 0, .. });
        if fallback.omitted.is_empty() {
            return;
        }

        for (sequence, frame) in self.frames.iter().rev() {
            // A later snapshot may have encrypted the row again.
            let is_later = frame.header.kind == Kind::Snapshot && (fallback.head + 1..replayed.head).contains(sequence);
            let mut is_used = false;
            frame.open(mirror).rows(mirror, detail, &mut |key, found| {
                if let (Some(value), Some(found)) = (replayed.rows.get_mut(&key), found)
                    && is_missing(value)
                    && (is_later || value.digest() == found.digest())
                {
                    *value = found;
                    is_used = true;
                }
            });
            if is_used {
                frame.mark_used(replayed);
            }
        }

        for (key, _) in fallback.omitted {
            if replayed.rows.get(key).is_some_and(is_missing) {
                replayed.rows.remove(key);
                replayed.has_gap = true;
            }
        }
    }

    /// Applies the frames from `first` on. Rows hold whole values, so the frames after a gap are still usable.
    fn apply(&self, mirror: &Mirror, first: u64, head: u64, rows: Rows, detail: Detail) -> Replayed {
        let mut replayed = Replayed { rows, head, has_gap: false, is_own: true, used: BTreeSet::new() };
        for (sequence, frame) in self.frames.range(first..) {
            replayed.has_gap |= frame.header.parent != replayed.head && frame.header.parent >= first;
            if frame.pages.len() < frame.header.count {
                continue;
            }

            let mut edits = Vec::new();
            if !frame.open(mirror).rows(mirror, detail, &mut |key, value| edits.push((key, value))) {
                replayed.has_gap = true;
                edits.clear();
            }
            for (key, value) in edits {
                match value {
                    Some(value) => replayed.rows.insert(key, value),
                    None => replayed.rows.remove(&key),
                };
            }
            replayed.head = *sequence;
            frame.mark_used(&mut replayed);
        }

        // No later frame reveals the loss of the last one. It would have been in the first free pages.
        let unfinished = self.frames.range(replayed.head + 1..).next_back();
        let free = (0..self.capacity).filter(|position| !replayed.used.contains(position));
        let mut next = free.take(unfinished.map_or(1, |(_, frame)| frame.header.count));
        replayed.has_gap |= next.any(|position| self.damaged.contains(&position));
        replayed
    }
}

impl Found {
    fn open(&self, mirror: &Mirror) -> Arc<Frame> {
        Frame::new(mirror, self.header.sequence, self.pages.values().copied().collect())
    }

    fn mark_used(&self, replayed: &mut Replayed) {
        replayed.used.extend(self.pages.values().map(|slot| slot.position));
    }
}
