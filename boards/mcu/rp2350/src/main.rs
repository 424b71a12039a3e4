//! Firmware for the Raspberry Pi Pico 2, based on `embassy-rp`. **It compiles and links, but has never run.**
//!
//! It uses one Cortex-M33 core, in the Secure state. The console is UART0 (GP0, GP1) at 115,200 baud. Without a pin table,
//! `led` is GP25, `button` is GP15, and `bus0` has its clock on GP5 and its data on GP4.

#![no_std]
#![no_main]
#![forbid(unsafe_code)]

mod chip;
mod clock;
mod console;
mod pins;
mod port;

use cortex_m_rt::entry;
use embassy_rp::{clocks, pac};
use husk_mcu::wire::RP2350;
use husk_mcu::wire::message::Cause;
use husk_mcu::{Hardware, NodeHardware};
use husk_mcu_boot::SwapState;
use husk_mcu_rt::{Core, arch};

use self::chip::{AREAS, ChipWatchdog, QspiFlash};

/// Returns the reset cause that the chip has recorded.
fn cause() -> Cause {
    // The boot ROM also uses the watchdog, to start a firmware that it has flashed. A scratch register survives a timeout
    // but not a power cut, so it shows whether this firmware has run before.
    const HAS_RUN: u32 = u32::from_le_bytes(*b"husk");
    let has_run = pac::WATCHDOG.scratch0().read() == HAS_RUN;
    pac::WATCHDOG.scratch0().write_value(HAS_RUN);

    if has_run && pac::WATCHDOG.reason().read().timer() { Cause::Watchdog } else { Cause::PowerOn }
}

#[entry]
fn main() -> ! {
    let chip = embassy_rp::init(Default::default());
    let watchdog = ChipWatchdog::start(chip.WATCHDOG);
    arch::start(clocks::clk_sys_freq(), pac::Interrupt::UART0_IRQ as usize);

    let hardware = Hardware {
        cause: husk_mcu_rt::cause().unwrap_or(cause()),
        processor: &Core,
        clock: &mut clock::Uptime,
        flash: &mut QspiFlash::new(chip.FLASH, &watchdog),
        console: &mut console::Serial::start(chip.UART0, chip.PIN_0, chip.PIN_1),
        watchdog: &mut arch::TicksAnd(&watchdog),
        devices: &mut [],
    };
    let mut loader = SwapState::new(AREAS);
    husk_mcu::run!(
        RP2350,
        hardware,
        NodeHardware { uplink: None, loader: Some(&mut loader) },
        &mut pins::Pins::default()
    )
}
