//! Helpers for the implementations of [`Chip`].

use embedded_hal::i2c::I2c as _;
pub use embedded_hal::i2c::{ErrorKind, Operation};
use husk_mcu::Chip;

use crate::i2c::{Controller, HALF_PERIOD_MICROS, Lines};

/// Polls a condition for at least `micros` microseconds, and returns whether it has become true.
pub fn wait_for(chip: &mut dyn Chip, micros: u32, condition: &dyn Fn() -> bool) -> bool {
    (0..micros).any(|_| {
        chip.delay(1);
        condition()
    })
}

/// Implements [`Chip::transact`] with the chip's pins.
pub fn transact(
    chip: &mut impl Chip,
    [scl, sda]: [u8; 2],
    address: u8,
    operations: &mut [Operation<'_>],
) -> Result<(), ErrorKind> {
    Controller::new(Pins { chip, scl, sda }).transaction(address, operations)
}

struct Pins<'a, C> {
    chip: &'a mut C,
    scl: u8,
    sda: u8,
}

impl<C: Chip> Lines for Pins<'_, C> {
    fn set_clock(&mut self, is_high: bool) {
        self.chip.set(self.scl, is_high);
    }

    fn set_data(&mut self, is_high: bool) {
        self.chip.set(self.sda, is_high);
    }

    fn clock(&self) -> bool {
        self.chip.get(self.scl)
    }

    fn data(&self) -> bool {
        self.chip.get(self.sda)
    }

    fn wait(&mut self) {
        self.chip.delay(HALF_PERIOD_MICROS);
    }
}
