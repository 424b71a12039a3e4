//! Identifies the disk that UEFI firmware has booted, among several that hold the same system.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::time::Duration;

use husk_slots::{DiskId, Partition};

use crate::journal::log;
use crate::storage::disks;
use crate::system::efi::{self, boot_entry};
use crate::system::power::Power;

const LOADER_PARTITION: &str = "LoaderDevicePartUUID-4a67b082-0a4c-41cf-b6c7-440b29bb8c4f";
/// Time after which a disk counts as the card although it may be a copy, because no other has appeared.
const COPY_DELAY: Duration = Duration::from_secs(10);
/// The same for a disk without the loader's partition. Another boot manager may have set the variable.
const STRANGER_DELAY: Duration = Duration::from_secs(30);

/// The firmware's description of the disk.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct BootDisk {
    /// The GUID of the loader's partition.
    partition: Option<u128>,
    /// The end of the controller's PCI address, as in a path of sysfs.
    controller: Option<String>,
    /// The SATA port, counted from 1.
    port: Option<u64>,
    is_on_usb: bool,
}

impl BootDisk {
    pub(super) fn read() -> Self {
        if !cfg!(feature = "uefi") {
            return Self::default();
        }

        Self::parse(&efi::variable(LOADER_PARTITION).unwrap_or_default(), &boot_entry::current())
    }

    /// Parses a GUID in UTF-16, and an `EFI_LOAD_OPTION` (UEFI 2.10, sections 3.1.3 and 10.3).
    fn parse(partition: &[u8], entry: &[u8]) -> Self {
        let digits: String = partition.iter().map(|byte| char::from(*byte)).filter(char::is_ascii_hexdigit).collect();
        let mut disk = Self { partition: u128::from_str_radix(&digits, 16).ok(), ..Self::default() };

        // The device path follows six bytes and a name.
        let name_end = entry.chunks(2).skip(3).position(|unit| unit == [0, 0]);
        let mut path = name_end.and_then(|units| entry.get(8 + 2 * units..)).unwrap_or_default();
        while let [kind @ 1..=4, subtype, length @ 4..=255, 0, first, second, ..] = *path {
            match (kind, subtype) {
                (1, 1) => disk.controller = Some(format!(":{second:02x}.{first:x}/")),
                (3, 5 | 15 | 16) => disk.is_on_usb = true,
                (3, 18) => disk.port = Some(u64::from(first) + 1),
                _ => {}
            }
            path = path.get(length.into()..).unwrap_or_default();
        }
        disk
    }

    /// Returns the time for which to wait for a disk that fits the description better.
    pub(super) fn delay(&self, disk: &Path) -> Duration {
        if !cfg!(feature = "uefi") {
            return if disks::is_on_usb(disk) { COPY_DELAY } else { Duration::ZERO };
        }

        let (id, partitions) = read_ids(disk).unwrap_or((DiskId(0), Vec::new()));
        let is_named = self.partition.map(|partition| partitions.contains(&partition));
        let is_likely = self.is_at(disk).unwrap_or(!disks::is_on_usb(disk) || (is_named.is_some() && id.is_unique()));

        match is_named {
            Some(false) => STRANGER_DELAY,
            _ if is_likely => Duration::ZERO,
            _ => COPY_DELAY,
        }
    }

    /// Returns whether a disk is attached where the boot entry points, or `None` if that names no hardware.
    fn is_at(&self, disk: &Path) -> Option<bool> {
        let location = fs::canonicalize(disks::sysfs(disk)).ok()?;
        let has_controller = self.controller.as_ref().is_none_or(|it| location.to_string_lossy().contains(it.as_str()));
        let port = location.ancestors().find_map(|dir| {
            let number = fs::read_to_string(dir.join("ata_port").join(dir.file_name()?).join("port_no")).ok()?;
            number.trim().parse::<u64>().ok()
        });

        let has_port = self.port.is_none() || self.port == port;
        let is_there = has_controller && has_port && self.is_on_usb == disks::is_on_usb(disk);
        (self.controller.is_some() || self.is_on_usb).then_some(is_there)
    }

    /// Gives the card new GUIDs if it has those of its image, or of another disk.
    pub(super) fn make_unique(&self, card: &Path, loader: &Partition) {
        let Some(own) = id(card).filter(|own| own.is_replaceable()) else { return };
        let mut twins = disks::all();
        twins.retain(|disk| disk != card && id(disk) == Some(own));
        if own.is_unique() && twins.is_empty() {
            return;
        }

        let is_guess = self.partition.is_some() && twins.iter().any(|twin| self.is_at(twin) == self.is_at(card));
        let assigned = File::options().read(true).write(true).open(card).and_then(|file| {
            new_id()?.assign(&file, disks::bytes(card, "size").unwrap_or_default(), disks::sector_size(card))
        });
        if let Err(error) = assigned {
            return log(format_args!("{}: cannot replace the GUIDs: {error}; attach no copy of it", card.display()));
        }

        // The entry of an installed disk would otherwise start the copy.
        let sector_size = disks::sector_size(card);
        if boot_entry::current() == boot_entry::load_option(own, loader, sector_size)
            && let Some(Err(error)) = id(card).map(|new| boot_entry::register(new, loader, sector_size))
        {
            log(format_args!("{}: cannot update the boot entry: {error}; check the boot order", card.display()));
        }

        // A worn-out disk may discard writes, and two paths to one disk change together.
        if is_guess && twins.iter().all(|twin| id(twin) != id(card)) {
            log("two disks had the same GUIDs; rebooting, so that the firmware can name its own");
            Power::Reboot.switch();
        }
    }
}

fn read_ids(disk: &Path) -> Option<(DiskId, Vec<u128>)> {
    let size = disks::bytes(disk, "size").filter(|size| *size > 0 && disks::parent(disk).is_none())?;
    DiskId::read(&File::open(disk).ok()?, size)
}

/// Returns the GUID of a disk.
pub(super) fn id(disk: &Path) -> Option<DiskId> {
    read_ids(disk).map(|(id, _)| id)
}

/// Generates the GUID of a disk.
pub(super) fn new_id() -> io::Result<DiskId> {
    // Unlike /dev/urandom, this device waits until the kernel has gathered entropy.
    let mut random = [0; 16];
    File::open("/dev/random")?.read_exact(&mut random)?;
    Ok(DiskId::from_random(random))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boot_entry_names_the_hardware() {
        let guid = "6875736B-0000-4000-8000-636172640001\0".encode_utf16().flat_map(u16::to_le_bytes);
        let entry = |node: &[u8]| {
            let start = b"\x01\0\0\0\x20\0A\0\0\0\x02\x01\x0c\0\xd0\x41\x03\x0a\0\0\0\0\x01\x01\x06\0\x02\x1f";
            [&start[..], node, b"\x7f\xff\x04\0\x03\x05\x06\0\0\0"].concat()
        };

        let sata = entry(b"\x03\x12\x0a\0\x01\0\xff\xff\0\0");
        let partition = Some(0x6875736b_0000_4000_8000_636172640001);
        let expected = BootDisk { partition, controller: Some(":1f.2/".into()), port: Some(2), is_on_usb: false };
        assert_eq!(BootDisk::parse(&guid.collect::<Vec<_>>(), &sata), expected);
        assert!(BootDisk::parse(&[], &entry(b"\x03\x05\x06\0\0\0")).is_on_usb);

        assert!(!BootDisk::parse(&[], &entry(b"\x03\x05\0\0\0\0")).is_on_usb);
        assert!((0..28).all(|length| BootDisk::parse(&[], &sata[..length]) == BootDisk::default()));
    }
}
