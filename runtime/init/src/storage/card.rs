//! Finds the card from which this system has booted, and its slot.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use husk_slots::{BUILD_ID, BootGuard, Partition, Partitions, layout, read_fat_file};
use husk_update::Slot;

use crate::storage::boot_disk::BootDisk;
use crate::storage::disks;
use crate::system::efi;
use crate::system::modules::Devices;
use crate::system::watchdog::Watchdog;

/// Number of the partition from which the firmware of a Raspberry Pi booted, as a big-endian integer.
const BOOT_PARTITION: &str = "/proc/device-tree/chosen/bootloader/partition";
/// The slot and the disk of a UEFI card. Only the boot state at the time of the boot tells the slot.
const RECORD: &str = "/run/husk-card";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum time that one poll counts for. No disk can appear while its driver is still being loaded.
const MAX_POLL_TIME: Duration = Duration::from_millis(500);

/// A disk with slots.
pub(crate) struct Card {
    pub(crate) path: PathBuf,
    pub(crate) partitions: Partitions,
}

impl Card {
    /// Returns the card of this board.
    pub(crate) fn find() -> Option<Self> {
        if let Some((_, path)) = record() {
            return Self::read(path);
        }

        // A USB card reader may hold the card of another board.
        let internal = disks::all().into_iter().filter(|disk| !disks::is_on_usb(disk));
        internal.filter_map(Self::read).find(|card| card.partitions.states.is_none())
    }

    pub(super) fn read(path: PathBuf) -> Option<Self> {
        let size = disks::bytes(&path, "size").filter(|_| disks::parent(&path).is_none())?;
        Some(Self { partitions: Partitions::read(&File::open(&path).ok()?, size)?, path })
    }

    /// Returns the block device of a partition.
    pub(crate) fn device(&self, partition: &Partition) -> Option<PathBuf> {
        disks::all().into_iter().find(|device| {
            disks::attribute(device, "partition") == Some(partition.number.into()) && self.contains(device)
        })
    }

    /// Returns whether a block device is the card or one of its partitions.
    pub(crate) fn contains(&self, device: &Path) -> bool {
        device == self.path || disks::parent(device).is_some_and(|parent| parent == self.path)
    }

    /// Returns the slot that holds the running build, on a UEFI card.
    fn slot_with_this_build(&self) -> Option<Slot> {
        let disk = File::open(&self.path).ok()?;
        let own = fs::read(Path::new("/etc/husk").join(BUILD_ID)).ok()?;
        let name = format!("{BUILD_ID:11}").into_bytes().try_into().ok()?;
        let id = |slot: Slot| read_fat_file(&disk, self.partitions.slot(slot).range.start, &name, own.len());

        // The loader starts the other slot if it cannot record that a trial has failed.
        let guard = BootGuard(self.partitions.states.clone()?);
        let likely = efi::started_slot().unwrap_or_else(|| guard.booted(&disk));
        [likely, likely.other()].into_iter().find(|slot| id(*slot).as_ref() == Some(&own))
    }
}

/// Loads drivers until the card appears, and waits for at most `timeout` besides.
pub(crate) fn discover(timeout: Duration, watchdog: &Watchdog) {
    let mut waited = Duration::ZERO;
    let mut devices = Devices::default();

    while waited < timeout {
        let started = Instant::now();
        devices.load_drivers();
        watchdog.report_progress();

        if record().is_none() {
            // With a short timeout, any disk with this system is better than none.
            select_uefi_card(if waited >= timeout / 2 { Duration::MAX } else { waited });
        }
        // The kernel adds the partitions after the disk.
        if Card::find().is_some_and(|card| card.device(&card.partitions.data).is_some()) {
            return;
        }
        thread::sleep(POLL_INTERVAL);
        waited += started.elapsed().min(MAX_POLL_TIME);
    }
}

/// Records the disk with this system that fits the firmware's description best, unless a better one may still appear.
fn select_uefi_card(waited: Duration) {
    let firmware = BootDisk::read();
    let cards = disks::all().into_iter().filter_map(Card::read);
    let candidates = cards.filter_map(|card| Some((card.slot_with_this_build()?, firmware.delay(&card.path), card)));

    if let Some((slot, delay, Card { path, partitions })) = candidates.min_by_key(|(_, delay, _)| *delay)
        && delay <= waited
    {
        let _ = fs::write(RECORD, format!("{slot} {}", path.display()));
        if cfg!(feature = "uefi") {
            firmware.make_unique(&path, &partitions.loader);
        }
    }
}

/// Returns whether a block device is the data partition of any card.
pub(crate) fn is_data_partition(device: &Path) -> bool {
    let card = disks::parent(device).and_then(Card::read);
    card.is_some_and(|card| disks::bytes(device, "start") == Some(card.partitions.data.range.start))
}

fn record() -> Option<(Slot, PathBuf)> {
    let text = fs::read_to_string(RECORD).ok()?;
    let (slot, path) = text.split_once(' ')?;
    Some((if slot == "B" { Slot::B } else { Slot::A }, path.into()))
}

/// Returns the slot from which this system booted, if any.
pub(crate) fn booted_slot() -> Option<Slot> {
    let command_line = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    let named = || running_slot(&command_line, &fs::read(BOOT_PARTITION).unwrap_or_default());
    record().map(|(slot, _)| slot).or_else(named)
}

/// Returns the slot that U-Boot named on the kernel command line, or else the one in the firmware's boot partition.
fn running_slot(command_line: &str, boot_partition: &[u8]) -> Option<Slot> {
    match command_line.split_whitespace().find_map(|word| word.strip_prefix("husk.slot=")) {
        Some("a") => Some(Slot::A),
        Some("b") => Some(Slot::B),
        _ => layout::slot_in_partition(u32::from_be_bytes(boot_partition.try_into().ok()?)),
    }
}

/// Returns the block device of one of the card's partitions.
pub(crate) fn partition(select: impl Fn(&Partitions) -> Option<&Partition>) -> Option<PathBuf> {
    let card = Card::find()?;
    card.device(select(&card.partitions)?)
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
}
