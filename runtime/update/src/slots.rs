//! The interface to a board's two system partitions and to its boot loader.

use std::{fmt, io};

use serde::{Deserialize, Serialize};

/// One of the two partitions that hold a system image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Slot {
    /// The slot from which a new card boots.
    A,
    /// The slot that receives the first update.
    B,
}

impl Slot {
    /// Returns the opposite slot.
    #[must_use]
    pub fn other(self) -> Self {
        match self {
            Self::A => Self::B,
            Self::B => Self::A,
        }
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::A => "A",
            Self::B => "B",
        })
    }
}

/// The slots of a board, as opaque byte ranges, and the boot loader's choice between them.
pub trait Slots {
    /// Returns the slot from which the board has booted.
    fn running(&self) -> Slot;

    /// Returns the slot that boots after a reset. If it is not the running one, the board is on trial.
    fn committed(&self) -> io::Result<Slot>;

    /// Returns the size of a slot in bytes.
    fn capacity(&self, slot: Slot) -> u64;

    /// Fills `buffer` with the bytes of a slot that start at `offset`.
    fn read_at(&self, slot: Slot, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Writes all of `bytes` to a slot, starting at `offset`.
    fn write_at(&self, slot: Slot, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes the writes to a slot durable and drops its cache, so that later reads come from the card.
    fn sync(&self, slot: Slot) -> io::Result<()>;

    /// Makes the next boot, and only that one, use `slot`. A power cut may undo this.
    fn boot_once(&self, slot: Slot) -> io::Result<()>;

    /// Makes every boot use `slot`, and cancels [`boot_once`](Self::boot_once). After a power cut during the call,
    /// either the old or the new choice applies.
    fn commit(&self, slot: Slot) -> io::Result<()>;
}
