//! An SPI controller in software, which works on any pins.

use husk_mcu_wire::pins::{NO_PIN, Spi};

use super::{INVALID, TOO_LONG};
use crate::Chip;
use crate::memory::{BadAddress, Memory};

/// Limits of a transaction, during which nothing else runs. The duration is that of its delays and nominal clock periods.
const MAX_STEPS: usize = 8;
const MAX_BYTES: u32 = 1024;
const MAX_MICROS: u32 = 100_000;

// Step kinds of `husk-devices.h`.
const READ: u32 = 0;
const WRITE: u32 = 1;
const TRANSFER: u32 = 2;
const DELAY: u32 = 3;

/// Executes a transaction. The device is selected only if all steps are valid.
pub(super) fn transact(
    chip: &mut dyn Chip,
    spi: &Spi,
    array: u32,
    count: u32,
    memory: &mut Memory<'_>,
) -> Result<i32, BadAddress> {
    // The steps are copied, because a read could overwrite them.
    let mut steps = [[0; 3]; MAX_STEPS];
    let Some(steps) = steps.get_mut(..count as usize) else { return Ok(TOO_LONG) };
    let mut bytes = 0;
    let mut micros = 0;

    for (index, step) in steps.iter_mut().enumerate() {
        *step = memory.record(array, index as u32)?;
        match *step {
            [READ | WRITE | TRANSFER, at, length] => bytes += memory.bytes(at, length)?.len() as u32,
            [DELAY, _, nanos] => micros += nanos.div_ceil(1000),
            _ => return Ok(INVALID),
        }
    }
    if bytes > MAX_BYTES || micros + bytes * 16 * u32::from(spi.half_period_micros) > MAX_MICROS {
        return Ok(TOO_LONG);
    }

    // Another device on the bus may have left the clock at the other level.
    drive(chip, spi, spi.sck, spi.mode & 2 != 0);
    drive(chip, spi, spi.cs, false);
    for &[kind, at, length] in &*steps {
        if kind == DELAY {
            chip.delay(length.div_ceil(1000));
            continue;
        }

        for byte in memory.bytes(at, length)? {
            let received = exchange(chip, spi, if kind == READ { 0 } else { *byte });
            if kind != WRITE {
                *byte = received;
            }
        }
    }

    drive(chip, spi, spi.sck, spi.mode & 2 != 0);
    drive(chip, spi, spi.cs, true);
    Ok(0)
}

/// Sends a byte and returns the received one. The clock is left at the level that follows the sampling edge.
fn exchange(chip: &mut dyn Chip, spi: &Spi, byte: u8) -> u8 {
    let samples_on_rise = matches!(spi.mode, 0 | 3);
    let mut received = 0;

    for index in 0..8 {
        let shift = if spi.is_lsb_first { index } else { 7 - index };
        chip.set(spi.sck, !samples_on_rise);
        drive(chip, spi, spi.mosi, byte >> shift & 1 == 1);

        received |= u8::from(spi.miso != NO_PIN && chip.get(spi.miso)) << shift;
        drive(chip, spi, spi.sck, samples_on_rise);
    }
    received
}

/// Sets a pin, and waits for half a clock period.
fn drive(chip: &mut dyn Chip, spi: &Spi, pin: u8, is_high: bool) {
    if pin != NO_PIN {
        chip.set(pin, is_high);
    }
    chip.delay(spi.half_period_micros.into());
}
