//! The `calibrate` subcommand: checks that the sensor is present and stable, and measures its offset.

use husk_guest::{info, signals};

use crate::sensor::{Sensor, write_offset};
use crate::settings::Settings;

/// Maximum spread of the samples, in degrees. A sensor with a larger spread is considered faulty.
const MAX_SPREAD: f32 = 2.0;

pub(crate) fn run(settings: &Settings) -> Result<(), String> {
    let mut sensor = Sensor::raw(settings)?;
    let mut samples = Vec::new();
    for _ in 0..settings.samples {
        if let Some(signal) = signals::wait_for_stop(settings.period) {
            return Err(format!("{signal} received before calibration finished"));
        }
        samples.push(sensor.read()?);
    }
    let offset = offset(&samples, settings.reference)?;
    write_offset(settings, offset)?;
    info!("{} samples; the sensor offset is {offset} degrees", samples.len());
    Ok(())
}

/// Returns the offset that makes the mean of the samples equal to the reference.
fn offset(samples: &[f32], reference: Option<f32>) -> Result<f32, String> {
    let least = samples.iter().copied().fold(f32::INFINITY, f32::min);
    let most = samples.iter().copied().fold(f32::NEG_INFINITY, f32::max);
    if most - least > MAX_SPREAD {
        return Err(format!("sensor readings range from {least} to {most} degrees; check the wiring"));
    }
    let mean = samples.iter().sum::<f32>() / samples.len() as f32;
    Ok(reference.map_or(0.0, |reference| reference - mean))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_moves_mean_to_reference() {
        assert_eq!(offset(&[20.0, 21.0, 20.5], Some(22.0)), Ok(1.5));
        assert_eq!(offset(&[20.0], None), Ok(0.0));
        assert!(offset(&[20.0, 22.5], None).is_err());
    }
}
