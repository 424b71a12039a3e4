//! Hardware interfaces that a board provides to the agent.

mod chip;

use core::convert::Infallible;
use core::ops::Range;

use embedded_hal::digital::{InputPin, StatefulOutputPin};
use embedded_hal::i2c::{Error as _, ErrorKind, I2c, Operation};
use husk_mcu_wire::frame::MAX_FRAME;
use husk_mcu_wire::message::Cause;
use husk_mcu_wire::node::Identity;

pub use self::chip::{Chip, Mode, NoEntropy, Overrun, Port};

/// All hardware that the agent uses.
pub struct Hardware<'a> {
    /// Cause of the last reset.
    pub cause: Cause,
    /// The CPU.
    pub processor: &'a dyn Processor,
    /// The monotonic clock.
    pub clock: &'a mut dyn Clock,
    /// Flash memory that holds the bundles and pod records.
    pub flash: &'a mut dyn Flash,
    /// Serial line over which the board is managed.
    pub console: &'a mut dyn Console,
    /// Watchdog that resets the board if the agent hangs.
    pub watchdog: &'a mut dyn Watchdog,
    /// Peripherals, in the order of [`Board::devices`](husk_mcu_wire::Board::devices).
    pub devices: &'a mut [Peripheral<'a>],
}

/// The further hardware of a board whose agent has the feature `node`.
#[derive(Default)]
pub struct NodeHardware<'a> {
    /// A second way to the gateway, besides the console.
    pub uplink: Option<&'a mut dyn Uplink>,
    /// The boot loader.
    pub loader: Option<&'a mut dyn Loader>,
}

/// An authenticated connection to the gateway. It has no interrupt, so the agent polls it. Times are in milliseconds.
pub trait Uplink {
    /// Begins to connect. `boot` is the number of this boot, and `seed` is from the chip's generator, if it has one.
    fn start(&mut self, identity: &Identity, boot: u32, seed: Option<[u8; 32]>);

    /// Does the pending work, and returns the length of the frame that it has stored, if one has arrived.
    fn receive(&mut self, now: u64, frame: &mut [u8; MAX_FRAME]) -> Option<usize>;

    /// Sends a frame, or drops it.
    fn send(&mut self, now: u64, frame: &[u8]);
}

/// The state of a boot loader that swaps the [firmware areas](husk_mcu_wire::node::FirmwareAreas).
pub trait Loader {
    /// Returns whether the next boot would return to the previous firmware.
    fn is_on_trial(&mut self, flash: &mut dyn Flash) -> bool;

    /// Makes the next boot try the staged firmware.
    fn try_staged(&mut self, flash: &mut dyn Flash) -> Result<(), FlashError>;

    /// Keeps the running firmware.
    fn commit(&mut self, flash: &mut dyn Flash) -> Result<(), FlashError>;
}

/// Fault handling and reset.
pub trait Processor {
    /// Runs `work` and catches any CPU fault or panic in it, like `catch_unwind` but without running destructors.
    ///
    /// `guard` is the address of a stack guard, which is [`GUARD`](husk_mcu_wire::admission::GUARD) bytes long. If the
    /// CPU supports it, any access to the guard faults while `work` runs, which detects a stack overflow.
    ///
    /// # Errors
    /// Returns the cause if a fault or a panic aborted `work`.
    ///
    /// # Safety
    /// After an error, nothing that `work` touched may be used or dropped.
    unsafe fn attempt(&self, guard: Option<usize>, work: &mut dyn FnMut()) -> Result<(), Cause>;

    /// Resets the board. `cause` becomes [`Hardware::cause`] on the next boot.
    fn reset(&self, cause: Cause) -> !;

    /// Returns the peak usage of the agent's stack in bytes.
    fn stack_peak(&self) -> usize;
}

/// Monotonic time.
pub trait Clock {
    /// Returns the milliseconds since boot.
    fn now(&self) -> u64;

    /// Returns a monotonic count of microseconds, if there is one. It may stop during a sleep.
    fn micros(&self) -> Option<u64> {
        None
    }

    /// Puts the CPU to sleep until the given time or until the [`Console`] receives a byte, whichever is first.
    fn sleep_until(&mut self, millis: u64);
}

/// A flash write or erase failed.
#[derive(Clone, Copy, Debug)]
pub struct FlashError;

/// Memory-mapped NOR flash that is writable byte by byte. Positions are byte offsets from its start.
pub trait Flash {
    /// Returns the base address of the flash.
    fn address(&self) -> usize;

    /// Erases the [`SECTOR`](husk_mcu_wire::SECTOR) that starts at `at`, setting all its bits.
    fn erase(&mut self, at: usize) -> Result<(), FlashError>;

    /// Returns the smallest number of bytes that can be erased. It divides [`SECTOR`](husk_mcu_wire::SECTOR).
    fn page_size(&self) -> usize {
        husk_mcu_wire::SECTOR
    }

    /// Erases the [page](Self::page_size) that starts at `at`.
    fn erase_page(&mut self, at: usize) -> Result<(), FlashError> {
        self.erase(at)
    }

    /// Programs `bytes` at `at`. Programming can only clear bits.
    fn write(&mut self, at: usize, bytes: &[u8]) -> Result<(), FlashError>;
}

impl dyn Flash + '_ {
    /// Returns the contents of a flash range.
    ///
    /// # Safety
    /// The range must lie within the flash, and must not be erased or written while the slice is in use.
    pub(crate) unsafe fn bytes(&self, range: Range<usize>) -> &'static [u8] {
        // SAFETY: guaranteed by the caller.
        unsafe { core::slice::from_raw_parts((self.address() + range.start) as *const u8, range.len()) }
    }
}

/// A serial line.
pub trait Console {
    /// Returns the next received byte. An implementation must buffer a whole [frame](husk_mcu_wire::frame::MAX_FRAME).
    fn read(&mut self) -> Option<u8>;

    /// Sends a byte.
    fn write(&mut self, byte: u8);
}

/// A watchdog that resets the board unless it is fed. Its timeout must exceed one second plus the time to erase two
/// sectors.
pub trait Watchdog {
    /// Restarts the watchdog's timeout.
    fn feed(&mut self);
}

/// A peripheral that a container can claim.
pub enum Peripheral<'a> {
    /// An output pin. It is driven low while no container holds it.
    Output(&'a mut dyn StatefulOutputPin<Error = Infallible>),
    /// An input pin.
    Input(&'a mut dyn InputPin<Error = Infallible>),
    /// An I2C bus.
    I2c(&'a mut dyn Bus),
}

/// An [`I2c`] bus with its error type erased. It must fail instead of waiting indefinitely for a line that is held low.
pub trait Bus {
    /// Executes a transaction. See [`I2c::transaction`].
    fn transact(&mut self, address: u8, operations: &mut [Operation<'_>]) -> Result<(), ErrorKind>;
}

impl<T: I2c> Bus for T {
    fn transact(&mut self, address: u8, operations: &mut [Operation<'_>]) -> Result<(), ErrorKind> {
        self.transaction(address, operations).map_err(|error| error.kind())
    }
}
