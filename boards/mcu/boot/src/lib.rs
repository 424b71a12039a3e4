//! A boot loader that swaps the [`FirmwareAreas`] with embassy-boot, and the firmware's interface to it.
//!
//! The loader is a second program of a board's crate, in `loader/`, and an update never replaces it. It records each
//! copied sector, so it resumes a swap or a revert after a power cut. It checks no signature: the running firmware does
//! that before it requests the swap.
//!
//! The loader's memory must lie within the firmware's stack, so that the recorded cause of a reset survives it.

#![no_std]

mod area;
mod state;
mod vectors;

use core::cell::RefCell;

use embassy_boot::{AlignedBuffer, BootLoader, BootLoaderConfig};
use husk_mcu::wire::node::{FIRMWARE_HEADER, FirmwareAreas};
use husk_mcu::{Flash, FlashError, Watchdog};

use self::area::Area;
pub use self::state::SwapState;

/// Number of bytes that are copied at a time.
const COPY_BYTES: usize = 4096;

/// Performs a pending swap, or reverts one that was not committed, and starts the active firmware.
///
/// The watchdog must be running, and keeps running: it resets a firmware that hangs, which reverts one on trial.
///
/// # Safety
/// The CPU must be in its reset state, and the areas must lie within the flash and exclude the caller.
pub unsafe fn boot(areas: FirmwareAreas, flash: &mut dyn Flash, watchdog: &mut dyn Watchdog) -> ! {
    vectors::reset_on_exception();
    let vector_table = flash.address() + areas.active.start + FIRMWARE_HEADER;

    let mut flash = Feeding { flash, watchdog };
    let flash = RefCell::new(&mut flash as &mut dyn Flash);
    let mut loader = BootLoader::new(BootLoaderConfig {
        active: Area::new(&flash, areas.active),
        dfu: Area::new(&flash, areas.staging),
        state: Area::new(&flash, areas.state),
    });
    if loader.prepare_boot(&mut AlignedBuffer([0; COPY_BYTES]).0).is_err() {
        // The active area may hold parts of both firmwares. The next boot repeats the failed step.
        vectors::reset();
    }

    cortex_m::asm::dsb();
    cortex_m::asm::isb();
    // SAFETY: the active area holds a firmware that was flashed or whose signature was verified.
    unsafe { cortex_m::asm::bootload(vector_table as *const u32) }
}

/// A flash that feeds the watchdog with each change, because a swap takes longer than its timeout.
struct Feeding<'a> {
    flash: &'a mut dyn Flash,
    watchdog: &'a mut dyn Watchdog,
}

impl Flash for Feeding<'_> {
    fn address(&self) -> usize {
        self.flash.address()
    }

    fn erase(&mut self, at: usize) -> Result<(), FlashError> {
        self.watchdog.feed();
        self.flash.erase(at)
    }

    fn write(&mut self, at: usize, bytes: &[u8]) -> Result<(), FlashError> {
        self.watchdog.feed();
        self.flash.write(at, bytes)
    }
}
