//! PWM outputs, through the kernel's sysfs interface.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use embedded_hal::pwm::{ErrorKind, ErrorType, SetDutyCycle};
use husk_engine::{Hardware, note_failure, note_warning};

use super::sysfs;
use crate::host::peripherals::config::PwmChannel;

/// Number of attempts to open an exported channel, while the kernel creates it and udev sets its permissions.
const OPEN_ATTEMPTS: u32 = 50;
const RETRY_DELAY: Duration = Duration::from_millis(10);

struct Channel {
    duty_cycle: PathBuf,
    configuration: PwmChannel,
}

pub(super) fn open(configuration: &PwmChannel) -> Result<Hardware, String> {
    let chip = configuration.chip();
    let dir = chip.join(format!("pwm{}", configuration.channel));
    let duty_cycle = dir.join("duty_cycle");
    if !duty_cycle.exists() {
        sysfs::write(&chip.join("export"), configuration.channel)?;
    }
    wait_for(&duty_cycle)?;
    let safe = configuration.safe_duty();
    let polarity = if configuration.active_low { "inversed" } else { "normal" };

    // Some chips start with inverted polarity, where a duty cycle of 0 would be always on.
    let polarity_before = sysfs::read(&dir.join("polarity")).unwrap_or_else(|_| "normal".to_owned());
    let change = Change {
        period_before_ns: sysfs::read(&dir.join("period"))?,
        period_ns: configuration.period_ns(),
        on_ns: configuration.on_ns(safe),
        polarity: (polarity_before != polarity).then_some(polarity),
    };
    change.apply(|file, value| set(&dir, file, value))?;

    note_warning(&"Linux cannot confirm how the chip rounds `period`; measure it if the load needs an exact frequency");
    Ok(Hardware::pwm(Channel { duty_cycle, configuration: configuration.clone() }, safe))
}

/// Writes an attribute of a channel, and reads it back.
fn set(dir: &Path, file: &str, value: &dyn Display) -> Result<(), String> {
    let path = dir.join(file);
    let value = value.to_string();
    let cause = match sysfs::write(&path, &value).and_then(|()| sysfs::read::<String>(&path)) {
        Ok(actual) if actual == value || is_rounded(&actual, &value) => return Ok(()),
        Ok(actual) => format!("{}: the driver reports {actual} instead of {value}", path.display()),
        Err(error) => error,
    };

    // Many drivers check the settings only when the channel is enabled.
    let fields = if file == "polarity" { "activeLow" } else { "period and activeLow" };
    Err(format!("{cause}; check that the chip supports the configured {fields}"))
}

/// Returns whether a time differs from the wanted one by no more than a chip's resolution can explain.
fn is_rounded(actual: &str, wanted: &str) -> bool {
    let times = actual.parse::<u64>().ok().zip(wanted.parse::<u64>().ok());
    times.is_some_and(|(actual, wanted)| actual.abs_diff(wanted) <= wanted / 20)
}

/// The transition from a channel's current settings to the desired ones.
struct Change {
    /// The current period, or 0 if the channel has never been used.
    period_before_ns: u64,
    period_ns: u64,
    on_ns: u64,
    /// The new polarity, or `None` to keep the current one.
    polarity: Option<&'static str>,
}

impl Change {
    /// Writes the settings in a valid order. After each write the kernel checks that the period is non-zero and not
    /// shorter than the duty cycle.
    fn apply(&self, mut write: impl FnMut(&str, &dyn Display) -> Result<(), String>) -> Result<(), String> {
        let mut times = [("duty_cycle", self.on_ns), ("period", self.period_ns)];
        if self.period_before_ns < self.on_ns.max(1) {
            times.reverse();
        }
        for (file, ns) in times {
            write(file, &ns)?;
        }
        if let Some(polarity) = self.polarity {
            // Some chips reject a polarity change while enabled.
            write("enable", &0)?;
            write("polarity", &polarity)?;
        }
        write("enable", &1)
    }
}

fn wait_for(file: &Path) -> Result<(), String> {
    for _ in 0..OPEN_ATTEMPTS {
        match std::fs::File::options().write(true).open(file) {
            Ok(_) => return Ok(()),
            Err(_) => std::thread::sleep(RETRY_DELAY),
        }
    }
    std::fs::File::options().write(true).open(file).map(drop).map_err(super::with_path(file))
}

impl ErrorType for Channel {
    type Error = ErrorKind;
}

impl SetDutyCycle for Channel {
    fn max_duty_cycle(&self) -> u16 {
        u16::MAX
    }

    fn set_duty_cycle(&mut self, duty: u16) -> Result<(), ErrorKind> {
        let written = sysfs::write(&self.duty_cycle, self.configuration.on_ns(duty));
        written.inspect_err(|error| note_failure(error)).map_err(|_| ErrorKind::Other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A model of the kernel's state for a channel.
    #[derive(Clone, Copy, Debug, PartialEq)]
    struct Kernel {
        period: u64,
        on: u64,
        is_inversed: bool,
        is_enabled: bool,
    }

    impl Kernel {
        fn write(&mut self, file: &str, value: &str) -> Result<(), String> {
            match file {
                "period" => self.period = value.parse().expect("a number"),
                "duty_cycle" => self.on = value.parse().expect("a number"),
                "enable" => self.is_enabled = value == "1",
                "polarity" if !self.is_enabled => self.is_inversed = value == "inversed",
                _ => return Err(format!("{file}: EBUSY")),
            }
            if self.period == 0 || self.on > self.period { Err(format!("{file}: EINVAL")) } else { Ok(()) }
        }
    }

    #[test]
    fn write_order_is_valid_from_any_state() {
        for (period, on) in [(0, 0), (100, 0), (100, 100), (1000, 750), (9000, 0), (9000, 9000)] {
            for (on_ns, is_inversed) in [(0, false), (0, true), (200, false), (200, true), (1000, false)] {
                let before = Kernel { period, on, is_inversed, is_enabled: period != 0 };
                let polarity = is_inversed.then_some("normal");
                let change = Change { period_before_ns: period, period_ns: 1000, on_ns, polarity };
                let mut kernel = before;
                assert_eq!(change.apply(|file, value| kernel.write(file, &value.to_string())), Ok(()), "{before:?}");
                assert_eq!(kernel, Kernel { period: 1000, on: on_ns, is_inversed: false, is_enabled: true });
            }
        }
    }
}
