//! Reports to the node how many registers of the map reach the broker.

use std::time::Duration;

use guest_support::alarm::LASTING;

use super::Gateway;

/// Minimum interval between two counts of the registers.
const INTERVAL: Duration = Duration::from_millis(500);

impl Gateway {
    pub(super) fn report_work(&mut self, now: Duration) {
        if self.counted_at.is_some_and(|time| now < time + INTERVAL) {
            return;
        }
        let is_new_map = self.counted_at.replace(now).is_none();

        let total = self.map.iter().flat_map(|device| &device.registers).filter(|it| it.is_readable).count();
        let results = || self.buses.pollers().flat_map(|poller| poller.latest.iter().flatten());
        let responding = self.buses.pollers().filter(|poller| poller.is_up == Some(true));
        let read = responding.flat_map(|poller| poller.latest.iter().flatten());
        let read = read.filter(|result| !result.as_ref().is_err_and(|failure| failure.is_loss())).count().min(total);

        // A failure before the first attempt would look like an outage.
        let is_offline = self.client.as_ref().is_some_and(|client| !client.is_connected());
        let is_starting = results().count() < total || (is_offline && read > 0);
        if self.work.reported().is_none() && is_starting && now < LASTING {
            return;
        }

        // The bus has already retried a device that it marks as down.
        let is_down = self.buses.pollers().any(|poller| poller.is_up == Some(false));
        let delay = if is_new_map || is_down || self.totals.is_map_rejected { Duration::ZERO } else { LASTING };
        let failure = self.buses.pollers().find_map(|poller| Some((&poller.device.name, poller.failure()?)));

        let none = [0, total.max(1)];
        let mut report = |counts, cause: std::fmt::Arguments<'_>| self.work.update(now, counts, delay, cause);
        match failure {
            _ if self.totals.is_map_rejected => report(none, format_args!("the map is wrong; see the pod's events")),
            _ if self.map.is_empty() => report(none, format_args!("the map has no devices")),
            _ if is_offline => report(none, format_args!("the broker is not connected")),
            Some((device, (register, failure))) => {
                report([read, total], format_args!("{device}, register {}: {failure}", register.name));
            }
            None => report([read, total], format_args!("a device has not responded")),
        }
    }
}
