//! The pins of the I2C bus.

use embassy_nrf::Peri;
use embassy_nrf::gpio::{Flex, OutputDrive, Pin, Pull};
use husk_mcu_rt::i2c::{HALF_PERIOD_MICROS, Lines};

pub(crate) struct Pins {
    clock: Flex<'static>,
    data: Flex<'static>,
}

impl Pins {
    pub(crate) fn new(clock: Peri<'static, impl Pin>, data: Peri<'static, impl Pin>) -> Self {
        Self { clock: open_drain(Flex::new(clock)), data: open_drain(Flex::new(data)) }
    }
}

fn open_drain(mut pin: Flex<'static>) -> Flex<'static> {
    pin.set_high();
    pin.set_as_input_output(Pull::Up, OutputDrive::Standard0Disconnect1);
    pin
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
        cortex_m::asm::delay(HALF_PERIOD_MICROS * (crate::HERTZ / 1_000_000));
    }
}
