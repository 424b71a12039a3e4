//! The parts of the flash that only a node has.
//!
//! ```text
//! firmware … identity key | slot A | slot B | state | places | staged firmware | state of the boot loader
//! ```

use core::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{Board, SECTOR};

/// Number of firmware sectors from which a board is a node, and from which it also has a boot loader.
const NODE_SECTORS: usize = 6;
const LOADER_SECTORS: usize = 8;
/// Size of the header of a firmware update in bytes. The program follows, which keeps its vector table aligned.
pub const FIRMWARE_HEADER: usize = 1024;

const IDENTITY_MAGIC: [u8; 8] = *b"HUSKID\x00\x01";
const IDENTITY_BYTES: usize = 128;

/// Returns whether the board's firmware has room for the code of a node.
pub const fn has_room(board: &Board) -> bool {
    board.firmware_sectors >= NODE_SECTORS
}

/// Returns the number of places. The one beyond the number of pods takes a replacement while the old pod runs.
pub const fn places(board: &Board) -> usize {
    if board.pods < super::MAX_PLACES { board.pods + 1 } else { super::MAX_PLACES }
}

/// Returns the flash range of a place.
pub const fn place(board: &Board, index: usize) -> Range<usize> {
    let start = board.state().end + index * SECTOR;
    start..start + SECTOR
}

/// Returns the size of the flash that a node uses.
pub const fn flash_size(board: &Board) -> usize {
    match FirmwareAreas::of(board) {
        Some(areas) => areas.state.end,
        None => place(board, places(board)).start,
    }
}

/// The flash ranges of a board with a boot loader, which has the first sector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirmwareAreas {
    /// The running firmware, with its header. It excludes the sector of the keys.
    pub active: Range<usize>,
    /// The next or the previous firmware. The swap needs one more sector than `active` has.
    pub staging: Range<usize>,
    /// The progress of the swap.
    pub state: Range<usize>,
}

impl FirmwareAreas {
    /// Returns the areas, if the board has a boot loader.
    pub const fn of(board: &Board) -> Option<Self> {
        if board.firmware_sectors < LOADER_SECTORS {
            return None;
        }

        let start = place(board, places(board)).start;
        let end = start + (board.firmware_sectors - 1) * SECTOR;
        Some(Self { active: SECTOR..board.key().end - SECTOR, staging: start..end, state: end..end + SECTOR })
    }
}

/// What makes one device a node. It is written with the firmware, and never changes.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The public name of the device, which is derived from `secret`.
    pub id: [u8; 16],
    /// The device's X25519 key.
    pub secret: [u8; 32],
    /// The Ed25519 key that signs [orders](super::Order).
    pub gateway_key: [u8; 32],
    /// The IPv4 address and the port to which a board with Ethernet connects. 0.0.0.0 stands for the router.
    pub gateway_address: Option<([u8; 4], u16)>,
}

impl Identity {
    /// Returns the flash range of the identity, which precedes the owner's key.
    pub const fn range(board: &Board) -> Range<usize> {
        board.key().start - IDENTITY_BYTES..board.key().start
    }

    /// Parses the content of that range.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes.strip_prefix(&IDENTITY_MAGIC)?).ok()
    }

    /// Returns the content of that range.
    pub fn to_bytes(&self) -> [u8; IDENTITY_BYTES] {
        let mut bytes = [0xff; _];
        // The encoding has at most 96 bytes.
        let _ = postcard::to_slice(&(IDENTITY_MAGIC, self), &mut bytes);
        bytes
    }
}
