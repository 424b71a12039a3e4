//! Firmware for the nRF52840 DK, based on `embassy-nrf`. **It runs under Renode, but has never run on hardware.**
//!
//! The console is the debugger's serial port (P0.06, P0.08) at 115,200 baud. Without a pin table, `led` is P0.03 and `button` is P0.04, on
//! the pin header, because the kit's own LEDs and buttons are active low. `bus0` has its clock on P0.27 and its data on
//! P0.26.

#![no_std]
#![no_main]

mod clock;
mod console;
mod flash;
mod pins;
mod port;

use cortex_m_rt::entry;
use embassy_nrf::config::{Config, HfclkSource, LfclkSource};
use embassy_nrf::wdt::{self, WatchdogHandle};
use embassy_nrf::{Peri, pac, peripherals};
use husk_mcu::wire::NRF52840;
use husk_mcu::wire::message::Cause;
use husk_mcu::{Hardware, NodeHardware, Watchdog};
use husk_mcu_rt::{Core, arch};

const HERTZ: u32 = 64_000_000;
/// Timeout of the hardware watchdog in seconds.
const WATCHDOG_TIMEOUT: u32 = 20;

struct Wdt(WatchdogHandle);

impl Wdt {
    /// Starts the watchdog, or takes it over after a software reset, which does not stop it.
    fn start(peripheral: Peri<'static, peripherals::WDT>) -> Self {
        let mut config = wdt::Config::default();
        config.timeout_ticks = WATCHDOG_TIMEOUT * clock::TICKS_PER_SECOND;

        // If another program has started it with other settings, it resets the chip, which clears them.
        let (_, [handle]) = wdt::Watchdog::try_new(peripheral, config).expect("the watchdog is free");
        Self(handle)
    }
}

impl Watchdog for Wdt {
    fn feed(&mut self) {
        self.0.pet();
    }
}

/// Returns the reset cause from the chip's reset flags, and clears them.
fn cause() -> Cause {
    let flags = pac::POWER.resetreas().read();
    pac::POWER.resetreas().write_value(flags);
    if flags.dog() { Cause::Watchdog } else { Cause::PowerOn }
}

#[entry]
fn main() -> ! {
    // The internal oscillators are too inaccurate for a serial line and for time.
    let mut config = Config::default();
    config.hfclk_source = HfclkSource::ExternalXtal;
    config.lfclk_source = LfclkSource::ExternalXtal;
    let chip = embassy_nrf::init(config);
    let watchdog = Wdt::start(chip.WDT);
    arch::start(HERTZ, pac::Interrupt::UARTE0 as usize);

    // The instruction cache is off after a reset, and each fetch from the flash then has wait states.
    pac::NVMC.icachecnf().write(|cache| cache.set_cacheen(true));

    let hardware = Hardware {
        cause: husk_mcu_rt::cause().unwrap_or(cause()),
        processor: &Core,
        clock: &mut clock::Uptime::start(chip.RTC0),
        flash: &mut flash::InternalFlash::new(chip.NVMC),
        console: &mut console::Serial::start(chip.UARTE0, chip.P0_08, chip.P0_06),
        watchdog: &mut arch::TicksAnd(watchdog),
        devices: &mut [],
    };
    husk_mcu::run!(NRF52840, hardware, NodeHardware::default(), &mut pins::Pins)
}
