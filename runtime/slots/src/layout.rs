//! The partitions of a card with slots of 64 MiB. They are listed in a master boot record, which every firmware can read.

use std::ops::Range;

use husk_update::Slot;

use crate::{SECTOR_SIZE, Sector, little_endian};

pub(crate) const MIB: u64 = 1 << 20;

/// Byte range of partition 1, which selects the slot. No update changes its programs.
pub const SELECTOR: Range<u64> = MIB..4 * MIB;
/// Size of a slot in bytes.
pub const SLOT_SIZE: u64 = 64 * MIB;
/// Byte offset of the data partition. It is the same on the cards of release 1, which therefore keep their data when
/// everything before it is replaced.
pub const DATA_START: u64 = SELECTOR.end + 2 * SLOT_SIZE;
/// Byte range of the data partition in a new image. It grows at the first boot.
pub const DATA: Range<u64> = DATA_START..1024 * MIB;
/// Number of the data partition.
pub const DATA_PARTITION: usize = 4;

/// Offset and size of the partition entries in the master boot record.
pub(crate) const ENTRIES: usize = 446;
pub(crate) const ENTRY_SIZE: usize = 16;
const SIGNATURE: [u8; 2] = [0x55, 0xaa];
/// Partition types.
pub(crate) const FAT16_LBA: u8 = 0x0e;
pub(crate) const LINUX: u8 = 0x83;

/// Returns the byte range of a slot.
pub const fn slot_range(slot: Slot) -> Range<u64> {
    match slot {
        Slot::A => SELECTOR.end..SELECTOR.end + SLOT_SIZE,
        Slot::B => SELECTOR.end + SLOT_SIZE..DATA_START,
    }
}

/// Returns the slot in the partition with this number.
pub fn slot_in_partition(number: u32) -> Option<Slot> {
    match number {
        2 => Some(Slot::A),
        3 => Some(Slot::B),
        _ => None,
    }
}

/// A master boot record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionTable(Sector);

impl PartitionTable {
    /// Returns the table of a card with slots of [`SLOT_SIZE`].
    pub fn with_slots() -> Self {
        let [a, b] = [Slot::A, Slot::B].map(slot_range);
        Self(master_record(&[(FAT16_LBA, SELECTOR), (FAT16_LBA, a), (FAT16_LBA, b), (LINUX, DATA)]))
    }

    /// Parses the first sector of a disk. Returns `None` if it has no boot signature.
    pub fn parse(sector: Sector) -> Option<Self> {
        sector.ends_with(&SIGNATURE).then_some(Self(sector))
    }

    /// Returns the first sector of the disk.
    pub fn as_sector(&self) -> &Sector {
        &self.0
    }

    /// Returns whether the disk has a selector partition and two slots.
    pub fn has_slots(&self) -> bool {
        self.entries().take(3).map(range).eq([SELECTOR, slot_range(Slot::A), slot_range(Slot::B)])
    }

    /// Extends the Linux partition that starts at byte `start` to the end of a disk of `disk_size` bytes, or to the
    /// 2 TiB that the table can address. Returns false if there is no room, or if another partition follows.
    pub fn grow(&mut self, start: u64, disk_size: u64) -> bool {
        let end = disk_size.min(u64::from(u32::MAX) * SECTOR_SIZE) / MIB * MIB;
        if self.entries().any(|entry| range(entry).start > start) {
            return false;
        }
        let mut entries = self.0[ENTRIES..].as_chunks_mut::<ENTRY_SIZE>().0.iter_mut();
        let entry = entries.find(|entry| entry[4] == LINUX && range(*entry).start == start && range(*entry).end < end);
        entry.map(|entry| set_range(entry, &(start..end))).is_some()
    }

    fn entries(&self) -> impl Iterator<Item = &[u8]> {
        self.0[ENTRIES..].as_chunks::<ENTRY_SIZE>().0.iter().map(|entry| entry.as_slice())
    }
}

/// Returns a boot record with these partitions, each with its type.
pub(crate) fn record(partitions: &[(u8, Range<u64>)]) -> Sector {
    const LBA_ONLY_CHS: [u8; 3] = [0xfe, 0xff, 0xff];

    let mut sector: Sector = [0; _];
    for (entry, (kind, range)) in sector[ENTRIES..].as_chunks_mut::<ENTRY_SIZE>().0.iter_mut().zip(partitions) {
        entry[1..4].copy_from_slice(&LBA_ONLY_CHS);
        entry[4] = *kind;
        entry[5..8].copy_from_slice(&LBA_ONLY_CHS);
        set_range(entry, range);
    }
    sector[510..].copy_from_slice(&SIGNATURE);
    sector
}

/// Like [`record`], with the first partition marked as bootable. U-Boot searches only that one for a script.
pub(crate) fn master_record(partitions: &[(u8, Range<u64>)]) -> Sector {
    let mut sector = record(partitions);
    sector[ENTRIES] = 0x80;
    sector
}

/// Returns the byte range of a partition entry.
pub(crate) fn range(entry: &[u8]) -> Range<u64> {
    let start = little_endian(&entry[8..12]) * SECTOR_SIZE;
    start..start + little_endian(&entry[12..16]) * SECTOR_SIZE
}

pub(crate) fn set_range(entry: &mut [u8], range: &Range<u64>) {
    entry[8..12].copy_from_slice(&(range.start / SECTOR_SIZE).to_le_bytes()[..4]);
    entry[12..16].copy_from_slice(&((range.end - range.start) / SECTOR_SIZE).to_le_bytes()[..4]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(table: &PartitionTable) -> Range<u64> {
        table.entries().nth(DATA_PARTITION - 1).map(range).expect("four entries")
    }

    #[test]
    fn data_stays_where_release_1_put_it() {
        assert_eq!(data(&PartitionTable::with_slots()), 132 << 20..1 << 30);
    }

    #[test]
    fn other_disks_have_no_slots() {
        assert_eq!(PartitionTable::parse([0; _]), None);
        let mut sector = *PartitionTable::with_slots().as_sector();
        assert!(PartitionTable::parse(sector).is_some_and(|table| table.has_slots()));
        sector[ENTRIES + ENTRY_SIZE + 12] ^= 1;
        assert!(PartitionTable::parse(sector).is_some_and(|table| !table.has_slots()));
    }

    #[test]
    fn last_partition_grows_once() {
        let mut table = PartitionTable::with_slots();
        assert!(table.grow(DATA_START, (8 << 30) + 512));
        assert_eq!(data(&table), DATA_START..8 << 30);
        assert!(table.has_slots() && !table.grow(DATA_START, (8 << 30) + 512));
    }

    #[test]
    fn partition_never_shrinks_or_overflows() {
        let mut table = PartitionTable::with_slots();
        assert!(!table.grow(DATA_START, 512 << 20));
        assert!(table.grow(DATA_START, 4 << 40));
        assert_eq!(data(&table).end, (2 << 40) - MIB);
    }

    #[test]
    fn partition_never_grows_over_another() {
        let mut table = PartitionTable::with_slots();
        set_range(&mut table.0[ENTRIES..][..ENTRY_SIZE], &(4 << 30..5 << 30));
        assert!(!table.grow(DATA_START, 8 << 30));
    }
}
