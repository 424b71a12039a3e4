//! Time from TIM2, a 32-bit counter of microseconds. Unlike a count of SysTick interrupts, it keeps running while a
//! flash erase stalls the CPU.

use core::cell::Cell;

use husk_mcu::Clock;
use husk_mcu_rt::arch;
use stm32f4xx_hal::pac::TIM2;
use stm32f4xx_hal::rcc::{Enable as _, Rcc};

/// Starts the counter.
pub(crate) fn start(timer: &TIM2, rcc: &mut Rcc) {
    TIM2::enable(rcc);
    let prescaler = rcc.clocks.timclk1().raw() / 1_000_000 - 1;
    timer.psc().write(|psc| psc.psc().set(prescaler as u16));
    timer.arr().write(|arr| arr.arr().set(u32::MAX));
    // The prescaler takes effect at the next update event.
    timer.egr().write(|egr| egr.ug().set_bit());
    timer.cr1().modify(|_, cr1| cr1.cen().set_bit());
}

/// Busy-waits for at least the given number of microseconds.
pub(crate) fn delay(timer: &TIM2, micros: u32) {
    let start = timer.cnt().read().bits();
    while timer.cnt().read().bits().wrapping_sub(start) <= micros {}
}

/// The agent's clock. The counter wraps every 71 minutes, and the agent reads the clock far more often.
pub(crate) struct Uptime<'a> {
    timer: &'a TIM2,
    micros: Cell<u64>,
}

impl<'a> Uptime<'a> {
    pub(crate) fn new(timer: &'a TIM2) -> Self {
        Self { timer, micros: Cell::new(0) }
    }
}

impl Clock for Uptime<'_> {
    fn now(&self) -> u64 {
        let elapsed = self.timer.cnt().read().bits().wrapping_sub(self.micros.get() as u32);
        self.micros.update(|micros| micros + u64::from(elapsed));
        self.micros.get() / 1000
    }

    fn micros(&self) -> Option<u64> {
        self.now();
        Some(self.micros.get())
    }

    fn sleep_until(&mut self, millis: u64) {
        let remaining = millis.saturating_sub(self.now());
        arch::Ticks.sleep_until(arch::Ticks.now().saturating_add(remaining));
    }
}
