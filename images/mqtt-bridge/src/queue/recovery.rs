//! Reads a queue's files after a crash, a power cut or damage.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::time::Duration;

use husk_guest::warn;

use super::Segment;
use super::disk::{Disk, FileId, PAGE, Pages, ReadError, is_full, pages};
use super::format::{CHECKPOINT_LEN, Checkpoint, Record, SCRATCH_PAGE, scan};
use super::quarantine::Quarantine;

/// The contents of a queue's directory.
pub(super) struct Recovered {
    pub(super) checkpoint: Checkpoint,
    pub(super) segments: VecDeque<Segment>,
    /// The intact records from `checkpoint.tail_start` on, in order.
    pub(super) tail: Vec<Record>,
    pub(super) quarantine: Quarantine,
    /// The committed records of the last segment, if that had to be quarantined.
    pub(super) quarantined_at_start: Range<u64>,
    pub(super) has_checkpoint_file: bool,
}

/// The contents of the checkpoint file.
struct Slots {
    newest: Option<Checkpoint>,
    /// The intact records of both slots.
    records: Vec<Record>,
    unreadable: Pages,
    /// Whether there may have been a later commit than `newest`.
    may_be_outdated: bool,
}

/// Waits a few seconds for an unreadable checkpoint file. A start without it delivers the newest messages late.
pub(crate) fn await_checkpoint(disk: &dyn Disk) {
    for seconds in [1, 2, 4] {
        if !matches!(disk.read(FileId::Checkpoint, 0, &mut [0; SCRATCH_PAGE]), Err(ReadError::Medium)) {
            return;
        }
        std::thread::sleep(Duration::from_secs(seconds));
    }
}

/// Reads the checkpoint file and the last segment. An existing queue needs no free space for this.
pub(super) fn recover(disk: &dyn Disk) -> io::Result<Recovered> {
    let mut files = disk.list()?;
    files.sort_unstable();

    let mut segments = VecDeque::new();
    let mut quarantine = Quarantine::default();
    let mut checkpoint_len = 0;
    for (file, len) in files {
        match file {
            FileId::Checkpoint => checkpoint_len = len,
            FileId::Segment(first) => segments.push_back(Segment { first, len, ..Segment::default() }),
            FileId::Snapshot(..) | FileId::FailedSnapshot(..) => {}
            FileId::Quarantined(name) => {
                quarantine.register(name, len);
            }
        }
    }
    let Slots { newest, records: mut tail, unreadable, may_be_outdated } = read_slots(disk)?;

    // These writes also sync what a killed predecessor has left in the page cache, before anything relies on it.
    let padding = vec![0; CHECKPOINT_LEN.saturating_sub(checkpoint_len)];
    let has_checkpoint_file = match disk.write(FileId::Checkpoint, checkpoint_len, &padding) {
        Ok(()) => unreadable == 0,
        // Delivering the backlog frees the space.
        Err(error) if is_full(&error) && !segments.is_empty() => unreadable == 0 && checkpoint_len > 0,
        Err(error) => return Err(error),
    };
    if let Some(last) = segments.back() {
        disk.write(last.file(), 0, &[])?;
    }
    disk.sync_directory()?;

    let mut checkpoint = newest.unwrap_or_else(|| Checkpoint {
        tail_start: tail.iter().map(|record| record.sequence).min().unwrap_or(0),
        ..Checkpoint::default()
    });
    let mut quarantined_at_start = 0..0;
    if let Some(last) = segments.back_mut() {
        checkpoint.tail_start = checkpoint.tail_start.max(last.first);
        let len = last.len;
        let (bytes, hidden) = read_salvaging(disk, last.file(), 0..len)?;
        if newest.is_none() && tail.is_empty() {
            // The segment has the only copy of its records, so they must not be written again in place.
            checkpoint.tail_start = scan(&bytes, 0).map(|(record, _)| record.sequence + 1).fold(last.first, u64::max);
        } else if unreadable != 0 {
            // The same applies to those that the unreadable slot may have committed.
            for (record, _) in scan(&bytes, 0) {
                checkpoint.tail_start += u64::from(record.sequence == checkpoint.tail_start);
            }
        }

        let uncommitted = split_off_uncommitted(&bytes, last, checkpoint.tail_start);
        let is_end_hidden = hidden & pages(last.len..len) != 0;
        if is_end_hidden && may_be_outdated {
            // The last sequence number is unknown, so no new record could follow these.
            quarantine.add(disk, last.file(), len, checkpoint.cursor, Pages::MAX)?;
            quarantined_at_start = last.first..checkpoint.tail_start;
            segments.pop_back();
            segments.iter_mut().for_each(|earlier| earlier.is_sealed = true);
        } else {
            tail.extend(uncommitted);
            if is_end_hidden && last.first < checkpoint.tail_start {
                *last = Segment { len, is_sealed: true, ..*last };
            }
        }
    }

    // Delivered segments are removed without waiting for a commit.
    checkpoint.cursor = checkpoint.cursor.max(segments.front().map_or(checkpoint.tail_start, |oldest| oldest.first));

    tail.retain(|record| record.sequence >= checkpoint.tail_start);
    // The records of the slots take precedence over uncommitted ones that an earlier start could not read.
    tail.sort_by_key(|record| record.sequence);
    tail.dedup_by_key(|record| record.sequence);

    if unreadable != 0 {
        warn!("a checkpoint of the queue is unreadable; its messages follow when it can be read");
        let end = tail.last().map_or(checkpoint.tail_start, |record| record.sequence + 1);
        quarantine
            .add(disk, FileId::Checkpoint, CHECKPOINT_LEN, checkpoint.cursor, Pages::MAX)?
            .narrow(end, unreadable);
    }
    Ok(Recovered { checkpoint, segments, tail, quarantine, quarantined_at_start, has_checkpoint_file })
}

fn read_slots(disk: &dyn Disk) -> io::Result<Slots> {
    let (bytes, unreadable) = read_salvaging(disk, FileId::Checkpoint, 0..SCRATCH_PAGE)?;
    let mut checkpoints = Vec::new();
    let mut records = Vec::new();
    for slot in bytes.chunks(PAGE) {
        match Checkpoint::decode(slot)? {
            Some(checkpoint) => checkpoints.push(checkpoint),
            None if slot == [0; PAGE] => {}
            None => warn!("a checkpoint of the queue is incomplete or damaged; recovering the intact messages"),
        }
        records.extend(scan(slot, 0).map(|(record, _)| record));
    }

    let may_be_outdated = checkpoints.len() < 2;
    let newest = checkpoints.into_iter().max_by_key(|checkpoint| checkpoint.generation);
    Ok(Slots { newest, records, unreadable, may_be_outdated })
}

/// Shortens a segment to the part that the checkpoint covers, and returns the records after it.
///
/// They stem from an interrupted commit, or from an acknowledged one whose slot was damaged later.
fn split_off_uncommitted(bytes: &[u8], segment: &mut Segment, tail_start: u64) -> Vec<Record> {
    let mut uncommitted = Vec::new();

    segment.len = 0;
    for (record, end) in scan(bytes, 0) {
        if record.sequence < tail_start {
            segment.len = end.next_multiple_of(PAGE);
        } else {
            uncommitted.push(record);
        }
    }
    uncommitted
}

/// Reads part of a file, with zeros in place of unreadable pages. Also returns those pages.
pub(super) fn read_salvaging(disk: &dyn Disk, file: FileId, range: Range<usize>) -> io::Result<(Vec<u8>, Pages)> {
    let mut bytes = vec![0; range.len()];
    if disk.read(file, range.start, &mut bytes).is_ok() {
        return Ok((bytes, 0));
    }

    let mut unreadable = 0;
    for (page, offset) in bytes.chunks_mut(PAGE).zip(range.step_by(PAGE)) {
        match disk.read(file, offset, page) {
            Ok(()) => {}
            Err(ReadError::Open(error)) => return Err(error),
            Err(ReadError::Medium) => {
                unreadable |= pages(offset..offset + page.len());
                page.fill(0);
            }
        }
    }
    Ok((bytes, unreadable))
}
