//! The pins of the I2C bus.

use embassy_rp::Peri;
use embassy_rp::gpio::{Level, OutputOpenDrain, Pin};
use embassy_time::{Duration, block_for};
use husk_mcu_rt::i2c::{HALF_PERIOD_MICROS, Lines};

pub(crate) struct Pins {
    clock: OutputOpenDrain<'static>,
    data: OutputOpenDrain<'static>,
}

impl Pins {
    pub(crate) fn new(clock: Peri<'static, impl Pin>, data: Peri<'static, impl Pin>) -> Self {
        let mut clock = OutputOpenDrain::new(clock, Level::High);
        let mut data = OutputOpenDrain::new(data, Level::High);

        // This also disables the pull-down resistors, which are enabled after a reset.
        clock.set_pullup(true);
        data.set_pullup(true);
        Self { clock, data }
    }
}

impl Lines for Pins {
    fn set_clock(&mut self, is_high: bool) {
        self.clock.set_level(is_high.into());
    }

    fn set_data(&mut self, is_high: bool) {
        self.data.set_level(is_high.into());
    }

    fn clock(&self) -> bool {
        self.clock.is_high()
    }

    fn data(&self) -> bool {
        self.data.is_high()
    }

    fn wait(&mut self) {
        // The timer counts microseconds, and its next step may be immediate.
        block_for(Duration::from_micros(u64::from(HALF_PERIOD_MICROS) + 1));
    }
}
