//! Reads a queue's files after a crash, a power cut or damage.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use husk_guest::warn;

use super::Segment;
use super::disk::{Disk, FileId, PAGE, ReadError};
use super::format::{Checkpoint, Record, SCRATCH_PAGE, scan};

/// The contents of a queue's directory.
pub(super) struct Recovered {
    pub(super) checkpoint: Checkpoint,
    pub(super) segments: VecDeque<Segment>,
    /// The intact records from `checkpoint.tail_start` on, in order.
    pub(super) tail: Vec<Record>,
}

/// Reads the checkpoint file and the last segment. An existing queue needs no free space for this.
pub(super) fn recover(disk: &dyn Disk) -> io::Result<Recovered> {
    let mut files = disk.list()?;
    files.sort_unstable();

    let mut segments = VecDeque::new();
    let mut checkpoint_len = 0;
    for (file, len) in files {
        match file {
            FileId::Checkpoint => checkpoint_len = len,
            FileId::Segment(first) => segments.push_back(Segment { first, len }),
        }
    }
    let (newest, mut tail) = read_slots(disk)?;

    // These writes also sync what a killed predecessor has left in the page cache, before anything relies on it.
    disk.write(FileId::Checkpoint, checkpoint_len, &vec![0; (SCRATCH_PAGE + PAGE).saturating_sub(checkpoint_len)])?;
    if let Some(last) = segments.back() {
        disk.write(last.file(), 0, &[])?;
    }
    disk.sync_directory()?;

    let mut checkpoint = newest.unwrap_or_else(|| Checkpoint {
        tail_start: tail.iter().map(|record| record.sequence).min().unwrap_or(0),
        ..Checkpoint::default()
    });
    if let Some(last) = segments.back_mut() {
        checkpoint.tail_start = checkpoint.tail_start.max(last.first);
        tail.extend(split_off_uncommitted(disk, last, checkpoint.tail_start)?);
    }

    // Delivered segments are removed without waiting for a commit.
    checkpoint.cursor = checkpoint.cursor.max(segments.front().map_or(checkpoint.tail_start, |oldest| oldest.first));

    tail.retain(|record| record.sequence >= checkpoint.tail_start);
    tail.sort_unstable_by_key(|record| record.sequence);
    tail.dedup_by_key(|record| record.sequence);
    Ok(Recovered { checkpoint, segments, tail })
}

/// Returns the newest intact checkpoint, and the intact records of both slots.
fn read_slots(disk: &dyn Disk) -> io::Result<(Option<Checkpoint>, Vec<Record>)> {
    let mut checkpoints = Vec::new();
    let mut records = Vec::new();
    for slot in read_salvaging(disk, FileId::Checkpoint, 0..SCRATCH_PAGE)?.chunks(PAGE) {
        match Checkpoint::decode(slot)? {
            Some(checkpoint) => checkpoints.push(checkpoint),
            None if slot == [0; PAGE] => {}
            None => warn!("a checkpoint of the queue is incomplete or damaged; recovering the intact messages"),
        }
        records.extend(scan(slot, 0).map(|(record, _)| record));
    }
    Ok((checkpoints.into_iter().max_by_key(|checkpoint| checkpoint.generation), records))
}

/// Shortens a segment to the part that the checkpoint covers, and returns the records after it.
///
/// They stem from an interrupted commit, or from an acknowledged one whose slot was damaged later.
fn split_off_uncommitted(disk: &dyn Disk, segment: &mut Segment, tail_start: u64) -> io::Result<Vec<Record>> {
    let bytes = read_salvaging(disk, segment.file(), 0..segment.len)?;
    let mut uncommitted = Vec::new();

    segment.len = 0;
    for (record, end) in scan(&bytes, 0) {
        if record.sequence < tail_start {
            segment.len = end.next_multiple_of(PAGE);
        } else {
            uncommitted.push(record);
        }
    }
    Ok(uncommitted)
}

/// Reads part of a file, with zeros in place of unreadable pages.
pub(super) fn read_salvaging(disk: &dyn Disk, file: FileId, range: Range<usize>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; range.len()];
    if disk.read(file, range.start, &mut bytes).is_ok() {
        return Ok(bytes);
    }

    for (page, offset) in bytes.chunks_mut(PAGE).zip(range.step_by(PAGE)) {
        match disk.read(file, offset, page) {
            Ok(()) => {}
            Err(ReadError::Open(error)) => return Err(error),
            Err(ReadError::Medium) => {
                // Give up a page only if the device works otherwise, or its outage would empty the queue.
                disk.write(FileId::Checkpoint, SCRATCH_PAGE, &[0; PAGE])?;
                page.fill(0);
            }
        }
    }
    Ok(bytes)
}
