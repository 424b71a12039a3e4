//! Linux drivers for the configured peripherals.

mod adc;
mod gpio;
mod i2c;
mod pwm;
pub(super) mod serial;
mod spi;
mod sysfs;

use std::fmt::Display;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use husk_engine::{Hardware, Peripheral, PeripheralKind};
use tokio::io::unix::AsyncFd;

use crate::host::peripherals::config::PeripheralConfiguration;

/// Creates the peripheral with the given name and configuration.
pub fn peripheral(name: &str, configuration: &PeripheralConfiguration) -> Peripheral {
    let label = name.split_once('/').map_or(name, |(_, label)| label);
    let configuration = configuration.clone();
    let kind = match &configuration {
        PeripheralConfiguration::Gpio(_) => PeripheralKind::Gpio,
        PeripheralConfiguration::I2c(_) => PeripheralKind::I2c,
        PeripheralConfiguration::Spi(_) => PeripheralKind::Spi,
        PeripheralConfiguration::Pwm(_) => PeripheralKind::Pwm,
        PeripheralConfiguration::Adc(_) => PeripheralKind::Adc,
        PeripheralConfiguration::Serial(port) => {
            let check = serial::availability_check(port.clone());
            return Peripheral::with_probe(PeripheralKind::Serial, label, move || open(&configuration), check);
        }
    };
    Peripheral::new(kind, label, move || open(&configuration))
}

fn open(configuration: &PeripheralConfiguration) -> Result<Hardware, String> {
    match configuration {
        PeripheralConfiguration::Gpio(line) => gpio::open(line),
        PeripheralConfiguration::I2c(bus) => i2c::open(bus),
        PeripheralConfiguration::Spi(chip) => spi::open(chip),
        PeripheralConfiguration::Pwm(channel) => pwm::open(channel),
        PeripheralConfiguration::Adc(channel) => adc::open(channel),
        PeripheralConfiguration::Serial(port) => serial::open(port),
    }
}

/// Registers a non-blocking file with the current runtime.
fn registered(file: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: the `OwnedFd` owns its descriptor, which stays open and unchanged for its whole lifetime.
    Ok(unsafe { AsyncFd::register(file) }?)
}

/// Returns a function that prefixes an error with the file's path.
fn with_path<E: Display>(path: &Path) -> impl Fn(E) -> String {
    move |error| format!("{}: {error}", path.display())
}

#[cfg(test)]
mod tests {
    use crate::host::peripherals::config::NamedPeripherals;

    // spec: RES-14
    #[test]
    fn open_errors_name_the_path_and_cause() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let (file, dir) = (file.path().display(), file.path().parent().expect("a directory").display());
        for (peripheral, expected) in [
            (
                "gpio.husk.dev/a: {chip: /nowhere/gpiochip0, line: 1, direction: output}".into(),
                "/nowhere/gpiochip0: No such file",
            ),
            (
                format!("gpio.husk.dev/a: {{chip: {file}, line: 1, direction: input}}"),
                ": not a GPIO chip: Inappropriate ioctl",
            ),
            ("i2c.husk.dev/a: {path: /nowhere/i2c-1}".into(), "/nowhere/i2c-1: No such file"),
            (format!("i2c.husk.dev/a: {{path: {file}}}"), ": ENOTTY"),
            ("spi.husk.dev/a: {path: /nowhere/spidev0.0}".into(), "/nowhere/spidev0.0: No such file"),
            (format!("spi.husk.dev/a: {{path: {file}}}"), ": Inappropriate ioctl"),
            ("pwm.husk.dev/a: {chip: /nowhere/pwmchip0, period: 1ms}".into(), "/nowhere/pwmchip0/export: No such file"),
            (
                "adc.husk.dev/a: {device: /nowhere/iio, channel: voltage0}".into(),
                "/nowhere/iio/in_voltage0_raw: No such file",
            ),
            (format!("adc.husk.dev/a: {{device: {file}, channel: voltage0}}"), "/in_voltage0_raw: Not a directory"),
            ("serial.husk.dev/a: {path: /nowhere/ttyS9}".into(), "/nowhere/ttyS9: No such file"),
            (format!("serial.husk.dev/a: {{path: {file}}}"), ": Inappropriate ioctl"),
            (format!("serial.husk.dev/a: {{path: {dir}}}"), ": Is a directory"),
        ] {
            let read = husk_api::parse_settings::<NamedPeripherals>(&format!("{{{peripheral}}}")).expect(&peripheral);
            let (name, configured) = read.0.iter().next().expect("one");
            let error = super::peripheral(name, configured).probe().expect_err(&peripheral).reason;
            assert!(error.contains(expected), "{peripheral}: {error}");
        }
    }

    #[test]
    fn missing_pwm_channel_is_exported() {
        let chip = tempfile::tempdir().expect("a directory");
        std::fs::write(chip.path().join("export"), "").expect("written");
        let text = format!("pwm.husk.dev/a: {{chip: {}, channel: 2, period: 1us}}", chip.path().display());
        let read = husk_api::parse_settings::<NamedPeripherals>(&text).expect("valid");
        let (name, configured) = read.0.iter().next().expect("one");
        let error = super::peripheral(name, configured).probe().expect_err("the directory never appears").reason;
        assert!(error.contains("pwm2/duty_cycle: No such file"), "{error}");
        assert_eq!(std::fs::read_to_string(chip.path().join("export")).expect("a file"), "2");
    }
}
