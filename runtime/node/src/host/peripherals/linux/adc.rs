//! ADC inputs, through the sysfs files of the kernel's Industrial I/O (IIO) subsystem.

use std::path::PathBuf;

use husk_engine::{Adc, Hardware, Sample};

use super::sysfs;
use crate::host::peripherals::config::AdcChannel;

struct Channel {
    raw: PathBuf,
    scale: f64,
    offset: f64,
}

pub(super) fn open(configuration: &AdcChannel) -> Result<Hardware, String> {
    let (device, channel) = (configuration.device(), &configuration.channel);
    // An attribute is either specific to this channel or shared by all channels of its type.
    let kind = channel.trim_end_matches(|letter: char| letter.is_ascii_digit());
    let read_attribute = |attribute: &str, default: f64| {
        let own = device.join(format!("in_{channel}_{attribute}"));
        let shared = device.join(format!("in_{kind}_{attribute}"));
        match [own, shared].into_iter().find(|file| file.exists()) {
            Some(file) => sysfs::read::<f64>(&file),
            None => Ok(default),
        }
    };
    let raw = device.join(format!("in_{channel}_raw"));
    sysfs::read::<i32>(&raw)?;
    Ok(Hardware::adc(Channel { raw, scale: read_attribute("scale", 1.0)?, offset: read_attribute("offset", 0.0)? }))
}

impl Adc for Channel {
    fn read(&mut self) -> Result<Sample, String> {
        let raw = sysfs::read::<i32>(&self.raw)?;
        Ok(Sample { raw, scaled: (f64::from(raw) + self.offset) * self.scale })
    }
}
