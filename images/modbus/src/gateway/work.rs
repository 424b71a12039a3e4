//! Reports to the node which devices and registers of the map reach the broker.

use std::time::Duration;

use guest_support::alarm::LASTING;
use guest_support::duties::{self, Debounced, Reporter, State};

use super::Gateway;
use crate::bus::Poller;

/// Minimum interval between two checks of the duties.
const INTERVAL: Duration = Duration::from_millis(500);

/// Time after the start in which a failed connection is no failure, because a bridge may start at the same time.
const BROKER_GRACE: Duration = Duration::from_secs(3);

const MAP: &str = "map";
const MQTT: &str = "mqtt";

#[derive(Default)]
pub(super) struct Work {
    pub(super) reporter: Reporter,
    mqtt: Debounced,
    check_at: Duration,
    /// The time until which a report waits for the first poll of every device.
    first_polls_due: Duration,
}

impl Work {
    pub(super) fn map_loaded(&mut self, now: Duration) {
        self.first_polls_due = now + LASTING;
    }

    /// Ends the reports, because a stop removes the devices.
    pub(super) fn stop(&mut self) {
        self.check_at = Duration::MAX;
    }
}

impl Gateway {
    pub(super) fn report_work(&mut self, now: Duration) {
        if now < self.work.check_at {
            return;
        }

        // The node waits for the first report, so that one follows the last result at once.
        if self.work.reporter.reported().is_some() {
            self.work.check_at = now + INTERVAL;
        }

        let Some(mqtt) = self.mqtt_state(now) else { return };
        let registers = self.map.iter().flat_map(|device| &device.registers);
        let total = registers.filter(|register| register.is_readable).count();
        let none = [0, total.max(1)];

        if self.totals.is_map_rejected || self.map.is_empty() {
            let (symptom, cause) = match self.totals.is_map_rejected {
                true => ("rejected", "the map is wrong; see the pod's events"),
                false => ("empty", "the map has no devices"),
            };
            let failing = [(MAP, State::Failing(symptom)), (MQTT, mqtt)].into_iter().filter(|it| it.1 != State::Ok);
            return self.work.reporter.report(failing, none, format_args!("{cause}"));
        }

        // A failure before the first attempt would look like an outage.
        let pollers: Vec<_> = self.buses.pollers().collect();
        let is_tried = pollers.len() == self.map.len() && pollers.iter().all(|poller| poller.is_tried());
        if !is_tried && now < self.work.first_polls_due {
            return;
        }

        let duties = list_duties(&pollers, mqtt, now);
        let counts = [pollers.iter().map(|poller| poller.working_registers(now)).sum(), total];
        let failure = pollers.iter().find_map(|poller| Some((&poller.device.name, poller.failure()?)));

        let reporter = &mut self.work.reporter;
        match failure {
            _ if mqtt != State::Ok => reporter.report(duties, none, format_args!("the broker is not connected")),
            Some((device, (register, failure))) => {
                reporter.report(duties, counts, format_args!("{device}, register {}: {failure}", register.name));
            }
            None => reporter.report(duties, counts, format_args!("a device has not responded")),
        }
    }

    /// Returns the state of the connection to the broker, or `None` before the result of the first attempt.
    fn mqtt_state(&mut self, now: Duration) -> Option<State> {
        let Some(client) = &self.client else { return Some(State::Ok) };
        let state = client.state();

        let is_rejected = client.is_rejected();
        let grace = if client.is_failing() { BROKER_GRACE } else { LASTING };
        let is_starting = self.work.mqtt.get(now).is_none() && now < grace;
        if state == State::Ok || is_rejected || !is_starting {
            self.work.mqtt.update(now, state, if is_rejected { Duration::ZERO } else { LASTING });
        }
        self.work.mqtt.get(now)
    }
}

/// Returns the duties, with those first that a full line must have.
fn list_duties(pollers: &[&Poller], mqtt: State, now: Duration) -> Vec<(String, State)> {
    let mut list = vec![(MAP.to_owned(), State::Ok), (MQTT.to_owned(), mqtt)];
    let mut responding = Vec::new();
    let mut registers = Vec::new();

    for poller in pollers {
        let Some(state) = poller.state() else { continue };
        let name = duty_name(&poller.device.name);
        if state != State::Ok {
            list.push((name, state));
            continue;
        }

        let failing = poller.failing_registers(now);
        registers.extend(failing.map(|(register, state)| (format!("{name}/{}", duties::level(&register.name)), state)));

        // Without a broker, the readings of a responding device are lost too.
        if mqtt == State::Ok {
            responding.push((name, state));
        }
    }

    // One failing register precedes the working devices, so that a full line never looks healthy.
    let mut registers = registers.into_iter();
    list.extend(registers.next());
    list.extend(responding);
    list.extend(registers);
    list
}

/// Returns the name of a device's duty. No device has a colon in its own name.
fn duty_name(device: &str) -> String {
    if [MAP, MQTT].contains(&device) { format!("device:{device}") } else { duties::level(device) }
}
