//! The hardware that both the firmware and the boot loader use.

use core::cell::RefCell;

use embassy_rp::flash::{self, Blocking, ERASE_SIZE, FLASH_BASE};
use embassy_rp::peripherals::{FLASH, WATCHDOG};
use embassy_rp::{Peri, watchdog};
use embassy_time::Duration;
use husk_mcu::wire::node::{self, FirmwareAreas};
use husk_mcu::wire::{RP2350, SECTOR};
use husk_mcu::{Flash, FlashError, Watchdog};

pub(crate) const AREAS: FirmwareAreas = FirmwareAreas::of(&RP2350).expect("the board has a boot loader");

const FLASH_SIZE: usize = node::flash_size(&RP2350);
/// Timeout of the hardware watchdog, which is nearly the longest that it supports.
const TIMEOUT: Duration = Duration::from_secs(16);

/// The hardware watchdog.
pub(crate) struct ChipWatchdog(RefCell<watchdog::Watchdog>);

impl ChipWatchdog {
    /// Starts the watchdog, or restarts its timeout.
    pub(crate) fn start(peripheral: Peri<'static, WATCHDOG>) -> Self {
        let mut watchdog = watchdog::Watchdog::new(peripheral);
        watchdog.start(TIMEOUT);
        Self(RefCell::new(watchdog))
    }
}

impl Watchdog for &ChipWatchdog {
    fn feed(&mut self) {
        self.0.borrow_mut().feed(TIMEOUT);
    }
}

/// The QSPI flash. Interrupts are masked while it changes, because the code runs from it.
pub(crate) struct QspiFlash<'a> {
    flash: flash::Flash<'static, FLASH, Blocking, FLASH_SIZE>,
    watchdog: &'a ChipWatchdog,
}

impl<'a> QspiFlash<'a> {
    pub(crate) fn new(peripheral: Peri<'static, FLASH>, watchdog: &'a ChipWatchdog) -> Self {
        Self { flash: flash::Flash::new_blocking(peripheral), watchdog }
    }
}

impl Flash for QspiFlash<'_> {
    fn address(&self) -> usize {
        FLASH_BASE as usize
    }

    fn erase(&mut self, at: usize) -> Result<(), FlashError> {
        (at..at + SECTOR).step_by(ERASE_SIZE).try_for_each(|page| self.erase_page(page))
    }

    fn page_size(&self) -> usize {
        ERASE_SIZE
    }

    fn erase_page(&mut self, at: usize) -> Result<(), FlashError> {
        // A worn flash can take longer for two of Husk's sectors than the watchdog's timeout.
        self.watchdog.feed();
        self.flash.blocking_erase(at as u32, (at + ERASE_SIZE) as u32).map_err(|_| FlashError)
    }

    fn write(&mut self, at: usize, bytes: &[u8]) -> Result<(), FlashError> {
        self.flash.blocking_write(at as u32, bytes).map_err(|_| FlashError)
    }
}
