//! Finds the frames in the journal's pages, and replays them.

use std::collections::{BTreeMap, BTreeSet};

use super::mirror::Mirror;
use super::page::{self, Header, Kind};
use crate::rows::Rows;

/// The frames that the files contain.
#[derive(Debug, Default)]
pub(super) struct Scan {
    frames: BTreeMap<u64, Frame>,
    /// Positions of the pages that are damaged in both files.
    damaged: BTreeSet<usize>,
    /// Number of pages in each file according to the newest frame, or 0 if there is no frame.
    pub(super) capacity: usize,
    /// The highest number in any page.
    pub(super) sequence: u64,
}

#[derive(Debug)]
struct Frame {
    header: Header,
    /// Maps the index of each intact page to its position.
    pages: BTreeMap<usize, usize>,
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
                let frame = scan.frames.entry(header.sequence).or_insert(Frame { header, pages: BTreeMap::new() });
                frame.pages.insert(header.index, position);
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
    pub(super) fn replay(&self, mirror: &Mirror, fallback: Option<(u64, &Rows)>) -> Option<Replayed> {
        let is_base = |frame: &&Frame| frame.header.kind == Kind::Snapshot && frame.pages.len() == frame.header.count;
        let snapshot = self.frames.values().rev().find(is_base).map(|frame| frame.header);
        let own = snapshot.map(|first| self.apply(mirror, first.sequence, first.parent, Rows::new()));

        let is_needed = |(head, _): &(u64, &Rows)| {
            snapshot.is_none_or(|first| first.sequence <= *head)
                && own.as_ref().is_none_or(|own| own.has_gap || own.head < *head)
        };
        let Some((head, rows)) = fallback.filter(is_needed) else { return own };
        let mut replayed = self.apply(mirror, head + 1, head, rows.clone());
        // Without the frames before it, the position of the next frame is unknown.
        replayed.has_gap |= !self.damaged.is_empty() || self.sequence < head;
        Some(Replayed { is_own: false, ..replayed })
    }

    /// Applies the frames from `first` on. Rows hold whole values, so the frames after a gap are still usable.
    fn apply(&self, mirror: &Mirror, first: u64, head: u64, rows: Rows) -> Replayed {
        let mut replayed = Replayed { rows, head, has_gap: false, is_own: true, used: BTreeSet::new() };
        for (sequence, frame) in self.frames.range(first..) {
            replayed.has_gap |= frame.header.parent != replayed.head && frame.header.parent >= first;
            if frame.pages.len() < frame.header.count {
                continue;
            }
            let applied = frame.payload(mirror).and_then(|payload| page::apply(&payload, &mut replayed.rows).ok());
            replayed.has_gap |= applied.is_none();
            replayed.head = *sequence;
            replayed.used.extend(frame.pages.values());
        }

        // No later frame reveals the loss of the last one. It would have been in the first free pages.
        let unfinished = self.frames.range(replayed.head + 1..).next_back();
        let free = (0..self.capacity).filter(|position| !replayed.used.contains(position));
        let mut next = free.take(unfinished.map_or(1, |(_, frame)| frame.header.count));
        replayed.has_gap |= next.any(|position| self.damaged.contains(&position));
        replayed
    }
}

impl Frame {
    fn payload(&self, mirror: &Mirror) -> Option<Vec<u8>> {
        let mut payload = Vec::new();
        for position in self.pages.values() {
            payload.extend_from_slice(page::decode(&mirror.read(*position)?.1)?.1);
        }
        Some(payload)
    }
}
