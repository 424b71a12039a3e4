//! The SD card of a Linux board: its partitions, and the boot state that selects slot A or B.
//!
//! The image builder creates cards with this crate, and process 1 updates them with it. The other reader of the boot
//! state is `boards/linux/u-boot/select.cmd`, EFI Boot Guard, or the firmware of a Raspberry Pi.

#![forbid(unsafe_code)]

mod boot_guard;
pub mod checksums;
pub mod der;
pub mod fat;
#[cfg(test)]
mod faulty_disk;
mod firmware;
mod gpt;
mod identity;
pub mod layout;
mod partitions;
mod state;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

pub use self::boot_guard::{BootGuard, KERNEL_FILE, LABEL_FILE, STARTER_FILE, label, label_offset, write_label};
pub use self::fat::pristine::Pristine;
pub use self::fat::tree::read as read_fat_tree;
pub use self::fat::write::{FatFile, image as fat_image};
pub use self::fat::{read as read_fat_file, try_read as try_read_fat_file, used_size as fat_used_size};
pub use self::firmware::find_firmware;
pub use self::identity::{DiskId, IMAGE_TABLES_END};
pub use self::partitions::{CARD_SIZE, LARGE_SLOT_SIZE, NEW_DATA, Partition, Partitions, Scheme, VENDOR_AREA, grow};
pub use self::state::BootState;

/// Name of the file that identifies a build. It is in the root of the slot, and in `/etc/husk` of the initramfs.
pub const BUILD_ID: &str = "BUILDID";

/// Size of a sector in bytes.
pub const SECTOR_SIZE: u64 = 512;

/// The content of a sector.
pub type Sector = [u8; SECTOR_SIZE as usize];

/// A block device or an image file.
pub trait Disk {
    /// Reads the sector at a byte offset.
    fn read_sector(&self, offset: u64) -> io::Result<Sector>;

    /// Writes the sector at a byte offset, and returns when it is durable.
    fn write_sector(&self, offset: u64, sector: &Sector) -> io::Result<()>;
}

impl Disk for File {
    fn read_sector(&self, offset: u64) -> io::Result<Sector> {
        let mut sector = [0; _];
        self.read_exact_at(&mut sector, offset)?;
        Ok(sector)
    }

    fn write_sector(&self, offset: u64, sector: &Sector) -> io::Result<()> {
        self.write_all_at(sector, offset)?;
        self.sync_data()
    }
}

/// Writes a sector unless it already has this content.
fn update(disk: &impl Disk, offset: u64, sector: &Sector) -> io::Result<()> {
    if disk.read_sector(offset).is_ok_and(|present| present == *sector) {
        return Ok(());
    }
    disk.write_sector(offset, sector)
}

/// Calls [`update`] for each sector, in order.
fn update_all(disk: &impl Disk, sectors: &[(u64, Sector)]) -> io::Result<()> {
    sectors.iter().try_for_each(|(offset, sector)| update(disk, *offset, sector))
}

fn crc32(bytes: &[u8]) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum()
}

/// Returns the little-endian number in `bytes`.
fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

fn invalid(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
