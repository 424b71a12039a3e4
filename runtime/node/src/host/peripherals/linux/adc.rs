//! ADC inputs, through the sysfs files of the kernel's Industrial I/O (IIO) subsystem.

use std::path::{Path, PathBuf};

use husk_engine::{Adc, Hardware, Sample, note_warning};

use super::sysfs;
use crate::host::peripherals::config::AdcChannel;

struct Channel {
    raw: PathBuf,
    scale: f64,
    offset: f64,
}

pub(super) fn open(configuration: &AdcChannel) -> Result<Hardware, String> {
    Channel::open(&configuration.device(), &configuration.channel).map(Hardware::adc)
}

impl Channel {
    fn open(device: &Path, channel: &str) -> Result<Self, String> {
        let raw = device.join(format!("in_{channel}_raw"));
        sysfs::read::<i32>(&raw)?;
        let scale = read_attribute(device, channel, "scale")?;
        if scale.is_none() {
            note_warning(&"the ADC's driver provides no scale, so scaled values are raw counts");
        }

        let offset = read_attribute(device, channel, "offset")?;
        Ok(Self { raw, scale: scale.unwrap_or(1.0), offset: offset.unwrap_or(0.0) })
    }
}

/// Reads the most specific attribute that applies to a channel.
///
/// The kernel lets an attribute belong to one channel, to all of its type, to all inputs, or to the whole device. A
/// type has neither the index nor the modifier: that of `accel_x` is `accel`, and that of the differential channel
/// `voltage0-voltage1` is `voltage-voltage`.
fn read_attribute(device: &Path, channel: &str, attribute: &str) -> Result<Option<f64>, String> {
    fn without_index(name: &str) -> &str {
        name.trim_end_matches(|letter: char| letter.is_ascii_digit())
    }
    let unmodified = channel.split('_').next().unwrap_or(channel);
    let kind = unmodified.split('-').map(without_index).collect::<Vec<_>>().join("-");
    let prefixes = [format!("in_{channel}_"), format!("in_{kind}_"), "in_".to_owned(), String::new()];
    let mut files = prefixes.iter().map(|prefix| device.join(format!("{prefix}{attribute}")));
    files.find(|file| file.exists()).map(|file| sysfs::read(&file)).transpose()
}

impl Adc for Channel {
    fn read(&mut self) -> Result<Sample, String> {
        let raw = sysfs::read::<i32>(&self.raw)?;
        Ok(Sample { raw, scaled: (f64::from(raw) + self.offset) * self.scale })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_specific_scale_applies() {
        let cases: [(&str, &[&str], f64); 8] = [
            ("voltage10", &["in_voltage10_scale", "in_voltage_scale"], 50.0),
            ("voltage10", &["in_voltage_scale", "in_scale"], 50.0),
            ("voltage0-voltage1", &["in_voltage-voltage_scale", "in_voltage_scale"], 50.0),
            ("accel_x", &["in_accel_scale", "in_anglvel_scale"], 50.0),
            ("voltage2_supply", &["in_voltage_scale"], 50.0),
            ("temp", &["in_scale", "scale"], 50.0),
            ("temp", &["scale"], 50.0),
            ("voltage0", &[], 100.0),
        ];
        for (channel, scales, expected) in cases {
            let device = tempfile::tempdir().expect("a directory");
            let write = |name: &str, value: &str| std::fs::write(device.path().join(name), value).expect("written");
            write(&format!("in_{channel}_raw"), "100\n");
            for (name, value) in scales.iter().zip(["0.5\n", "7\n"]) {
                write(name, value);
            }
            let sample = Channel::open(device.path(), channel).expect("opened").read().expect("a sample");
            assert_eq!((sample.raw, sample.scaled), (100, expected), "{channel} with {scales:?}");
        }
    }
}
