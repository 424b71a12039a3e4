//! The GUID partition table (UEFI 2.10, chapter 5) of a card that boots through UEFI.

use std::io;
use std::ops::Range;

use crate::{Disk, SECTOR_SIZE, Sector, crc32, little_endian};

const SIGNATURE: &[u8; 8] = b"EFI PART";
const HEADER_SIZE: usize = 92;
const ENTRY_SIZE: usize = 128;
const ENTRY_COUNT: usize = 128;
const ENTRY_SECTORS: u64 = (ENTRY_COUNT * ENTRY_SIZE) as u64 / SECTOR_SIZE;
/// Number of bytes that the second copy takes at the end of the disk.
pub(crate) const BACKUP_SIZE: u64 = (ENTRY_SECTORS + 1) * SECTOR_SIZE;

/// A GUID in the byte order of the table.
pub(crate) type Guid = [u8; 16];

/// Converts a GUID from the number that its text shows.
pub(crate) const fn guid(number: u128) -> Guid {
    let [a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p] = number.to_be_bytes();
    [d, c, b, a, f, e, h, g, i, j, k, l, m, n, o, p]
}

/// The content of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Table {
    disk: Guid,
    entries: Vec<u8>,
}

impl Table {
    /// Returns a table with these partitions, each with its type and name. Their GUIDs follow that of the disk.
    pub(crate) fn new(disk: u128, partitions: &[(Guid, &str, Range<u64>)]) -> Self {
        let mut entries = vec![0; ENTRY_COUNT * ENTRY_SIZE];
        for ((entry, (kind, name, range)), id) in entries.chunks_mut(ENTRY_SIZE).zip(partitions).zip(disk + 1..) {
            entry[..16].copy_from_slice(kind);
            entry[16..32].copy_from_slice(&guid(id));
            set_range(entry, range);
            entry[56..].iter_mut().step_by(2).zip(name.bytes()).for_each(|(to, byte)| *to = byte);
        }
        Self { disk: guid(disk), entries }
    }

    /// Reads the first copy that is intact.
    pub(crate) fn read(disk: &impl Disk, disk_size: u64) -> Option<Self> {
        Self::read_copy(disk, 1).or_else(|| Self::read_copy(disk, (disk_size / SECTOR_SIZE).checked_sub(1)?))
    }

    fn read_copy(disk: &impl Disk, sector: u64) -> Option<Self> {
        let mut header = disk.read_sector(sector * SECTOR_SIZE).ok()?;
        let checksum = little_endian(&header[16..20]);
        header[16..20].fill(0);
        let shape = [&header[80..84], &header[84..88]].map(little_endian);
        if !header.starts_with(SIGNATURE)
            || checksum != u64::from(crc32(&header[..HEADER_SIZE]))
            || shape != [ENTRY_COUNT as u64, ENTRY_SIZE as u64]
        {
            return None;
        }

        let first = little_endian(&header[72..80]);
        let read = |index| disk.read_sector(first.checked_add(index)?.checked_mul(SECTOR_SIZE)?).ok();
        let entries = (0..ENTRY_SECTORS).map(read).collect::<Option<Vec<Sector>>>()?.concat();
        let is_intact = little_endian(&header[88..92]) == u64::from(crc32(&entries));
        is_intact.then_some(Self { disk: *header[56..].first_chunk()?, entries })
    }

    /// Returns the number and the byte range of the partition with this name.
    pub(crate) fn find(&self, name: &str) -> Option<(u32, Range<u64>)> {
        let has_name = |entry: &[u8]| entry[56..].iter().step_by(2).take_while(|byte| **byte != 0).eq(name.as_bytes());
        let (entry, number) = self.entries.chunks(ENTRY_SIZE).zip(1..).find(|(entry, _)| has_name(entry))?;
        Some((number, range(entry)))
    }

    /// Extends the partition that starts at byte `start` to `end`. Returns false if another one follows it.
    pub(crate) fn extend(&mut self, start: u64, end: u64) -> bool {
        if self.entries.chunks(ENTRY_SIZE).any(|entry| range(entry).start > start) {
            return false;
        }
        let entry = self.entries.chunks_mut(ENTRY_SIZE).find(|entry| range(entry).start == start);
        entry.map(|entry| set_range(entry, &(start..end.max(range(entry).end)))).is_some()
    }

    /// Returns the sectors of both copies with their offsets. The copy at the end comes first, because firmware reads
    /// it while the other one is being written.
    pub(crate) fn sectors(&self, disk_size: u64) -> io::Result<Vec<(u64, Sector)>> {
        let last = disk_size / SECTOR_SIZE - 1;
        let mut sectors = Vec::new();
        for (own, other, first_entry) in [(last, 1, last - ENTRY_SECTORS), (1, last, 2)] {
            for (sector, index) in self.entries.chunks(SECTOR_SIZE as usize).zip(first_entry..) {
                sectors.push((index * SECTOR_SIZE, sector.try_into().map_err(io::Error::other)?));
            }

            let positions = [own, other, 2 + ENTRY_SECTORS, last - ENTRY_SECTORS - 1].map(u64::to_le_bytes).concat();
            let counts = [ENTRY_COUNT as u32, ENTRY_SIZE as u32, crc32(&self.entries)].map(u32::to_le_bytes).concat();
            // Revision 1.0, the size, the checksum and a reserved field.
            let start = [0x1_0000, HEADER_SIZE as u32, 0, 0].map(u32::to_le_bytes).concat();
            let fields = [SIGNATURE, &start[..], &positions, &self.disk, &first_entry.to_le_bytes(), &counts].concat();

            let mut header: Sector = [0; _];
            header[..HEADER_SIZE].copy_from_slice(&fields);
            header[16..20].copy_from_slice(&crc32(&fields).to_le_bytes());
            sectors.push((own * SECTOR_SIZE, header));
        }
        Ok(sectors)
    }
}

fn range(entry: &[u8]) -> Range<u64> {
    let [first, last] = [&entry[32..40], &entry[40..48]].map(little_endian);
    first.saturating_mul(SECTOR_SIZE)..last.saturating_add(1).saturating_mul(SECTOR_SIZE)
}

fn set_range(entry: &mut [u8], range: &Range<u64>) {
    entry[32..40].copy_from_slice(&(range.start / SECTOR_SIZE).to_le_bytes());
    entry[40..48].copy_from_slice(&(range.end / SECTOR_SIZE - 1).to_le_bytes());
}
