//! The disks to which the system can be installed.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::Error;
use crate::storage::card::Card;
use crate::storage::disks;
use crate::storage::superblock::Superblock;

/// The name that stands for the only disk that is not on USB.
const INTERNAL: &str = "internal";
/// The offset, the signature and the name of the formats besides ext4 that a description mentions.
const FORMATS: [(usize, &str, &str); 8] = [
    (0, "LUKS", "LUKS"),
    (0, "XFSB", "XFS"),
    (3, "NTFS", "NTFS"),
    (3, "-FVE-FS-", "BitLocker"),
    (3, "EXFAT", "exFAT"),
    (54, "FAT", "FAT"),
    (82, "FAT32", "FAT"),
    (536, "LVM2", "LVM"),
];

/// The time at which a disk's name was chosen.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Chosen {
    InThisBoot,
    /// Linux may since have numbered the disks of one kind differently.
    Earlier,
}

/// A writable disk other than the running card.
#[derive(Clone, Default)]
pub(crate) struct Target {
    /// The kernel's name, such as `mmcblk0`.
    pub(crate) name: String,
    model: String,
    serial: String,
    is_on_usb: bool,
    pub(super) size: u64,
    pub(super) sector_size: u64,
}

impl Target {
    /// Returns all such disks.
    pub(crate) fn all() -> Vec<Self> {
        let card = Card::find().map(|card| card.path);
        disks::all().iter().filter(|disk| Some(*disk) != card.as_ref()).filter_map(|disk| Self::read(disk)).collect()
    }

    fn read(disk: &Path) -> Option<Self> {
        let name = disk.file_name()?.to_str()?;
        // Partitions and loop devices have no hardware of their own. The boot areas of an eMMC hold firmware.
        let device = disks::sysfs(disk).join("device");
        if !device.exists() || name.contains("boot") || disks::attribute(disk, "ro") != Some(0) {
            return None;
        }

        let text = |file: &str, header: usize| Some(printable(fs::read(device.join(file)).ok()?.get(header..)?));
        Some(Self {
            name: name.into(),
            model: text("model", 0).or_else(|| text("name", 0)).unwrap_or_default(),
            serial: text("serial", 0).or_else(|| text("vpd_pg80", 4)).unwrap_or_default().replace(' ', "_"),
            is_on_usb: disks::is_on_usb(disk),
            size: disks::bytes(disk, "size").filter(|size| *size > 0)?,
            sector_size: disks::sector_size(disk),
        })
    }

    /// Selects a disk by its name, by its serial number, or as `internal`.
    pub(crate) fn select(all: &[Self], wanted: &str, chosen: Chosen) -> Result<Self, Error> {
        let wanted = wanted.strip_prefix("/dev/").unwrap_or(wanted);
        let is_name = all.iter().any(|disk| disk.name == wanted && (chosen == Chosen::InThisBoot || !disk.is_on_usb));
        let matches = |disk: &&Self| match chosen {
            Chosen::InThisBoot if is_name => disk.name == wanted,
            Chosen::Earlier if is_name => !disk.is_on_usb && disk.name.get(..2) == wanted.get(..2),
            _ if wanted == INTERNAL => !disk.is_on_usb,
            _ => !wanted.is_empty() && disk.serial == wanted,
        };
        let list = |disks: &[Self]| disks.iter().map(Self::summary).collect::<Vec<_>>().join("; ");

        match all.iter().filter(matches).cloned().collect::<Vec<_>>().as_slice() {
            [only] => Ok(only.clone()),
            [] => Err(Error::NoSuchDisk(wanted.into(), list(all))),
            several => Err(Error::Ambiguous(wanted.into(), list(several))),
        }
    }

    pub(super) fn path(&self) -> PathBuf {
        Path::new("/dev").join(&self.name)
    }

    /// Returns whether the disk is a card of Husk, and so may hold a node.
    pub(crate) fn is_card(&self) -> bool {
        Card::read(self.path()).is_some()
    }

    /// Returns one line that identifies the disk.
    pub(crate) fn summary(&self) -> String {
        let mut line = format!("{}: {} MiB", self.name, self.size >> 20);
        for (prefix, value) in [(", ", &self.model), (", serial number ", &self.serial)] {
            line.extend((!value.is_empty()).then(|| format!("{prefix}{value}")));
        }
        line + if self.is_on_usb { ", on USB" } else { "" }
    }

    /// Returns the summary, and one line for each partition.
    pub(crate) fn describe(&self) -> Vec<String> {
        let mut lines = vec![self.summary()];
        for partition in disks::all().iter().filter(|device| disks::parent(device) == Some(self.path())) {
            let event = fs::read_to_string(disks::sysfs(partition).join("uevent")).unwrap_or_default();
            let name = event.lines().find_map(|line| line.strip_prefix("PARTNAME=")).unwrap_or_default();
            let size = disks::bytes(partition, "size").unwrap_or_default() >> 20;
            lines.push(format!(
                "  {}: {size} MiB{} {}",
                partition.display(),
                content(partition),
                printable(name.as_bytes())
            ));
        }

        if lines.len() == 1 {
            lines.push(format!("  no partitions{}", content(&self.path())));
        }
        lines
    }
}

/// Returns a comma and the format of a device, if that is known.
fn content(device: &Path) -> String {
    if let Some(superblock) = Superblock::read(device) {
        return format!(", ext4 \"{}\"", printable(superblock.label().as_bytes()));
    }

    let mut start = [0; 1024];
    let _ = File::open(device).and_then(|file| file.read_exact_at(&mut start, 0));
    let known = FORMATS.iter().find(|(offset, signature, _)| start[*offset..].starts_with(signature.as_bytes()));
    known.map(|(_, _, name)| format!(", {name}")).unwrap_or_default()
}

fn printable(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace(char::is_control, "").trim().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unambiguous_disk_is_selected() {
        let disks = [("sdc", ""), ("mmcblk0", "0x1"), ("sda", "A"), ("sdb", "B")].map(|(name, serial)| Target {
            name: name.into(),
            serial: serial.into(),
            is_on_usb: name == "sdc",
            ..Target::default()
        });

        for (count, wanted, now, earlier) in [
            (4, "/dev/mmcblk0", "mmcblk0", "mmcblk0"),
            (4, "sda", "sda", ""),
            (3, "sda", "sda", "sda"),
            (4, "B", "sdb", "sdb"),
            (3, "sdc", "sdc", ""),
            (2, "internal", "mmcblk0", "mmcblk0"),
            (3, "internal", "", ""),
            (1, "internal", "", ""),
            (3, "sda1", "", ""),
            (3, "/dev/", "", ""),
        ] {
            let select = |chosen| Target::select(&disks[..count], wanted, chosen).unwrap_or_default().name;
            assert_eq!([Chosen::InThisBoot, Chosen::Earlier].map(select), [now, earlier], "{wanted} among {count}");
        }
    }
}
