//! I2C and SPI transactions, with one argument per step.

use embedded_hal::i2c::{I2c as _, Operation as I2cOperation};
use embedded_hal::spi::{Operation as SpiOperation, SpiDevice as _};
use husk_guest::devices::{I2c, Spi};

use crate::args::Args;
use crate::error_text;

/// One step of a transaction, with a buffer for the bytes it reads.
#[derive(Debug, PartialEq)]
enum Step {
    Read(Vec<u8>),
    Write(Vec<u8>),
    Transfer(Vec<u8>),
    /// A pause between steps, in nanoseconds.
    Delay(u32),
}

impl Step {
    fn parse(arg: &str) -> Option<Self> {
        let (kind, rest) = arg.split_at_checked(1)?;
        match kind {
            "r" => Some(Self::Read(vec![0; rest.parse::<u16>().ok()?.into()])),
            "w" => Some(Self::Write(parse_hex(rest)?)),
            "x" => Some(Self::Transfer(parse_hex(rest)?)),
            "d" => Some(Self::Delay(rest.parse::<u32>().ok()?.checked_mul(1000)?)),
            _ => None,
        }
    }

    /// Consumes and parses all leading arguments that are steps.
    fn parse_all(args: &mut Args<'_>) -> Vec<Self> {
        std::iter::from_fn(|| Self::parse(args.next_if(|arg| Self::parse(arg).is_some())?)).collect()
    }

    fn print_received(steps: &[Self]) {
        for step in steps {
            if let Self::Read(bytes) | Self::Transfer(bytes) = step {
                println!("{}", bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>());
            }
        }
    }
}

fn parse_hex(digits: &str) -> Option<Vec<u8>> {
    let pairs = digits.as_bytes().chunks(2);
    pairs
        .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).ok().filter(|pair| pair.len() == 2)?, 16).ok())
        .collect()
}

pub(crate) fn i2c(args: &mut Args<'_>) -> Result<(), String> {
    let mut bus = I2c::open(args.require("a bus")?).map_err(error_text)?;
    let address = u8::try_from(args.number("an address")?).map_err(error_text)?;
    let mut steps = Step::parse_all(args);
    let mut operations = Vec::new();
    for step in &mut steps {
        operations.push(match step {
            Step::Read(buffer) => I2cOperation::Read(buffer),
            Step::Write(data) => I2cOperation::Write(data),
            Step::Transfer(_) | Step::Delay(_) => return Err("I2C supports only read and write steps".into()),
        });
    }
    bus.transaction(address, &mut operations).map_err(error_text)?;
    Step::print_received(&steps);
    Ok(())
}

pub(crate) fn spi(args: &mut Args<'_>) -> Result<(), String> {
    let mut device = Spi::open(args.require("a device")?).map_err(error_text)?;
    let mut steps = Step::parse_all(args);
    let mut operations: Vec<_> = steps
        .iter_mut()
        .map(|step| match step {
            Step::Read(buffer) => SpiOperation::Read(buffer),
            Step::Write(data) => SpiOperation::Write(data),
            Step::Transfer(data) => SpiOperation::TransferInPlace(data),
            Step::Delay(ns) => SpiOperation::DelayNs(*ns),
        })
        .collect();
    device.transaction(&mut operations).map_err(error_text)?;
    Step::print_received(&steps);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_parse_as_steps() {
        for (arg, step) in [
            ("r2", Some(Step::Read(vec![0; 2]))),
            ("w00ff", Some(Step::Write(vec![0, 255]))),
            ("w", Some(Step::Write(vec![]))),
            ("x9f", Some(Step::Transfer(vec![0x9f]))),
            ("d5", Some(Step::Delay(5000))),
            ("w0", None),
            ("wxy", None),
            ("r-1", None),
            ("set", None),
            ("", None),
        ] {
            assert_eq!(Step::parse(arg), step, "{arg}");
        }
    }
}
