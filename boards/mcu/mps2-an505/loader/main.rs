//! Boot loader for QEMU's MPS2 board with a Cortex-M33.

#![no_std]
#![no_main]

#[path = "../src/chip.rs"]
mod chip;

use cortex_m_rt::entry;
use husk_mcu::wire::MPS2_AN505;
use husk_mcu_rt::emulated::FileFlash;

use self::chip::{AREAS, FLASH, SecureWatchdog};

#[entry]
fn main() -> ! {
    let mut watchdog = SecureWatchdog::start();
    let mut flash = FileFlash::open(&MPS2_AN505, FLASH);
    flash.reload(AREAS.active).expect("flash.bin");

    // SAFETY: the CPU has just been reset, and the loader's sector precedes the areas.
    unsafe { husk_mcu_boot::boot(AREAS, &mut flash, &mut watchdog) }
}
