//! Time from RTC0. SysTick cannot provide it on this chip, because it stops while the CPU sleeps.

use core::cell::Cell;

use embassy_nrf::peripherals::RTC0;
use embassy_nrf::rtc::{CompareChannel, Interrupt, Rtc};
use embassy_nrf::{Peri, interrupt, pac};
use husk_mcu::Clock;
use husk_mcu_rt::arch;

/// Frequency of the low-frequency clock.
pub(crate) const TICKS_PER_SECOND: u32 = 32_768;
/// The counter has 24 bits.
const MASK: u32 = (1 << 24) - 1;
/// Minimum distance of an alarm in ticks. One that is less than two ahead of the counter may not fire, and the counter
/// may advance while it is set.
const MIN_ALARM: u64 = 3;

/// The agent's clock. The counter wraps every 512 s, and the agent reads the clock far more often.
pub(crate) struct Uptime {
    rtc: Rtc<'static>,
    ticks: Cell<u64>,
}

impl Uptime {
    pub(crate) fn start(peripheral: Peri<'static, RTC0>) -> Self {
        let mut rtc = Rtc::new(peripheral, 0).expect("a valid prescaler");
        rtc.enable_interrupt(Interrupt::Compare0, true);
        rtc.enable();
        Self { rtc, ticks: Cell::new(0) }
    }

    fn ticks(&self) -> u64 {
        let elapsed = self.rtc.read().wrapping_sub(self.ticks.get() as u32) & MASK;
        self.ticks.update(|ticks| ticks + u64::from(elapsed));
        self.ticks.get()
    }
}

impl Clock for Uptime {
    fn now(&self) -> u64 {
        self.ticks() * 1000 / u64::from(TICKS_PER_SECOND)
    }

    fn micros(&self) -> Option<u64> {
        arch::Ticks.micros()
    }

    fn sleep_until(&mut self, millis: u64) {
        let end = millis.saturating_mul(TICKS_PER_SECOND.into()).div_ceil(1000);
        arch::sleep_while(|| {
            let now = self.ticks();
            let alarm = end.clamp(now + MIN_ALARM, now + u64::from(MASK / 2));
            now < end && self.rtc.set_compare(CompareChannel::_0, alarm as u32 & MASK).is_ok()
        });
    }
}

/// Acknowledges the alarm, whose only purpose is to wake the CPU.
#[interrupt]
fn RTC0() {
    pac::RTC0.events_compare(0).write_value(0);
}
