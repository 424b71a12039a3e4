//! Boot loader for the RP2350. **It compiles and links, but has never run.**

#![no_std]
#![no_main]

#[path = "../src/chip.rs"]
mod chip;

use cortex_m_rt::entry;
// This crate provides the panic handler and the critical section.
use husk_mcu_rt as _;

use self::chip::{AREAS, ChipWatchdog, QspiFlash};

#[entry]
fn main() -> ! {
    // The watchdog counts ticks of a clock that this starts.
    let chip = embassy_rp::init(Default::default());
    let watchdog = ChipWatchdog::start(chip.WATCHDOG);
    let mut flash = QspiFlash::new(chip.FLASH, &watchdog);

    // SAFETY: no interrupt source is active, and the loader's sector precedes the areas.
    unsafe { husk_mcu_boot::boot(AREAS, &mut flash, &mut &watchdog) }
}
