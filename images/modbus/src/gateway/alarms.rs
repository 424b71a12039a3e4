//! The events about devices that fail, and about readings that are missing.

use std::time::Duration;

use guest_support::alarm::{Alarm, LASTING};

use crate::bus::{Failure, Poller, Reading};
use crate::buses::Buses;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of devices that an event names.
const MAX_NAMES: usize = 5;

#[derive(Default)]
pub(super) struct Alarms {
    failure: Alarm,
    loss: Alarm,
    check_at: Duration,
    missing_values: u64,
    skipped_polls: u64,
    /// The name of the device with the latest loss.
    latest: String,
}

impl Alarms {
    pub(super) fn count(&mut self, reading: &Reading) {
        let missing = reading.results.iter().filter(|(_, result)| result.as_ref().is_err_and(Failure::is_loss)).count();
        self.missing_values += missing as u64;
        self.skipped_polls += reading.skipped_polls;

        if missing > 0 || reading.skipped_polls > 0 {
            self.latest.clone_from(&reading.device.name);
        }
    }

    /// Raises the events that are due. All devices share them, so that a dead bus does not displace other events.
    pub(super) fn update(&mut self, buses: &Buses, now: Duration) {
        if now < self.check_at {
            return;
        }
        self.check_at = now + CHECK_INTERVAL;
        self.report_losses(now);

        let is_lasting = |poller: &&Poller| poller.failing_since.is_some_and(|since| now >= since + LASTING);
        let failing: Vec<_> = buses.pollers().filter(is_lasting).collect();
        let Some((register, failure)) = failing.first().and_then(|poller| poller.failure()) else { return };

        let names: Vec<_> = failing.iter().take(MAX_NAMES).map(|poller| poller.device.name.as_str()).collect();
        let rest = if failing.len() > MAX_NAMES { " and others" } else { "" };
        let cause = format!("{}: {}: {failure}; {}", names[0], register.name, failure.remedy());
        self.failure.raise(now, format_args!("reads keep failing on {}{rest} ({cause})", names.join(", ")));
    }

    pub(super) fn report_losses(&mut self, now: Duration) {
        let Self { missing_values, skipped_polls, latest, .. } = self;
        let message = format_args!(
            "readings are missing, most recently from {latest}: {missing_values} unreadable values and {skipped_polls} \
             skipped polls since the start; see the log for errors, or else raise `interval`"
        );
        self.loss.loss(now, *missing_values + *skipped_polls, message);
    }
}
