//! A reading and its serialisation.

use std::time::{SystemTime, UNIX_EPOCH};

/// The temperature and relay state at one point in time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Reading {
    pub(crate) at: SystemTime,
    pub(crate) celsius: f32,
    pub(crate) relay: bool,
}

impl Reading {
    /// Returns the reading as one line of JSON.
    pub(crate) fn line(&self) -> String {
        let seconds = self.at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let relay = if self.relay { "on" } else { "off" };
        format!("{{\"time\":{seconds},\"celsius\":{:.2},\"relay\":\"{relay}\"}}\n", self.celsius)
    }
}
