//! Finds the partitions of a card in its table, and creates the table of a new card.

use std::io;
use std::ops::Range;

use husk_update::Slot;

use crate::gpt::{self, Guid, Table, guid};
use crate::layout::{self, ENTRIES, ENTRY_SIZE, FAT16_LBA, LINUX, MIB, PartitionTable, SELECTOR};
use crate::{Disk, SECTOR_SIZE, Sector, update, update_all};

/// Size of a new card's image in bytes.
pub const CARD_SIZE: u64 = 1024 * MIB;
/// Size of a slot on a new card in bytes.
pub const LARGE_SLOT_SIZE: u64 = 256 * MIB;
/// Byte range of the data partition in a new image. It grows at the first boot.
pub const NEW_DATA: Range<u64> = 640 * MIB..CARD_SIZE - MIB;
/// The bytes of a UEFI card between its partition table and its first partition, which are left to a vendor's loader.
pub const VENDOR_AREA: Range<u64> = 34 * SECTOR_SIZE..32 * MIB;

/// Partition types of a master boot record.
const EXTENDED_LBA: u8 = 0x0f;
pub(crate) const PROTECTIVE: u8 = 0xee;

/// Partition types of a GPT. A laptop mounts only `BASIC_DATA`, and so leaves the slots unchanged.
pub(crate) const EFI_SYSTEM: Guid = guid(0xc12a7328_f81f_11d2_ba4b_00a0c93ec93b);
const BASIC_DATA: Guid = guid(0xebd0a0a2_b9e5_4433_87c0_68b6b72699c7);
const LINUX_DATA: Guid = guid(0x0fc63daf_8483_4772_8e79_3d69d8477de4);
const LINUX_RESERVED: Guid = guid(0x8da63339_0007_60c0_c436_083ac8230908);
/// The GUID of a table that has not been given its own, as on all cards of release 3.
pub(crate) const SHARED_ID: u128 = 0x6875736b_0000_4000_8000_636172640000;

/// The partitions of a new UEFI card, in the order of their numbers. The names identify them.
pub(crate) const GPT: [(Guid, &str, Range<u64>); 7] = [
    (EFI_SYSTEM, "husk-loader", VENDOR_AREA.end..40 * MIB),
    (LINUX_RESERVED, "husk-slot-a", 48 * MIB..304 * MIB),
    (LINUX_RESERVED, "husk-slot-b", 304 * MIB..560 * MIB),
    (LINUX_DATA, "husk-data", NEW_DATA),
    (BASIC_DATA, "husk-settings", 560 * MIB..NEW_DATA.start),
    (LINUX_RESERVED, "husk-state-a", 40 * MIB..43 * MIB),
    (LINUX_RESERVED, "husk-state-b", 44 * MIB..47 * MIB),
];

/// The kind of partition table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// A master boot record, for U-Boot's scripts and the firmware of a Raspberry Pi.
    Mbr,
    /// A GUID partition table, for UEFI.
    Gpt,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The number that Linux gives it.
    pub number: u32,
    /// Its byte range on the disk.
    pub range: Range<u64>,
}

impl Partition {
    /// Returns the size in bytes.
    pub fn size(&self) -> u64 {
        self.range.end.saturating_sub(self.range.start)
    }
}

/// The partitions of a card.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partitions {
    /// The partition with the boot loader's files, which no update changes.
    pub loader: Partition,
    slots: [Partition; 2],
    /// The partition with the persistent data.
    pub data: Partition,
    /// The partition for settings from a laptop. Cards with slots of 64 MiB have none.
    pub settings: Option<Partition>,
    /// The boot state of slots A and B, on a UEFI card.
    pub states: Option<[Partition; 2]>,
}

impl Partitions {
    /// Reads the table of a disk of `disk_size` bytes. Returns `None` if the disk is not a card with slots.
    pub fn read(disk: &impl Disk, disk_size: u64) -> Option<Self> {
        let first = disk.read_sector(0).ok()?;
        PartitionTable::parse(first)?;
        if entry(&first, 0).0 == PROTECTIVE {
            Self::from_gpt(&Table::read(disk, disk_size)?)
        } else {
            Self::from_mbr(disk, &first)
        }
    }

    fn from_gpt(table: &Table) -> Option<Self> {
        let [loader, a, b, data, settings, state_a, state_b] =
            GPT.map(|(_, name, _)| table.find(name).map(|(number, range)| Partition { number, range }));
        Some(Self { loader: loader?, slots: [a?, b?], data: data?, settings, states: Some([state_a?, state_b?]) })
    }

    fn from_mbr(disk: &impl Disk, first: &Sector) -> Option<Self> {
        let [loader, a, b, last] = [0, 1, 2, 3].map(|index| entry(first, index));
        let is_in_order = loader.1 == SELECTOR && a.1.start == SELECTOR.end && b.1.start == a.1.end;
        if !is_in_order || a.1.is_empty() || a.1.end - a.1.start != b.1.end - b.1.start {
            return None;
        }

        let partition = |number, range| Partition { number, range };
        let (loader, slots) = (partition(1, loader.1), [partition(2, a.1), partition(3, b.1)]);
        if last.0 != EXTENDED_LBA {
            return Some(Self { loader, slots, data: partition(4, last.1), settings: None, states: None });
        }

        // The slots must stay usable even if the records of the logical partitions are damaged.
        let [settings, data] =
            logical(disk, last.1.start).map_or([0..0, 0..0], |records| records.map(|(_, range)| range));
        Some(Self { loader, slots, data: partition(6, data), settings: Some(partition(5, settings)), states: None })
    }

    /// Returns the partition of a slot.
    pub fn slot(&self, slot: Slot) -> &Partition {
        &self.slots[usize::from(slot == Slot::B)]
    }

    /// Returns the partitions of a new UEFI card of `disk_size` bytes, or `None` if that is too small.
    pub fn for_gpt(disk_size: u64) -> Option<Self> {
        let mut new = Self::from_gpt(&Table::new(SHARED_ID, &GPT)).filter(|_| disk_size >= CARD_SIZE)?;
        new.data.range.end = gpt_data_end(disk_size);
        Some(new)
    }

    /// Writes the table of a new card of [`CARD_SIZE`] bytes.
    pub fn create(disk: &impl Disk, scheme: Scheme) -> io::Result<Self> {
        let sectors = match scheme {
            Scheme::Gpt => {
                let mut sectors = Table::new(SHARED_ID, &GPT).sectors(CARD_SIZE, SECTOR_SIZE)?;
                sectors.push((0, protective_record()));
                sectors
            }
            Scheme::Mbr => new_mbr().to_vec(),
        };

        update_all(disk, &sectors)?;
        Self::read(disk, CARD_SIZE).ok_or_else(|| crate::invalid("the disk does not hold the table that was written"))
    }
}

/// Returns the master boot record that announces a GPT. It suits every sector size.
pub(crate) fn protective_record() -> Sector {
    let mut record = layout::record(&[(PROTECTIVE, SECTOR_SIZE..SECTOR_SIZE + u64::from(u32::MAX) * SECTOR_SIZE)]);
    // UEFI 2.10, section 5.2.3, prescribes both CHS addresses.
    record[ENTRIES..][1..8].copy_from_slice(&[0, 2, 0, PROTECTIVE, 0xff, 0xff, 0xff]);
    record
}

/// Returns the end of a data partition that fills a disk with a GPT.
pub(crate) fn gpt_data_end(disk_size: u64) -> u64 {
    disk_size.saturating_sub(gpt::BACKUP_SIZE) / MIB * MIB
}

/// Returns the master boot record of a new card, and the records of its two logical partitions.
fn new_mbr() -> [(u64, Sector); 3] {
    let slot_b = SELECTOR.end + LARGE_SLOT_SIZE;
    let extended = slot_b + LARGE_SLOT_SIZE;
    let second = NEW_DATA.start - MIB;

    let slots = [SELECTOR.end..slot_b, slot_b..extended].map(|range| (FAT16_LBA, range));
    let primary = [&[(FAT16_LBA, SELECTOR)], &slots[..], &[(EXTENDED_LBA, extended..NEW_DATA.end)]].concat();
    // A logical partition counts from its record, and the link to the next record from the extended partition.
    let settings = [(FAT16_LBA, MIB..second - extended), (EXTENDED_LBA, second - extended..NEW_DATA.end - extended)];
    let data = [(LINUX, MIB..NEW_DATA.end - second)];
    [(0, layout::master_record(&primary)), (extended, layout::record(&settings)), (second, layout::record(&data))]
}

/// Returns the type and the byte range of an entry in a boot record.
pub(crate) fn entry(record: &Sector, index: usize) -> (u8, Range<u64>) {
    let entry = &record[ENTRIES + index * ENTRY_SIZE..][..ENTRY_SIZE];
    (entry[4], layout::range(entry))
}

/// Returns the first two logical partitions, each as the offset of its record and its own byte range.
fn logical(disk: &impl Disk, extended: u64) -> Option<[(u64, Range<u64>); 2]> {
    let read = |offset: u64| {
        let record = *PartitionTable::parse(disk.read_sector(offset).ok()?)?.as_sector();
        let range = entry(&record, 0).1;
        Some(((offset, offset + range.start..offset + range.end), entry(&record, 1).1.start))
    };
    let (first, link) = read(extended).filter(|(_, link)| *link > 0)?;
    Some([first, read(extended + link)?.0])
}

/// Extends the partition that starts at byte `start` to the end of the disk, if it is the last one. Returns whether
/// the table has changed. After a power cut the old or the new size applies, and the next call continues.
pub fn grow(disk: &impl Disk, start: u64, disk_size: u64, sector_size: u64) -> io::Result<bool> {
    let first = disk.read_sector(0)?;
    let Some(mut table) = PartitionTable::parse(first) else { return Ok(false) };

    let sectors = if entry(&first, 0).0 == PROTECTIVE {
        let end = gpt_data_end(disk_size);
        // The table of another system may use the first sectors differently.
        let Some(mut table) = Table::read_exact(disk, disk_size, sector_size) else { return Ok(false) };
        let is_own = Partitions::from_gpt(&table).is_some_and(|own| own.data.range.end <= end);
        let found = table.clone();
        if !is_own || !table.extend(start, end) {
            return Ok(false);
        }

        found.repair_first_copy(disk, disk_size, sector_size)?;
        table.sectors(disk_size, sector_size)?
    } else if sector_size != SECTOR_SIZE {
        Vec::new()
    } else if table.grow(start, disk_size) {
        vec![(0, *table.as_sector())]
    } else {
        grown_logical(disk, start, disk_size)?
    };

    let mut has_changed = false;
    for (offset, sector) in sectors {
        has_changed |= disk.read_sector(offset).ok() != Some(sector);
        update(disk, offset, &sector)?;
    }
    Ok(has_changed)
}

/// Returns the boot records with the second logical partition extended, from the outermost to the innermost.
fn grown_logical(disk: &impl Disk, start: u64, disk_size: u64) -> io::Result<Vec<(u64, Sector)>> {
    let end = disk_size.min(u64::from(u32::MAX) * SECTOR_SIZE) / MIB * MIB;
    let (kind, extended) = entry(&disk.read_sector(0)?, 3);
    let Some([_, (second, data)]) = logical(disk, extended.start).filter(|_| kind == EXTENDED_LBA) else {
        return Ok(Vec::new());
    };
    if data.start != start || data.end >= end || entry(&disk.read_sector(second)?, 1).0 != 0 {
        return Ok(Vec::new());
    }

    let extend = |(offset, index): (u64, usize)| {
        let mut record = disk.read_sector(offset)?;
        let range = entry(&record, index).1.start..end - offset;
        layout::set_range(&mut record[ENTRIES + index * ENTRY_SIZE..], &range);
        Ok((offset, record))
    };
    [(0, 3), (extended.start, 1), (second, 0)].into_iter().map(extend).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faulty_disk::FaultyDisk;

    const DISK_SIZE: u64 = (8 << 30) + SECTOR_SIZE;

    #[test]
    fn released_card_is_recognised() {
        let disk = FaultyDisk::default();
        assert_eq!(Partitions::read(&disk, CARD_SIZE), None);

        disk.write_sector(0, PartitionTable::with_slots().as_sector()).expect("written");
        let found = Partitions::read(&disk, CARD_SIZE).expect("a card");
        assert_eq!((found.slot(Slot::B).range.clone(), found.settings.is_none()), (layout::slot_range(Slot::B), true));
        assert_eq!(found.data, Partition { number: 4, range: layout::DATA });
    }

    #[test]
    fn new_cards_grow_once() {
        for scheme in [Scheme::Mbr, Scheme::Gpt] {
            let disk = FaultyDisk::default();
            let new = Partitions::create(&disk, scheme).expect("a table");
            assert_eq!((new.slot(Slot::B).size(), &new.data.range), (LARGE_SLOT_SIZE, &NEW_DATA));
            assert!(!grow(&disk, new.loader.range.start, DISK_SIZE, SECTOR_SIZE).expect("no error"));

            assert!(grow(&disk, NEW_DATA.start, DISK_SIZE, SECTOR_SIZE).expect("grown"));
            assert!(!grow(&disk, NEW_DATA.start, DISK_SIZE, SECTOR_SIZE).expect("no error"));
            let grown = Partitions::read(&disk, DISK_SIZE).expect("a card");
            assert!(grown.data.range.end >= (8 << 30) - MIB && grown.settings == new.settings, "{scheme:?}");
        }
    }

    #[test]
    fn gpt_survives_two_power_cuts_while_it_grows() {
        for (first_cut, second_cut) in (0..36).map(|n| (n % 6, n / 6)) {
            let disk = FaultyDisk::default();
            let new = Partitions::create(&disk, Scheme::Gpt).expect("a table");
            for cut in [Some(first_cut), Some(second_cut), None] {
                disk.writes_until_cut.set(cut);
                let _ = grow(&disk, NEW_DATA.start, DISK_SIZE, SECTOR_SIZE);
                assert_eq!(Partitions::read(&disk, DISK_SIZE).expect("a card").states, new.states);
            }
            assert_eq!(Partitions::read(&disk, DISK_SIZE).expect("a card").data.range.end, (8 << 30) - MIB);
        }
    }
}
