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

use husk_engine::{Device, DeviceKind, Hardware};
use tokio::io::unix::AsyncFd;

use crate::host::peripherals::config::DeviceConfiguration;

/// Creates the peripheral with the given name and configuration.
pub fn device(name: &str, configuration: &DeviceConfiguration) -> Device {
    let label = name.split_once('/').map_or(name, |(_, label)| label);
    let configuration = configuration.clone();
    let kind = match &configuration {
        DeviceConfiguration::Gpio(_) => DeviceKind::Gpio,
        DeviceConfiguration::I2c(_) => DeviceKind::I2c,
        DeviceConfiguration::Spi(_) => DeviceKind::Spi,
        DeviceConfiguration::Pwm(_) => DeviceKind::Pwm,
        DeviceConfiguration::Adc(_) => DeviceKind::Adc,
        DeviceConfiguration::Serial(port) => {
            let look = serial::look(port.clone());
            return Device::with_look(DeviceKind::Serial, label, move || open(&configuration), look);
        }
    };
    Device::new(kind, label, move || open(&configuration))
}

fn open(configuration: &DeviceConfiguration) -> Result<Hardware, String> {
    match configuration {
        DeviceConfiguration::Gpio(line) => gpio::open(line),
        DeviceConfiguration::I2c(bus) => i2c::open(bus),
        DeviceConfiguration::Spi(chip) => spi::open(chip),
        DeviceConfiguration::Pwm(channel) => pwm::open(channel),
        DeviceConfiguration::Adc(channel) => adc::open(channel),
        DeviceConfiguration::Serial(port) => serial::open(port),
    }
}

/// Registers a non-blocking file with the current runtime.
fn registered(file: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: the `OwnedFd` owns its descriptor, which stays open and unchanged for its whole lifetime.
    Ok(unsafe { AsyncFd::register(file) }?)
}

/// Returns a function that prefixes an error with the file's path.
fn about<E: Display>(path: &Path) -> impl Fn(E) -> String {
    move |error| format!("{}: {error}", path.display())
}

#[cfg(test)]
mod tests {
    use crate::host::peripherals::config::NamedDevices;

    // spec: RES-14
    #[test]
    fn open_errors_name_the_path_and_cause() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let (file, folder) = (file.path().display(), file.path().parent().expect("a directory").display());
        for (device, said) in [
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
            (format!("serial.husk.dev/a: {{path: {folder}}}"), ": Is a directory"),
        ] {
            let read = husk_api::settings::<NamedDevices>(&format!("{{{device}}}")).expect(&device);
            let (name, configured) = read.0.iter().next().expect("one");
            let error = super::device(name, configured).check().expect_err(&device);
            assert!(error.contains(said), "{device}: {error}");
        }
    }

    #[test]
    fn missing_pwm_channel_is_exported() {
        let chip = tempfile::tempdir().expect("a directory");
        std::fs::write(chip.path().join("export"), "").expect("written");
        let text = format!("pwm.husk.dev/a: {{chip: {}, channel: 2, period: 1us}}", chip.path().display());
        let read = husk_api::settings::<NamedDevices>(&text).expect("valid");
        let (name, configured) = read.0.iter().next().expect("one");
        let error = super::device(name, configured).check().expect_err("nobody makes it");
        assert!(error.contains("pwm2/duty_cycle: No such file"), "{error}");
        assert_eq!(std::fs::read_to_string(chip.path().join("export")).expect("a file"), "2");
    }
}
