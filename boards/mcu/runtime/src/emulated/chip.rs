//! The chip of QEMU's boards. Only its UART is a device of the emulator.

use core::sync::atomic::Ordering::Relaxed;

use embedded_hal::i2c::{ErrorKind, I2c as _, Operation};
use husk_mcu::{Chip, Clock, NoEntropy, Port};
use husk_mcu_wire::pins::{Device, Serial};
use semihosting::fs::File;
use semihosting::io::Read as _;

use super::{IS_HIGH, Lm75};

/// Pins of which each even one is wired to the next, an [`Lm75`] on every I2C bus that pin 0 heats, and an ADC with fixed
/// voltages. Its generator is the host's, unless QEMU's working directory has a file `no-generator`.
pub struct SimulatedChip<C, F> {
    marker: &'static [u8],
    clock: C,
    open_port: F,
    /// Bit set of the wires that are high.
    wires: u32,
    sensor: Lm75,
}

impl<C, F: Fn(Serial) -> Option<&'static dyn Port>> SimulatedChip<C, F> {
    /// Returns a chip whose wires are low.
    pub fn new(marker: &'static [u8], clock: C, open_port: F) -> Self {
        Self { marker, clock, open_port, wires: 0, sensor: Lm75::default() }
    }
}

impl<C: Clock, F: Fn(Serial) -> Option<&'static dyn Port>> Chip for SimulatedChip<C, F> {
    fn marker(&self) -> &'static [u8] {
        self.marker
    }

    fn default_device(&self, index: usize) -> Option<Device<'static>> {
        Device::standard(index, [0, 1, 2, 3])
    }

    fn set(&mut self, pin: u8, is_high: bool) {
        self.wires = self.wires & !(1 << (pin / 2)) | u32::from(is_high) << (pin / 2);
        IS_HIGH.store(self.get(0), Relaxed);
    }

    fn get(&self, pin: u8) -> bool {
        self.wires >> (pin / 2) & 1 == 1
    }

    fn delay(&mut self, micros: u32) {
        let end = self.clock.micros().map(|start| start + u64::from(micros) + 1);
        while self.clock.micros() < end {}
    }

    fn transact(&mut self, _: [u8; 2], address: u8, operations: &mut [Operation<'_>]) -> Result<(), ErrorKind> {
        self.sensor.transaction(address, operations)
    }

    fn sample(&mut self, channel: u8) -> Option<i16> {
        Some(512 + 1024 * i16::from(channel))
    }

    fn open_port(&mut self, settings: Serial) -> Option<&'static dyn Port> {
        (self.open_port)(settings)
    }

    fn fill_random(&mut self, bytes: &mut [u8]) -> Result<(), NoEntropy> {
        if File::open(c"no-generator").is_ok() {
            return Err(NoEntropy);
        }
        File::open(c"/dev/urandom").and_then(|mut file| file.read_exact(bytes)).map_err(|_| NoEntropy)
    }
}
