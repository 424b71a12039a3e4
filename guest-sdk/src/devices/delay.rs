//! Delays for embedded-hal drivers.

use core::time::Duration;

use embedded_hal::delay::DelayNs;

use crate::time;

/// A `DelayNs` implementation that sleeps. It does not need a resource claim.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delay;

impl DelayNs for Delay {
    fn delay_ns(&mut self, ns: u32) {
        time::sleep(Duration::from_nanos(ns.into()));
    }

    fn delay_us(&mut self, us: u32) {
        time::sleep(Duration::from_micros(us.into()));
    }

    fn delay_ms(&mut self, ms: u32) {
        time::sleep(Duration::from_millis(ms.into()));
    }
}
