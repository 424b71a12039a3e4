//! The GUIDs of a UEFI card, by which the firmware names the disk that it has booted.
//!
//! An image has provisional GUIDs, so that builds are reproducible, and a table for each sector size. The first boot of
//! each copy replaces them with one table that has random GUIDs.

use std::io;

use crate::gpt::{LARGE_SECTOR, Table, guid};
use crate::partitions::{self, CARD_SIZE, GPT, SHARED_ID};
use crate::{Disk, SECTOR_SIZE, invalid, update_all};

/// Offsets of the entries of an image's two tables. The usual place holds the header for large sectors.
const SMALL_ENTRIES: u64 = 8 << 10;
const LARGE_ENTRIES: u64 = 24 << 10;
/// The end of both tables.
pub const IMAGE_TABLES_END: u64 = 40 << 10;
/// The bits in which a provisional GUID equals [`SHARED_ID`].
const PREFIX: u128 = u128::MAX << 96;

/// The GUID of a disk, as the number that its text shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskId(pub u128);

impl DiskId {
    /// Returns a GUID of version 4. Its last byte is left to the numbers of the partitions.
    pub fn from_random(random: [u8; 16]) -> Self {
        const FIXED_BITS: u128 = 0xf000_c000_0000_0000_00ff;
        Self((u128::from_be_bytes(random) & !FIXED_BITS) | (SHARED_ID & FIXED_BITS))
    }

    /// Returns the GUID of an image with this digest.
    pub fn provisional(digest: [u8; 16]) -> Self {
        Self((Self::from_random(digest).0 & !PREFIX) | (SHARED_ID & PREFIX))
    }

    /// Reads the GUID of a disk, and those of its partitions.
    pub fn read(disk: &impl Disk, disk_size: u64) -> Option<(Self, Vec<u128>)> {
        Table::read(disk, disk_size).map(|table| (Self(table.id), table.partition_ids()))
    }

    /// Returns the GUID of one of the disk's partitions, in the byte order of UEFI.
    pub fn partition_guid(self, number: u32) -> [u8; 16] {
        guid(self.0 + u128::from(number))
    }

    /// Returns whether the GUID was generated for one disk.
    pub fn is_unique(self) -> bool {
        self.0 & PREFIX != SHARED_ID & PREFIX
    }

    /// Returns whether a boot may replace the GUID. The firmware's boot entries may name that of a card of release 3.
    pub fn is_replaceable(self) -> bool {
        self.0 != SHARED_ID
    }

    /// Gives this GUID to a disk. After a power cut, the old or the new one applies.
    pub fn assign(self, disk: &impl Disk, disk_size: u64, sector_size: u64) -> io::Result<()> {
        let table = Table::read_exact(disk, disk_size, sector_size);
        let mut table = table.ok_or_else(|| invalid("the partition table is damaged"))?;
        table.repair_first_copy(disk, disk_size, sector_size)?;

        table.set_id(self.0);
        update_all(disk, &table.sectors(disk_size, sector_size)?)
    }

    /// Writes the table of a new card with this GUID. The last write makes the firmware recognise it.
    pub fn create_table(self, disk: &impl Disk, disk_size: u64, sector_size: u64) -> io::Result<()> {
        let mut table = Table::new(self.0, &GPT);
        table.extend(partitions::NEW_DATA.start, partitions::gpt_data_end(disk_size));

        update_all(disk, &table.sectors(disk_size, sector_size)?)?;
        update_all(disk, &[(0, partitions::protective_record())])
    }

    /// Makes a new image with this GUID also boot from a disk with sectors of 4096 bytes.
    pub fn add_large_table(self, image: &impl Disk) -> io::Result<()> {
        let table = Table::new(self.0, &GPT);
        let [backup, small] = table.copies(CARD_SIZE, SECTOR_SIZE, SMALL_ENTRIES)?;
        let [_, large] = table.copies(CARD_SIZE, LARGE_SECTOR, LARGE_ENTRIES)?;

        let unused = (2..LARGE_SECTOR / SECTOR_SIZE).map(|index| (index * SECTOR_SIZE, [0; _])).collect();
        update_all(image, &[backup, small, large, unused].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faulty_disk::FaultyDisk;
    use crate::partitions::{NEW_DATA, Partitions, grow};

    const DISK_SIZE: u64 = 4 << 30;

    fn image() -> FaultyDisk {
        let disk = FaultyDisk::default();
        let id = DiskId::provisional([7; 16]);
        id.create_table(&disk, CARD_SIZE, SECTOR_SIZE).and_then(|()| id.add_large_table(&disk)).expect("written");
        assert!(!id.is_unique() && id.is_replaceable());
        disk
    }

    #[test]
    fn first_boot_survives_two_power_cuts_with_either_sector_size() {
        let own = DiskId::from_random([9; 16]);
        for sector_size in [SECTOR_SIZE, LARGE_SECTOR] {
            for cuts in 0..10 {
                let disk = image();
                for cut in [Some(cuts), Some(cuts % 2), None] {
                    disk.writes_until_cut.set(cut);
                    let is_done = DiskId::read(&disk, DISK_SIZE).expect("a table").0.is_unique();
                    let assigned = if is_done { Ok(()) } else { own.assign(&disk, DISK_SIZE, sector_size) };
                    let _ = assigned.and_then(|()| grow(&disk, NEW_DATA.start, DISK_SIZE, sector_size));
                    assert!(Table::read_exact(&disk, DISK_SIZE, sector_size).is_some(), "{sector_size}, {cuts}");
                }

                assert_eq!(DiskId::read(&disk, DISK_SIZE), Some((own, (1..=7).map(|n| own.0 + n).collect())));
                assert_eq!(Partitions::read(&disk, DISK_SIZE).expect("a card").data.range.end, DISK_SIZE - (1 << 20));
            }
        }
    }

    #[test]
    fn protective_record_follows_uefi() {
        let record = image().read_sector(0).expect("readable");
        assert_eq!(record[446..462], *b"\0\0\x02\0\xee\xff\xff\xff\x01\0\0\0\xff\xff\xff\xff");
    }

    #[test]
    fn table_never_overwrites_the_data_of_a_short_disk() {
        assert!(DiskId::from_random([9; 16]).assign(&image(), NEW_DATA.end, SECTOR_SIZE).is_err());
    }
}
