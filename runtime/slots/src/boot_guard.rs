//! The boot state of a UEFI card: one environment of EFI Boot Guard for each slot.
//!
//! The loader starts the valid environment with the highest revision. It turns `Installed` into `Testing` before that
//! boot, and `Testing` into `Failed` at the next one. Only the environment of the slot on trial is ever written, and a
//! checksum covers it, so a power cut leaves the old or the new slot committed.

use std::io::{self, ErrorKind};

use husk_update::Slot;

use crate::partitions::{Partition, VENDOR_AREA};
use crate::{Disk, SECTOR_SIZE, crc32, fat, little_endian, update};

/// Name of the program in a slot that the loader starts.
pub const KERNEL_FILE: &str = "husk.efi";
/// Name of the file by whose content the loader tells the slots apart.
pub const LABEL_FILE: &str = "EFILABEL";
const LABEL_SHORT_NAME: &[u8; 11] = b"EFILABEL   ";
/// Name of the program on the loader's partition that checks a slot, and starts it or the other one.
pub const STARTER_FILE: &str = "START.EFI";
const STARTER_SHORT_NAME: &[u8; 11] = b"START   EFI";

const FILE: &str = "BGENV.DAT";
const SHORT_NAME: &[u8; 11] = b"BGENV   DAT";
/// Offsets in `BG_ENVDATA`, which starts with the name of the kernel and its arguments, and ends with its CRC-32.
const ARGUMENTS: usize = 510;
const STATE: usize = 1021;
const WATCHDOG: usize = 1022;
const REVISION: usize = 1024;
const CHECKSUM: usize = 132_100;

/// The values of `ustate`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Ok = 0,
    Installed = 1,
    Testing = 2,
    Failed = 3,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Environment {
    revision: u32,
    state: State,
    /// Timeout of the hardware watchdog that the loader starts, or 0.
    watchdog_seconds: u16,
}

impl Environment {
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (content, checksum) = bytes.split_at_checked(CHECKSUM)?;
        let states = [State::Ok, State::Installed, State::Testing, State::Failed];
        let environment = Self {
            revision: little_endian(&content[REVISION..REVISION + 4]) as u32,
            state: *states.get(usize::from(content[STATE]))?,
            watchdog_seconds: little_endian(&content[WATCHDOG..WATCHDOG + 2]) as u16,
        };
        (checksum == crc32(content).to_le_bytes()).then_some(environment)
    }
}

/// Returns the slot with the higher revision, given the environments of A and B.
fn newest(environments: [Option<Environment>; 2]) -> Slot {
    let [a, b] = environments.map(|environment| environment.map_or(0, |it| it.revision));
    if b > a { Slot::B } else { Slot::A }
}

/// Returns the content of [`LABEL_FILE`] in a slot. Without a slot, it is that in an update, which suits both.
pub fn label(slot: Option<Slot>) -> Vec<u8> {
    utf16(&slot.map_or("HUSK-X".into(), |slot| format!("HUSK-{slot}")))
}

/// Returns the start of a slot's environment, which names a program and its arguments.
fn command(disk: &impl Disk, slot: Slot) -> io::Result<Vec<u8>> {
    match fat::find(disk, VENDOR_AREA.end, STARTER_SHORT_NAME) {
        Ok(Some(_)) => {
            let mut command = utf16(&format!("\\{STARTER_FILE}"));
            command.resize(ARGUMENTS, 0);
            command.extend(utf16(&format!("{slot}")));
            Ok(command)
        }
        Err(error) if error.kind() != ErrorKind::InvalidData => Err(error),
        // The cards of release 3 have only EFI Boot Guard.
        _ => Ok(utf16(&format!("C:HUSK-{slot}:{KERNEL_FILE}"))),
    }
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Returns the offset on the disk of the label in a slot, if that has one.
pub fn label_offset(disk: &impl Disk, slot: &Partition) -> Option<u64> {
    let (offset, size) = fat::find(disk, slot.range.start, LABEL_SHORT_NAME).ok()??;
    (size == label(None).len() as u64 && offset + SECTOR_SIZE <= slot.range.end).then_some(offset)
}

/// Gives a slot the label by which the loader finds it.
pub fn write_label(disk: &impl Disk, partition: &Partition, slot: Slot) -> io::Result<()> {
    let offset = label_offset(disk, partition).ok_or_else(|| crate::invalid("the slot has no system for UEFI"))?;
    let mut sector = disk.read_sector(offset)?;
    let label = label(Some(slot));
    sector[..label.len()].copy_from_slice(&label);
    update(disk, offset, &sector)
}

/// The partitions with the environments of slots A and B.
#[derive(Clone, Debug)]
pub struct BootGuard(pub [Partition; 2]);

impl BootGuard {
    /// Writes the state of a new card, on which slot A is committed.
    pub fn create(&self, disk: &impl Disk, watchdog_seconds: u16) -> io::Result<()> {
        self.write(disk, Slot::A, Environment { revision: 1, state: State::Ok, watchdog_seconds })?;
        self.write(disk, Slot::B, Environment { revision: 0, state: State::Failed, watchdog_seconds })
    }

    /// Returns the slot that the loader has started. It is right only until the state is changed.
    pub fn booted(&self, disk: &impl Disk) -> Slot {
        // The loader skips an unreadable environment too.
        newest([Slot::A, Slot::B].map(|slot| self.read(disk, slot).unwrap_or_default()))
    }

    /// Returns the slot that boots after any reset. Fails if an environment is unreadable, because it may be the newer.
    pub fn committed(&self, disk: &impl Disk) -> io::Result<Slot> {
        let both = [self.read(disk, Slot::A)?, self.read(disk, Slot::B)?];
        Ok(newest(both.map(|environment| environment.filter(|it| it.state == State::Ok))))
    }

    /// Makes the next boot, and only that one, use `slot`.
    pub fn request_trial(&self, disk: &impl Disk, slot: Slot) -> io::Result<()> {
        if slot == self.committed(disk)? {
            self.commit(disk, slot)
        } else {
            self.supersede(disk, slot, State::Installed)
        }
    }

    /// Makes every boot use `slot`, and cancels a request for a trial.
    pub fn commit(&self, disk: &impl Disk, slot: Slot) -> io::Result<()> {
        let is_valid = self.read(disk, slot)?.is_some_and(|own| own.state == State::Ok);
        if !is_valid || slot != self.committed(disk)? {
            self.supersede(disk, slot, State::Ok)?;
        }

        match self.read(disk, slot.other())? {
            Some(other @ Environment { state: State::Installed | State::Testing, .. }) => {
                self.write(disk, slot.other(), Environment { revision: 0, state: State::Failed, ..other })
            }
            _ => Ok(()),
        }
    }

    /// Gives a slot a higher revision than the other one has.
    fn supersede(&self, disk: &impl Disk, slot: Slot, state: State) -> io::Result<()> {
        let other = self.read(disk, slot.other())?.or(self.read(disk, slot)?);
        let revision = other.map_or(0, |other| other.revision).saturating_add(1);
        let watchdog_seconds = other.map_or(0, |other| other.watchdog_seconds);
        self.write(disk, slot, Environment { revision, state, watchdog_seconds })
    }

    fn partition(&self, slot: Slot) -> &Partition {
        &self.0[usize::from(slot == Slot::B)]
    }

    /// Returns the environment of a slot, unless the loader would ignore it.
    fn read(&self, disk: &impl Disk, slot: Slot) -> io::Result<Option<Environment>> {
        match fat::try_read(disk, self.partition(slot).range.start, SHORT_NAME, CHECKSUM + 4) {
            Ok(bytes) => Ok(Environment::decode(&bytes)),
            Err(error) if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes the whole file system, because a power cut while the firmware wrote to it may have damaged any part.
    fn write(&self, disk: &impl Disk, slot: Slot, environment: Environment) -> io::Result<()> {
        let mut content = command(disk, slot)?;
        content.resize(CHECKSUM, 0);
        content[STATE] = environment.state as u8;
        content[WATCHDOG..WATCHDOG + 2].copy_from_slice(&environment.watchdog_seconds.to_le_bytes());
        content[REVISION..REVISION + 4].copy_from_slice(&environment.revision.to_le_bytes());
        content.extend(crc32(&content).to_le_bytes());

        let partition = self.partition(slot);
        let image = fat::write::image(partition.size(), "HUSK-STATE", &[(FILE, &content)])?;
        // The content comes first, so that the directory never refers to an older copy that is still valid.
        for (index, sector) in image.as_chunks().0.iter().enumerate().rev() {
            update(disk, partition.range.start + index as u64 * SECTOR_SIZE, sector)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faulty_disk::FaultyDisk;
    use crate::partitions::{Partitions, Scheme};

    fn card() -> (FaultyDisk, BootGuard) {
        let disk = FaultyDisk::default();
        let guard = BootGuard(Partitions::create(&disk, Scheme::Gpt).expect("a table").states.expect("a UEFI card"));
        guard.create(&disk, 90).expect("written");
        (disk, guard)
    }

    #[test]
    fn starter_is_named_only_if_the_card_has_it() {
        let (disk, _) = card();
        for (file, expected) in [("startup.nsh", "C:HUSK-B:husk.efi"), (STARTER_FILE, "\\START.EFIB")] {
            let image = fat::write::image(8 << 20, "HUSK-BOOT", &[(file, b"MZ")]).expect("a file system");
            for (sector, index) in image.as_chunks().0.iter().zip(0..) {
                disk.write_sector(VENDOR_AREA.end + index * SECTOR_SIZE, sector).expect("written");
            }

            let command = command(&disk, Slot::B).expect("readable");
            assert_eq!(String::from_utf8_lossy(&command).replace('\0', ""), expected);
        }
    }

    #[test]
    fn trial_is_committed_or_cancelled() {
        let (disk, guard) = card();
        for slot in [Slot::B, Slot::A, Slot::B] {
            guard.request_trial(&disk, slot).expect("requested");
            guard.commit(&disk, slot.other()).expect("cancelled");
            assert_eq!([guard.booted(&disk), guard.committed(&disk).expect("readable")], [slot.other(); 2]);

            guard.request_trial(&disk, slot).expect("requested");
            assert_eq!([guard.booted(&disk), guard.committed(&disk).expect("readable")], [slot, slot.other()]);
            guard.commit(&disk, slot).expect("committed");
            assert_eq!(guard.committed(&disk).expect("readable"), slot);
            assert_eq!(guard.read(&disk, slot).expect("readable").map(|own| own.watchdog_seconds), Some(90));
        }
    }

    #[test]
    fn two_power_cuts_leave_a_committed_environment() {
        for (first_cut, second_cut) in (0..25).map(|n| (n % 5, n / 5)) {
            let (disk, guard) = card();
            for cut in [first_cut, second_cut] {
                let before = guard.committed(&disk).expect("readable");
                disk.writes_until_cut.set(Some(cut));
                let result =
                    guard.request_trial(&disk, before.other()).and_then(|()| guard.commit(&disk, before.other()));

                let after = guard.committed(&disk).expect("readable");
                assert_eq!(after, if result.is_ok() { before.other() } else { before });
                assert_eq!(guard.read(&disk, after).expect("readable").map(|own| own.state), Some(State::Ok));
            }
        }
    }

    #[test]
    fn unreadable_environment_prevents_all_writes() {
        let (disk, guard) = card();
        guard.commit(&disk, Slot::B).expect("committed");
        let before = disk.sectors.borrow().clone();

        for unreadable in [Slot::A, Slot::B] {
            let start = guard.partition(unreadable).range.start;
            let (content, _) = fat::find(&disk, start, SHORT_NAME).expect("readable").expect("a file");
            for offset in [start, content] {
                disk.unreadable.set(Some(offset));
                assert!(guard.committed(&disk).is_err());
                for slot in [Slot::A, Slot::B] {
                    assert!(guard.request_trial(&disk, slot).is_err() && guard.commit(&disk, slot).is_err());
                }
            }
            disk.unreadable.set(None);
        }

        assert!(*disk.sectors.borrow() == before);
        assert_eq!(guard.committed(&disk).expect("readable"), Slot::B);
    }
}
