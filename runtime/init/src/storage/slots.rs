//! The A/B slots of the card from which this system booted.

use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use husk_slots::layout::{self, PartitionTable, SLOT_SIZE};
use husk_slots::{BootState, Disk as _};
use husk_update::{Slot, Slots};
use rustix::fs::{Advice, fadvise};

use crate::storage::disks;

/// Number of the partition from which the firmware of a Raspberry Pi booted, as a big-endian integer.
const BOOT_PARTITION: &str = "/proc/device-tree/chosen/bootloader/partition";
/// The `tryboot` flag of a Raspberry Pi's firmware, from `boards/linux/modules/rpi-tryboot`.
const TRYBOOT_FLAG: &str = "/sys/module/rpi_tryboot/parameters/armed";

struct Card {
    disk: File,
    state: BootState,
    running: Slot,
}

/// Opens the slots. Fails with [`io::ErrorKind::NotFound`] if this system did not boot from a slot.
pub fn open() -> io::Result<impl Slots + Send + 'static> {
    let not_found = |message| io::Error::new(io::ErrorKind::NotFound, message);
    let running = booted_slot().ok_or_else(|| not_found("this system did not boot from an A/B slot"))?;
    let path = find_card().ok_or_else(|| not_found("no disk has A/B slots"))?;
    // A worn-out card is read-only, but its state can still be reported.
    let disk = File::options().read(true).write(true).open(&path).or_else(|_| File::open(&path))?;
    Ok(Card { state: BootState::locate(&disk)?, disk, running })
}

/// Returns the slot from which this system booted, if any.
pub(crate) fn booted_slot() -> Option<Slot> {
    let command_line = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    running_slot(&command_line, &fs::read(BOOT_PARTITION).unwrap_or_default())
}

/// Returns the block device of a slot.
pub(crate) fn partition(slot: Slot) -> Option<PathBuf> {
    find_partition(&|number| layout::slot_in_partition(number) == Some(slot))
}

/// Returns the data partition of the card with slots, regardless of the partition's content.
pub(crate) fn data_partition() -> Option<PathBuf> {
    find_partition(&|number| number as usize == layout::DATA_PARTITION)
}

fn find_partition(is_wanted: &dyn Fn(u32) -> bool) -> Option<PathBuf> {
    let card = find_card()?;
    disks::all().into_iter().find(|device| {
        disks::attribute(device, "partition").and_then(|number| number.try_into().ok()).is_some_and(is_wanted)
            && disks::parent(device).is_some_and(|parent| parent == card)
    })
}

fn find_card() -> Option<PathBuf> {
    let has_slots = |disk: &Path| {
        let sector = File::open(disk).and_then(|disk| disk.read_sector(0));
        sector.ok().and_then(PartitionTable::parse).is_some_and(|table| table.has_slots())
    };
    // A USB card reader may hold the card of another board.
    disks::all().into_iter().find(|disk| !disks::is_on_usb(disk) && has_slots(disk))
}

/// Returns the slot that U-Boot named on the kernel command line, or else the one in the firmware's boot partition.
fn running_slot(command_line: &str, boot_partition: &[u8]) -> Option<Slot> {
    match command_line.split_whitespace().find_map(|word| word.strip_prefix("husk.slot=")) {
        Some("a") => Some(Slot::A),
        Some("b") => Some(Slot::B),
        _ => layout::slot_in_partition(u32::from_be_bytes(boot_partition.try_into().ok()?)),
    }
}

/// Returns the offset on the card of `length` bytes at `offset` in a slot.
fn card_offset(slot: Slot, offset: u64, length: usize) -> io::Result<u64> {
    if offset.saturating_add(length as u64) > SLOT_SIZE {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("slot {slot} holds only {SLOT_SIZE} bytes")));
    }
    Ok(layout::slot_range(slot).start + offset)
}

impl Card {
    /// Sets or clears the `tryboot` flag, if the firmware of a Raspberry Pi selects the slot.
    fn set_tryboot(&self, is_armed: bool) -> io::Result<()> {
        if self.state == BootState::UBoot {
            return Ok(());
        }
        fs::write(TRYBOOT_FLAG, if is_armed { "1" } else { "0" })
            .map_err(|error| io::Error::other(format!("{TRYBOOT_FLAG}: cannot set the tryboot flag: {error}")))
    }
}

impl Slots for Card {
    fn running(&self) -> Slot {
        self.running
    }

    fn committed(&self) -> io::Result<Slot> {
        self.state.committed(&self.disk)
    }

    fn capacity(&self, _slot: Slot) -> u64 {
        SLOT_SIZE
    }

    fn read_at(&self, slot: Slot, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let offset = card_offset(slot, offset, buffer.len())?;
        self.disk.read_exact_at(buffer, offset)
    }

    fn write_at(&self, slot: Slot, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.disk.write_all_at(bytes, card_offset(slot, offset, bytes.len())?)
    }

    fn sync(&self, slot: Slot) -> io::Result<()> {
        self.disk.sync_data()?;
        Ok(fadvise(&self.disk, layout::slot_range(slot).start, NonZeroU64::new(SLOT_SIZE), Advice::DontNeed)?)
    }

    fn boot_once(&self, slot: Slot) -> io::Result<()> {
        self.state.request_trial(&self.disk, slot)?;
        self.set_tryboot(slot != self.committed()?)
    }

    fn commit(&self, slot: Slot) -> io::Result<()> {
        // This also fails for a new system that could not start the trial of its successor, which is then rolled back.
        self.set_tryboot(false)?;
        self.state.commit(&self.disk, slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boot_loader_names_the_running_slot() {
        assert_eq!(running_slot("quiet husk.slot=b\n", &[]), Some(Slot::B));
        assert_eq!(running_slot("quiet", &[0, 0, 0, 2]), Some(Slot::A));
        // A card without slots boots from partition 1.
        assert_eq!(running_slot("quiet", &[0, 0, 0, 1]), None);
        assert_eq!(running_slot("husk.slot=c", &[]), None);
    }

    #[test]
    fn access_stays_within_the_slot() {
        assert_eq!(card_offset(Slot::B, SLOT_SIZE - 1, 1).ok(), Some(layout::DATA_START - 1));
        assert!(card_offset(Slot::B, SLOT_SIZE - 1, 2).is_err() && card_offset(Slot::A, u64::MAX, 1).is_err());
    }
}
