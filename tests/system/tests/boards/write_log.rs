//! A record of a board's disk writes, from which the disk can be rebuilt as a power cut at any write would leave it.
//!
//! QEMU's `blklogwrites` driver writes the record in the format of Linux's `dm-log-writes`. Killing the emulator would
//! keep every completed write. A real card also loses writes that have not been flushed, and tears the current one.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use husk_slots::layout::{DATA_START, SELECTOR};
use husk_slots::{Disk as _, SECTOR_SIZE};

use crate::boards::power_loss::random_below;

/// Emulator arguments that leave writes and flushes as the only requests in the log.
pub(crate) const PLAIN_WRITES: &str =
    "-global virtio-blk-device.write-zeroes=off -global virtio-blk-device.discard=off";
/// `LOG_FLUSH_FLAG` of an entry.
const FLUSH: u64 = 1;
/// The first bytes of a commit block in the journal of ext4: `JBD2_MAGIC_NUMBER` and `JBD2_COMMIT_BLOCK`.
const COMMIT_HEADER: [u8; 8] = [0xc0, 0x3b, 0x39, 0x98, 0, 0, 0, 2];
/// Offset in the data partition of the second of the two sectors of its superblock. That sector holds the checksum.
const SUPERBLOCK_MIDDLE: u64 = 1024 + SECTOR_SIZE;
/// Stands for whatever a torn write leaves on the disk.
const GARBAGE: u8 = 0x5a;

/// Returns the options of `-drive` for a disk whose writes are logged. The host syncs neither file.
pub(crate) fn drive_options(image: &Path, log: &Path) -> String {
    let child = |name: &str, path: &Path| {
        format!("file.{name}.driver=file,file.{name}.filename={},file.{name}.cache.no-flush=on", path.display())
    };
    format!("file.driver=blklogwrites,{},{}", child("file", image), child("log", log))
}

/// The requests that a disk has completed, in order. A request is identified by its index.
pub(crate) struct WriteLog {
    file: File,
    entries: Vec<Entry>,
    /// The bytes of the disk that hold the boot state.
    boot_state: Range<u64>,
    data_start: u64,
}

struct Entry {
    /// Offset of the written bytes in the log.
    position: u64,
    /// Byte range on the disk. It is empty for a flush.
    range: Range<u64>,
}

impl WriteLog {
    /// Reads the log of an emulator that has stopped.
    pub(crate) fn read(path: &Path) -> Self {
        let file = File::open(path).expect("a log");
        let words = |offset: u64| -> [u64; 3] {
            let sector = file.read_sector(offset).expect("a sector");
            [0, 8, 16].map(|start| u64::from_le_bytes(sector[start..start + 8].try_into().expect("8 bytes")))
        };
        let ([_magic, _version, count], mut next) = (words(0), SECTOR_SIZE);
        let entry = |_| {
            let ([sector, sectors, flags], position) = (words(next), next + SECTOR_SIZE);
            assert_eq!(flags, if sectors == 0 { FLUSH } else { 0 }, "neither a write nor a flush");
            next = position + sectors * SECTOR_SIZE;
            Entry { position, range: sector * SECTOR_SIZE..(sector + sectors) * SECTOR_SIZE }
        };
        let entries = (0..count).map(entry).collect();
        Self { file, entries, boot_state: 0..SELECTOR.start, data_start: DATA_START }
    }

    /// Adapts the log to a card with another layout.
    pub(crate) fn with_layout(self, boot_state: Range<u64>, data_start: u64) -> Self {
        Self { boot_state, data_start, ..self }
    }

    /// Returns the number of requests that had been completed when the log had this size.
    pub(crate) fn requests_at(&self, size: u64) -> usize {
        self.entries.partition_point(|entry| entry.position <= size)
    }

    /// Returns the writes that start in a byte range of the disk.
    pub(crate) fn writes_to(&self, range: Range<u64>) -> Vec<usize> {
        let is_wanted = |entry: &Entry| !entry.range.is_empty() && range.contains(&entry.range.start);
        self.entries.iter().enumerate().filter(|(_, entry)| is_wanted(entry)).map(|(index, _)| index).collect()
    }

    /// Returns the flush that makes a write durable.
    pub(crate) fn flush_after(&self, write: usize) -> usize {
        write + self.entries[write..].iter().position(|entry| entry.range.is_empty()).expect("a flush")
    }

    /// Returns whether a request writes the commit block of a transaction in the journal of ext4.
    pub(crate) fn is_journal_commit(&self, request: usize) -> bool {
        let Entry { position, range } = &self.entries[request];
        !range.is_empty() && self.file.read_sector(*position).expect("a sector").starts_with(&COMMIT_HEADER)
    }

    /// Returns whether a request writes the superblock of the data partition.
    pub(crate) fn is_superblock_write(&self, request: usize) -> bool {
        self.entries[request].range.contains(&(self.data_start + SUPERBLOCK_MIDDLE))
    }

    fn bytes(&self, Entry { position, range }: &Entry) -> Vec<u8> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        self.file.read_exact_at(&mut bytes, *position).expect("the bytes of a write");
        bytes
    }

    /// Changes a copy of the original disk to a state that a power cut during the request `cut` may leave.
    pub(crate) fn replay(&self, disk: &File, cut: usize) {
        let flushed = self.entries[..cut].iter().rposition(|entry| entry.range.is_empty()).unwrap_or_default();
        for (index, entry @ Entry { range, .. }) in self.entries[..=cut].iter().enumerate() {
            let mut bytes = self.bytes(entry);
            if index == cut && self.boot_state.contains(&range.start) {
                // The boot state must survive even a sector that holds neither its old nor its new content.
                bytes.fill(GARBAGE);
            } else if index == cut && self.is_journal_commit(cut) {
                // The worst case: a valid header before the remains of an older block, so that the checksum is wrong.
                bytes[SECTOR_SIZE as usize..].fill(GARBAGE);
            } else if index == cut && self.is_superblock_write(cut) {
                // The worst case: new fields with the old checksum.
                bytes.truncate((self.data_start + SUPERBLOCK_MIDDLE - range.start) as usize);
            } else if index == cut {
                bytes.truncate((random_below(bytes.len() as u64 / SECTOR_SIZE + 1) * SECTOR_SIZE) as usize);
            } else if index > flushed && random_below(2) == 0 {
                continue;
            }
            disk.write_all_at(&bytes, range.start).expect("written");
        }
    }
}
