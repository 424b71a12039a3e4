//! Settings from environment variables.

use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use guest_support::duration;

pub(crate) const USAGE: &str = "\
usage: edge-gateway calibrate | ship | run | tail      configured by environment variables:
  SENSOR=bus0                     i2c.husk.dev/bus0, which the container claims
  ADDRESS=72                      I2C address of the sensor, 72 to 79
  RELAY=relay-1                   gpio.husk.dev/relay-1, which the container claims
  ON_ABOVE=26 OFF_BELOW=24        degrees Celsius
  PERIOD=1s                       interval between readings
  PORT=8080                       port for /healthz and /metrics
  CALIBRATION=/calibration        directory in which `calibrate` stores the offset
  REFERENCE=                      true temperature during `calibrate`, if known
  SAMPLES=5                       number of samples that `calibrate` takes
  SPOOL=/spool                    directory that passes readings from `run` to `ship`
  DATA=/data                      directory to which `ship` writes the readings
  FILE_BYTES=65536 FILES=4        maximum size and number of the files";

/// The settings from the environment, with defaults for unset variables.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Settings {
    pub(crate) sensor: String,
    pub(crate) address: u8,
    pub(crate) relay: String,
    pub(crate) on_above: f32,
    pub(crate) off_below: f32,
    pub(crate) period: Duration,
    pub(crate) port: u16,
    pub(crate) calibration: PathBuf,
    pub(crate) reference: Option<f32>,
    pub(crate) samples: u32,
    pub(crate) spool: PathBuf,
    pub(crate) data: PathBuf,
    pub(crate) file_bytes: u64,
    pub(crate) files: u32,
}

impl Settings {
    /// Reads the settings, using the given function to look up each variable.
    pub(crate) fn read(lookup: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let text = |name: &str, default: &str| {
            lookup(name).filter(|value| !value.is_empty()).unwrap_or_else(|| default.into())
        };
        let settings = Self {
            sensor: text("SENSOR", "bus0"),
            address: parse("ADDRESS", &text("ADDRESS", "72"))?,
            relay: text("RELAY", "relay-1"),
            on_above: parse("ON_ABOVE", &text("ON_ABOVE", "26"))?,
            off_below: parse("OFF_BELOW", &text("OFF_BELOW", "24"))?,
            period: duration::parse(&text("PERIOD", "1s")).map_err(|error| format!("PERIOD: {error}"))?,
            port: parse("PORT", &text("PORT", "8080"))?,
            calibration: text("CALIBRATION", "/calibration").into(),
            reference: match text("REFERENCE", "").as_str() {
                "" => None,
                value => Some(parse("REFERENCE", value)?),
            },
            samples: parse("SAMPLES", &text("SAMPLES", "5"))?,
            spool: text("SPOOL", "/spool").into(),
            data: text("DATA", "/data").into(),
            file_bytes: parse("FILE_BYTES", &text("FILE_BYTES", "65536"))?,
            files: parse("FILES", &text("FILES", "4"))?,
        };
        let reject_if = |wrong: bool, message: &str| if wrong { Err(message.to_owned()) } else { Ok(()) };
        reject_if(!(72..=79).contains(&settings.address), "ADDRESS: must be from 72 to 79")?;
        reject_if(
            settings.on_above <= settings.off_below,
            "ON_ABOVE must be greater than OFF_BELOW, or the relay chatters",
        )?;
        reject_if(settings.period < Duration::from_millis(10), "PERIOD: must be at least 10ms")?;
        reject_if(settings.samples == 0, "SAMPLES: at least one is needed")?;
        reject_if(
            settings.files == 0 || settings.file_bytes == 0,
            "FILES and FILE_BYTES: both must be greater than 0",
        )?;
        Ok(settings)
    }
}

fn parse<T: FromStr<Err: Display>>(name: &str, text: &str) -> Result<T, String> {
    text.parse().map_err(|error| format!("{name}: '{text}': {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_invalid_variable() {
        let read = |set: &[(&str, &str)]| {
            Settings::read(|name| set.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned()))
        };
        assert_eq!(read(&[]).expect("usual").on_above, 26.0);
        assert_eq!(read(&[("REFERENCE", "20.5"), ("PERIOD", "")]).expect("valid").reference, Some(20.5));
        for (name, value) in [
            ("ADDRESS", "0x48"),
            ("ADDRESS", "80"),
            ("ON_ABOVE", "24"),
            ("ON_ABOVE", "hot"),
            ("PERIOD", "1ms"),
            ("SAMPLES", "0"),
            ("FILES", "0"),
            ("PORT", "65536"),
        ] {
            let error = read(&[(name, value)]).expect_err(value);
            assert!(error.contains(name), "{error}");
        }
    }
}
