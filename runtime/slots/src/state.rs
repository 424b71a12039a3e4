//! The boot state: the committed slot, and a request to try a slot once.
//!
//! A change overwrites whole sectors in place and never modifies a file system's metadata, which a power cut could
//! leave inconsistent.

use std::io;

use husk_update::Slot;

use crate::layout::SELECTOR;
use crate::{Disk, SECTOR_SIZE, Sector, fat, invalid, update};

/// Byte offsets of U-Boot's record of the committed slot and of its copy. The first valid one applies.
const COMMITTED: [u64; 2] = [0x200 * SECTOR_SIZE, 0x400 * SECTOR_SIZE];
/// Byte offset of U-Boot's record of the slot to try. U-Boot erases it before it boots that slot.
const TRIAL: u64 = 0x600 * SECTOR_SIZE;

/// Location of a card's boot state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BootState {
    /// Records in sectors before the first partition, which the U-Boot script reads.
    UBoot,
    /// The file `autoboot.txt`, which the firmware of a Raspberry Pi reads. The request for a trial is not on the card.
    Autoboot {
        /// Byte offset of the file's only sector.
        offset: u64,
        /// Size of the file in bytes.
        size: usize,
    },
}

impl BootState {
    /// Determines the boot loader from the files on the selector partition.
    pub fn locate(disk: &impl Disk) -> io::Result<Self> {
        let Some((offset, size)) = fat::find(disk, SELECTOR.start, b"AUTOBOOTTXT")? else { return Ok(Self::UBoot) };
        match usize::try_from(size) {
            Ok(size) if (Self::autoboot(Slot::A).len()..=size_of::<Sector>()).contains(&size) => {
                Ok(Self::Autoboot { offset, size })
            }
            _ => Err(invalid("autoboot.txt on partition 1 has been changed; restore it from a new card image")),
        }
    }

    /// Returns the `autoboot.txt` that boots `committed`, and the other slot on trial.
    pub fn autoboot(committed: Slot) -> &'static str {
        match committed {
            Slot::A => "[all]\ntryboot_a_b=1\nboot_partition=2\n[tryboot]\nboot_partition=3\n",
            Slot::B => "[all]\ntryboot_a_b=1\nboot_partition=3\n[tryboot]\nboot_partition=2\n",
        }
    }

    /// Returns the slot that boots after any reset. That is slot A if the state is not valid.
    pub fn committed(self, disk: &impl Disk) -> io::Result<Slot> {
        let slot = match self {
            // Like the script, skip a sector that cannot be read.
            Self::UBoot => match disk.read_sector(COMMITTED[0]).ok().as_ref().and_then(parse_record) {
                Some(slot) => Some(slot),
                None => parse_record(&disk.read_sector(COMMITTED[1])?),
            },
            Self::Autoboot { offset, size } => {
                let sector = disk.read_sector(offset)?;
                let mut lines = sector[..size].split(|byte| *byte == b'\n');
                let partition = lines.find_map(|line| line.strip_prefix(b"boot_partition="));
                partition.is_some_and(|number| number.starts_with(b"3")).then_some(Slot::B)
            }
        };
        Ok(slot.unwrap_or(Slot::A))
    }

    /// Makes `slot` boot after any reset, and erases a request for a trial from the card. After a power cut, either
    /// the previous slot or `slot` is committed.
    pub fn commit(self, disk: &impl Disk, slot: Slot) -> io::Result<()> {
        match self {
            Self::UBoot => {
                update(disk, TRIAL, &[0; _])?;
                // While one record is being written, the other one is valid.
                COMMITTED.into_iter().try_for_each(|offset| update(disk, offset, &record(slot)))
            }
            Self::Autoboot { offset, .. } => {
                // The file keeps its size, so any remaining bytes become empty lines.
                let (mut sector, text): (Sector, _) = ([b'\n'; _], Self::autoboot(slot));
                sector[..text.len()].copy_from_slice(text.as_bytes());
                update(disk, offset, &sector)
            }
        }
    }

    /// Prepares the card for one boot of `slot`. With [`Self::Autoboot`], the caller must also set the firmware's flag.
    pub fn request_trial(self, disk: &impl Disk, slot: Slot) -> io::Result<()> {
        // Repair the state, in case the last commit was interrupted. The next one relies on both records.
        self.commit(disk, self.committed(disk)?)?;
        match self {
            Self::UBoot => disk.write_sector(TRIAL, &record(slot)),
            Self::Autoboot { .. } => Ok(()),
        }
    }
}

fn record(slot: Slot) -> Sector {
    let mut sector: Sector = [0; _];
    sector[..4].copy_from_slice(match slot {
        Slot::A => b"hskA",
        Slot::B => b"hskB",
    });
    sector
}

fn parse_record(sector: &Sector) -> Option<Slot> {
    [Slot::A, Slot::B].into_iter().find(|slot| record(*slot)[..4] == sector[..4])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faulty_disk::FaultyDisk;

    /// Returns a disk whose selector partition has an `autoboot.txt` of `size` bytes.
    fn pi_card(size: u8) -> FaultyDisk {
        let (disk, mut boot, mut root): (_, Sector, Sector) = (FaultyDisk::default(), [0; _], [0; _]);
        // 512 bytes per sector, 1 sector per cluster, 1 reserved sector, 2 tables, 16 root entries, 24 table sectors.
        boot[11..24].copy_from_slice(&[0, 2, 1, 1, 0, 2, 16, 0, 0, 0, 0, 24, 0]);
        boot[54..59].copy_from_slice(b"FAT16");
        root[..11].copy_from_slice(b"AUTOBOOTTXT");
        (root[26], root[28]) = (3, size);
        disk.sectors.borrow_mut().extend([(SELECTOR.start, boot), (SELECTOR.start + 49 * SECTOR_SIZE, root)]);
        disk
    }

    #[test]
    fn two_power_cuts_never_lose_the_committed_slot() {
        let state = BootState::UBoot;
        for (old, first_cut, second_cut) in (0..50).map(|n| ([Slot::A, Slot::B][n % 2], n / 2 % 5, n / 10)) {
            let disk = FaultyDisk::default();
            state.commit(&disk, old).expect("committed");
            for cut in [first_cut, second_cut] {
                let before = state.committed(&disk).expect("a slot");
                disk.writes_until_cut.set(u32::try_from(cut).ok());
                let requested = state.request_trial(&disk, before.other());
                assert_eq!(state.committed(&disk).expect("a slot"), before);
                if requested.is_ok() {
                    let is_done = state.commit(&disk, before.other()).is_ok();
                    // The new slot is committed as soon as the first record is complete.
                    let first = parse_record(&disk.read_sector(COMMITTED[0]).expect("a sector"));
                    let expected = if is_done || first == Some(before.other()) { before.other() } else { before };
                    assert_eq!(state.committed(&disk).expect("a slot"), expected);
                }
            }
        }
    }

    #[test]
    fn commit_erases_the_trial_request() {
        let (disk, state) = (FaultyDisk::default(), BootState::UBoot);
        let trial = || parse_record(&disk.read_sector(TRIAL).expect("a sector"));
        state.request_trial(&disk, Slot::B).expect("requested");
        assert_eq!(trial(), Some(Slot::B));
        state.commit(&disk, Slot::A).expect("committed");
        assert_eq!(trial(), None);
    }

    #[test]
    fn repeated_commit_writes_nothing() {
        let disk = FaultyDisk::default();
        BootState::UBoot.commit(&disk, Slot::B).expect("committed");
        disk.writes_until_cut.set(Some(0));
        BootState::UBoot.commit(&disk, Slot::B).expect("no write");
    }

    #[test]
    fn autoboot_is_rewritten_in_place() {
        let disk = pi_card(70);
        let (state, offset) = (BootState::locate(&disk).expect("a state"), SELECTOR.start + 51 * SECTOR_SIZE);
        assert_eq!(state, BootState::Autoboot { offset, size: 70 });
        for slot in [Slot::B, Slot::A] {
            state.commit(&disk, slot).expect("committed");
            assert_eq!(state.committed(&disk).expect("a slot"), slot);
            assert!(disk.read_sector(offset).expect("a sector").starts_with(BootState::autoboot(slot).as_bytes()));
        }
        assert!(BootState::locate(&pi_card(10)).is_err());
    }
}
