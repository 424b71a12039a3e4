//! The GUID partition table (UEFI 2.10, chapter 5) of a card that boots through UEFI.

use std::io;
use std::ops::Range;

use crate::{Disk, SECTOR_SIZE, Sector, crc32, invalid, little_endian};

pub(crate) const SIGNATURE: &[u8; 8] = b"EFI PART";
const HEADER_SIZE: usize = 92;
const ENTRY_SIZE: usize = 128;
const ENTRY_COUNT: usize = 128;
const ENTRY_SECTORS: u64 = (ENTRY_COUNT * ENTRY_SIZE) as u64 / SECTOR_SIZE;
const ENTRIES_SIZE: u64 = ENTRY_SECTORS * SECTOR_SIZE;
/// The other size that a disk's logical sectors may have.
pub(crate) const LARGE_SECTOR: u64 = 4096;
/// Maximum number of bytes that the second copy takes at the end of the disk.
pub(crate) const BACKUP_SIZE: u64 = ENTRIES_SIZE + LARGE_SECTOR;

/// A GUID in the byte order of the table.
pub(crate) type Guid = [u8; 16];

/// Converts a GUID from the number that its text shows.
pub(crate) const fn guid(number: u128) -> Guid {
    let [a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p] = number.to_be_bytes();
    [d, c, b, a, f, e, h, g, i, j, k, l, m, n, o, p]
}

/// The inverse of [`guid`], for the GUID at the start of `bytes`.
fn guid_number(bytes: &[u8]) -> u128 {
    u128::from_be_bytes(guid(bytes.first_chunk().copied().map_or(0, u128::from_be_bytes)))
}

/// The content of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Table {
    /// The GUID of the disk.
    pub(crate) id: u128,
    /// The entries, with their positions in sectors of [`SECTOR_SIZE`] on every disk.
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
        Self { id: disk, entries }
    }

    /// Reads the table for either sector size.
    pub(crate) fn read(disk: &impl Disk, disk_size: u64) -> Option<Self> {
        [SECTOR_SIZE, LARGE_SECTOR].into_iter().find_map(|size| Self::read_exact(disk, disk_size, size))
    }

    /// Reads the first copy for this sector size that is intact.
    pub(crate) fn read_exact(disk: &impl Disk, disk_size: u64, sector_size: u64) -> Option<Self> {
        let last = (disk_size / sector_size).saturating_sub(1);
        [1, last].into_iter().find_map(|sector| Self::read_copy(disk, sector, sector_size))
    }

    fn read_copy(disk: &impl Disk, sector: u64, sector_size: u64) -> Option<Self> {
        let mut header = disk.read_sector(sector * sector_size).ok()?;
        let checksum = little_endian(&header[16..20]);
        header[16..20].fill(0);
        let shape = [&header[80..84], &header[84..88]].map(little_endian);
        if !header.starts_with(SIGNATURE)
            || checksum != u64::from(crc32(&header[..HEADER_SIZE]))
            || shape != [ENTRY_COUNT as u64, ENTRY_SIZE as u64]
        {
            return None;
        }

        let first = little_endian(&header[72..80]).checked_mul(sector_size / SECTOR_SIZE)?;
        let read = |index| disk.read_sector(first.checked_add(index)?.checked_mul(SECTOR_SIZE)?).ok();
        let entries = (0..ENTRY_SECTORS).map(read).collect::<Option<Vec<Sector>>>()?.concat();
        let is_intact = little_endian(&header[88..92]) == u64::from(crc32(&entries));
        is_intact.then(|| Self { id: guid_number(&header[56..]), entries: rescale(entries, sector_size, SECTOR_SIZE) })
    }

    /// Rewrites the first copy if it is damaged, so that a power cut while the second one changes leaves a table.
    pub(crate) fn repair_first_copy(&self, disk: &impl Disk, disk_size: u64, sector_size: u64) -> io::Result<()> {
        if Self::read_copy(disk, 1, sector_size).is_some() {
            return Ok(());
        }
        crate::update_all(disk, &self.copies(disk_size, sector_size, 2 * sector_size)?[1])
    }

    /// Returns the GUIDs of the partitions.
    pub(crate) fn partition_ids(&self) -> Vec<u128> {
        self.entries.chunks(ENTRY_SIZE).filter(|entry| is_used(entry)).map(|entry| guid_number(&entry[16..])).collect()
    }

    /// Replaces the GUID of the disk. Those of the partitions follow it.
    pub(crate) fn set_id(&mut self, disk: u128) {
        self.id = disk;
        for (entry, id) in self.entries.chunks_mut(ENTRY_SIZE).filter(|entry| is_used(entry)).zip(disk + 1..) {
            entry[16..32].copy_from_slice(&guid(id));
        }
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
    pub(crate) fn sectors(&self, disk_size: u64, sector_size: u64) -> io::Result<Vec<(u64, Sector)>> {
        let [mut sectors, primary] = self.copies(disk_size, sector_size, 2 * sector_size)?;
        sectors.extend(primary);
        Ok(sectors)
    }

    /// Returns the copy at the end, and the first one with its entries at byte `offset`.
    pub(crate) fn copies(&self, disk_size: u64, sector_size: u64, offset: u64) -> io::Result<[Vec<(u64, Sector)>; 2]> {
        let limit = disk_size.saturating_sub(ENTRIES_SIZE + sector_size);
        if self.entries.chunks(ENTRY_SIZE).any(|entry| range(entry).end > limit) {
            return Err(invalid("the disk is smaller than its partitions"));
        }

        let entries = rescale(self.entries.clone(), SECTOR_SIZE, sector_size);
        let last = disk_size / sector_size - 1;
        let first_usable = (offset + ENTRIES_SIZE) / sector_size;
        let backup_entries = limit / sector_size;

        Ok([(last, 1, backup_entries), (1, last, offset / sector_size)].map(|(own, other, first_entry)| {
            let positions = [own, other, first_usable, backup_entries - 1].map(u64::to_le_bytes).concat();
            let counts = [ENTRY_COUNT as u32, ENTRY_SIZE as u32, crc32(&entries)].map(u32::to_le_bytes).concat();
            // Revision 1.0, the size, the checksum and a reserved field.
            let start = [0x1_0000, HEADER_SIZE as u32, 0, 0].map(u32::to_le_bytes).concat();
            let mut header =
                [SIGNATURE, &start[..], &positions, &guid(self.id), &first_entry.to_le_bytes(), &counts].concat();
            let checksum = crc32(&header);
            header[16..20].copy_from_slice(&checksum.to_le_bytes());
            header.resize(sector_size as usize, 0);

            let mut sectors = Vec::new();
            for (position, bytes) in [(first_entry, &entries), (own, &header)] {
                for (sector, index) in bytes.as_chunks().0.iter().zip(0..) {
                    sectors.push((position * sector_size + index * SECTOR_SIZE, *sector));
                }
            }
            sectors
        }))
    }
}

fn is_used(entry: &[u8]) -> bool {
    entry[..16] != [0; 16]
}

/// Converts the positions in entries from one sector size to another.
fn rescale(mut entries: Vec<u8>, from: u64, to: u64) -> Vec<u8> {
    for entry in entries.chunks_mut(ENTRY_SIZE).filter(|entry| is_used(entry)) {
        // An entry holds the sectors of the first and of the last byte.
        for (field, within) in [(32..40, 0), (40..48, from - 1)] {
            let byte = little_endian(&entry[field.clone()]).saturating_mul(from).saturating_add(within);
            entry[field].copy_from_slice(&(byte / to).to_le_bytes());
        }
    }
    entries
}

fn range(entry: &[u8]) -> Range<u64> {
    let [first, last] = [&entry[32..40], &entry[40..48]].map(little_endian);
    first.saturating_mul(SECTOR_SIZE)..last.saturating_add(1).saturating_mul(SECTOR_SIZE)
}

fn set_range(entry: &mut [u8], range: &Range<u64>) {
    entry[32..40].copy_from_slice(&(range.start / SECTOR_SIZE).to_le_bytes());
    entry[40..48].copy_from_slice(&(range.end / SECTOR_SIZE - 1).to_le_bytes());
}
