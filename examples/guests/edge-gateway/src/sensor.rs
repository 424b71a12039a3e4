//! The temperature sensor and its calibration offset.

use std::fmt::Debug;
use std::path::Path;

use husk_guest::devices::{I2c, I2cError};
use lm75::{Address, Lm75, ic};

use crate::settings::Settings;

pub(crate) struct Sensor {
    driver: Lm75<I2c, ic::Lm75>,
    /// Offset added to each raw reading, in degrees.
    offset: f32,
}

/// Returns the path of the file in which `calibrate` stores the offset.
fn offset_path(settings: &Settings) -> std::path::PathBuf {
    settings.calibration.join("offset")
}

impl Sensor {
    /// Opens the sensor with no offset.
    pub(crate) fn raw(settings: &Settings) -> Result<Self, String> {
        let bus = I2c::open(&settings.sensor).map_err(|error| error.to_string())?;
        // The chip's three address pins set the low three bits of its address.
        let pin = |bit: u8| settings.address & (1 << bit) != 0;
        let driver = Lm75::new(bus, Address::from((pin(2), pin(1), pin(0))));
        Ok(Self { driver, offset: 0.0 })
    }

    /// Opens the sensor with the offset that `calibrate` stored.
    pub(crate) fn calibrated(settings: &Settings) -> Result<Self, String> {
        Ok(Self { offset: read_offset(&offset_path(settings))?, ..Self::raw(settings)? })
    }

    /// Returns the temperature in degrees Celsius.
    pub(crate) fn read(&mut self) -> Result<f32, String> {
        self.driver.read_temperature().map(|celsius| celsius + self.offset).map_err(|error| describe_error(&error))
    }
}

/// Formats a driver error. The driver's errors do not implement `Display`, but the bus errors do.
fn describe_error(error: &lm75::Error<I2cError>) -> String {
    match error {
        lm75::Error::I2C(error) => error.to_string(),
        other => debug_string(other),
    }
}

fn debug_string(error: &impl Debug) -> String {
    format!("{error:?}")
}

fn read_offset(file: &Path) -> Result<f32, String> {
    let failed = |error: String| format!("{}: {error}; `edge-gateway calibrate` writes it", file.display());
    let text = std::fs::read_to_string(file).map_err(|error| failed(error.to_string()))?;
    text.trim().parse().map_err(|error| failed(format!("'{}': {error}", text.trim())))
}

/// Stores the sensor's offset.
pub(crate) fn write_offset(settings: &Settings, offset: f32) -> Result<(), String> {
    let file = offset_path(settings);
    // Replace the file atomically, because the next start reads it.
    let new = file.with_extension("new");
    let written = std::fs::write(&new, format!("{offset}\n")).and_then(|()| std::fs::rename(&new, &file));
    written.map_err(|error| format!("{}: {error}", file.display()))
}
