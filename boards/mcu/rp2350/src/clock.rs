//! Time from the HAL's timer. Unlike a count of SysTick interrupts, it keeps running while a flash erase masks them.

use embassy_time::Instant;
use husk_mcu::Clock;
use husk_mcu_rt::arch;

/// The agent's clock.
pub(crate) struct Uptime;

impl Clock for Uptime {
    fn now(&self) -> u64 {
        Instant::now().as_millis()
    }

    fn micros(&self) -> Option<u64> {
        Some(Instant::now().as_micros())
    }

    fn sleep_until(&mut self, millis: u64) {
        // SysTick wakes the CPU every millisecond.
        arch::sleep_while(|| self.now() < millis);
    }
}
