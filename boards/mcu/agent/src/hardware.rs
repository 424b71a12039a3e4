//! What the agent needs of a board.

use core::ops::Range;

use husk_mcu_wire::message::Cause;

use crate::Device;

/// All of it.
pub struct Hardware<'a> {
    /// Why it has started.
    pub cause: Cause,
    /// Its core.
    pub processor: &'a dyn Processor,
    /// Its time.
    pub clock: &'a mut dyn Clock,
    /// Where bundles and records are.
    pub flash: &'a mut dyn Flash,
    /// The line that it is managed over.
    pub console: &'a mut dyn Console,
    /// What resets it when the agent hangs.
    pub watchdog: &'a mut dyn Watchdog,
    /// In the order of [`Board::devices`](husk_mcu_wire::Board::devices).
    pub devices: &'a mut [Device<'a>],
}

/// Faults and resets.
pub trait Processor {
    /// Does something. Where it can, it forbids the [`GUARD`](husk_mcu_wire::admission::GUARD) bytes at `guard` meanwhile.
    ///
    /// # Errors
    /// A fault or a panic ended it where it was.
    ///
    /// # Safety
    /// After an error nothing that `work` has touched may be used again, nor dropped.
    unsafe fn attempt(&self, guard: Option<usize>, work: &mut dyn FnMut()) -> Result<(), Cause>;

    /// Starts anew, with this as [`Hardware::cause`].
    fn reset(&self, cause: Cause) -> !;

    /// Most bytes of the agent's stack that were in use.
    fn stack_peak(&self) -> usize;
}

/// Monotonic time.
pub trait Clock {
    /// Milliseconds since the start.
    fn now(&self) -> u64;

    /// Lets the core sleep until that time at most, and no longer than until the [`Console`] has a byte.
    fn sleep_until(&mut self, millis: u64);
}

/// The flash could not be changed.
#[derive(Clone, Copy, Debug)]
pub struct FlashError;

/// NOR flash that can be read as memory, and written byte by byte. Places are bytes from its beginning.
pub trait Flash {
    /// The address of its beginning.
    fn address(&self) -> usize;

    /// Sets all bits of the [`SECTOR`](husk_mcu_wire::SECTOR) that begins there.
    fn erase(&mut self, at: usize) -> Result<(), FlashError>;

    /// Clears bits.
    fn write(&mut self, at: usize, bytes: &[u8]) -> Result<(), FlashError>;
}

impl dyn Flash + '_ {
    /// What is there.
    ///
    /// # Safety
    /// It is within the flash, and not erased or written while the answer is in use.
    pub(crate) unsafe fn bytes(&self, range: Range<usize>) -> &'static [u8] {
        // SAFETY: the caller's.
        unsafe { core::slice::from_raw_parts((self.address() + range.start) as *const u8, range.len()) }
    }
}

/// A serial line.
pub trait Console {
    /// The next byte that has come. It keeps a [frame](husk_mcu_wire::frame::MAX_FRAME) of them.
    fn read(&mut self) -> Option<u8>;

    /// Sends a byte.
    fn write(&mut self, byte: u8);
}

/// Resets the board unless it is fed. It has to wait for longer than a second and the erasing of two sectors.
pub trait Watchdog {
    /// The agent is alive.
    fn feed(&mut self);
}
