//! The SD card of a Linux board: its partitions, and the boot state that selects slot A or B.
//!
//! The image builder creates cards with this crate, and process 1 updates them with it. The other reader of the boot
//! state is `boards/linux/u-boot/select.cmd`, or the firmware of a Raspberry Pi.

#![forbid(unsafe_code)]

pub mod fat;
pub mod layout;
mod state;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

pub use self::state::BootState;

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

/// Returns the little-endian number in `bytes`.
fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

fn invalid(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
