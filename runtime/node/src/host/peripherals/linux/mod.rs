//! Linux drivers for the configured peripherals.

mod adc;
pub(crate) mod can;
mod divisor;
mod drain;
mod gpio;
mod i2c;
mod line;
mod pwm;
pub(super) mod serial;
mod smbus;
mod spi;
mod sysfs;

use std::fmt::Display;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use husk_engine::{Hardware, Peripheral, PeripheralKind, with_connection_check};
use tokio::io::unix::AsyncFd;

use self::drain::Drainer;
use crate::host::peripherals::config::PeripheralConfiguration;
use crate::host::peripherals::line::LineSettings;
use crate::host::peripherals::pin::PinSettings;
use crate::host::peripherals::simulator;
use crate::host::peripherals::usb::Selector;

/// Creates the peripheral with the given name and configuration.
pub fn peripheral(name: &str, configuration: &PeripheralConfiguration) -> Peripheral {
    peripheral_with_settings(name, configuration, LineSettings::default(), PinSettings::default())
}

/// Like [`peripheral`]. A serial port or a pin gets its settings each time it is opened.
pub(super) fn peripheral_with_settings(
    name: &str,
    configuration: &PeripheralConfiguration,
    line: LineSettings,
    pin: PinSettings,
) -> Peripheral {
    if let Some(address) = configuration.simulator() {
        return simulator::peripheral(address, name, configuration, line, pin);
    }

    let options = Options { line, pin, drainer: Drainer::default() };
    let label = name.split_once('/').map_or(name, |(_, label)| label);
    let kind = configuration.kind();
    let owned = configuration.clone();
    let open = move || open(kind, &owned, &options);

    let PeripheralConfiguration::Serial(port) = configuration else { return Peripheral::new(kind, label, open) };
    let check = serial::availability_check(port.clone(), line);
    Peripheral::with_probe(kind, label, open, check).with_baud_rate(port.baud_rate)
}

/// The inputs of opening a peripheral, besides its `PeripheralConfiguration`.
struct Options {
    line: LineSettings,
    pin: PinSettings,
    drainer: Drainer,
}

fn open(kind: PeripheralKind, configuration: &PeripheralConfiguration, options: &Options) -> Result<Hardware, String> {
    let (configuration, file) = locate(kind, configuration)?;
    let hardware = match &configuration {
        PeripheralConfiguration::Gpio(line) => gpio::open(line, &options.pin)?,
        PeripheralConfiguration::I2c(bus) => i2c::open(bus)?,
        PeripheralConfiguration::Spi(chip) => spi::open(chip)?,
        PeripheralConfiguration::Pwm(channel) => pwm::open(channel)?,
        PeripheralConfiguration::Adc(channel) => adc::open(channel)?,
        PeripheralConfiguration::Serial(port) => serial::open(port, &options.line, options.drainer.clone())?,
    };

    // Hardware that is plugged in again may get the same name, but its file has a new inode.
    let inode = move || std::fs::metadata(&file).ok().map(|file| (file.dev(), file.ino()));
    let opened = inode();
    Ok(with_connection_check(hardware, move || opened.is_some() && inode() == opened))
}

/// Returns the configuration with its USB selector resolved, and the file or directory of the hardware.
pub(super) fn locate(
    kind: PeripheralKind,
    configuration: &PeripheralConfiguration,
) -> Result<(PeripheralConfiguration, PathBuf), String> {
    let mut configuration = configuration.clone();
    let location = configuration.location_mut();
    *location = resolve(kind, location)?;

    let file = match &configuration {
        PeripheralConfiguration::Gpio(line) => line.chip(),
        PeripheralConfiguration::I2c(bus) => bus.path.clone(),
        PeripheralConfiguration::Spi(chip) => chip.path.clone(),
        PeripheralConfiguration::Pwm(channel) => channel.chip(),
        PeripheralConfiguration::Adc(channel) => channel.device(),
        PeripheralConfiguration::Serial(port) => port.path.clone(),
    };
    Ok((configuration, file))
}

/// Returns the current path of the hardware that a USB selector matches. Any other location is returned unchanged.
fn resolve(kind: PeripheralKind, location: &Path) -> Result<PathBuf, String> {
    let failed = with_path(location);
    let Some(selector) = Selector::parse(location).map_err(&failed)? else { return Ok(location.to_owned()) };

    let class = Path::new(match kind {
        PeripheralKind::Gpio => "/sys/bus/gpio/devices",
        PeripheralKind::I2c => "/sys/class/i2c-dev",
        PeripheralKind::Spi => "/sys/class/spidev",
        PeripheralKind::Pwm => "/sys/class/pwm",
        PeripheralKind::Adc => "/sys/bus/iio/devices",
        PeripheralKind::Serial => "/sys/class/tty",
        PeripheralKind::Can => can::INTERFACES,
    });
    let name = selector.find(class).map_err(failed)?;
    Ok(match kind {
        PeripheralKind::Pwm | PeripheralKind::Adc => class.join(name),
        // In sysfs, `!` stands for a slash in the name of a device file.
        _ => Path::new("/dev").join(name.replace('!', "/")),
    })
}

/// Registers a non-blocking file with the current runtime.
fn registered(file: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: the `OwnedFd` owns its descriptor, which stays open and unchanged for its whole lifetime.
    Ok(unsafe { AsyncFd::register(file) }?)
}

/// Returns a function that prefixes an error with the file's path, and adds the remedy for a lack of permission.
fn with_path<E: Display>(path: &Path) -> impl Fn(E) -> String {
    move |error| {
        // The errors of the drivers have several types, which all end with that of the system.
        let message = format!("{}: {error}", path.display());
        let is_denied = message.ends_with(&io::Error::from(rustix::io::Errno::ACCESS).to_string());
        if is_denied { message + "; `husk install` gives the service the groups of its peripherals" } else { message }
    }
}

#[cfg(test)]
mod tests {
    use crate::host::peripherals::settings::PeripheralSettings;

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
            let read =
                husk_api::parse_settings::<PeripheralSettings>(&format!("{{{peripheral}}}")).expect(&peripheral).named;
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
        let read = husk_api::parse_settings::<PeripheralSettings>(&text).expect("valid").named;
        let (name, configured) = read.0.iter().next().expect("one");
        let error = super::peripheral(name, configured).probe().expect_err("the directory never appears").reason;
        assert!(error.contains("pwm2/duty_cycle: No such file"), "{error}");
        assert_eq!(std::fs::read_to_string(chip.path().join("export")).expect("a file"), "2");
    }
}
