//! The stream of each device's messages: selects the values to publish, and numbers the messages.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use crate::bus::{Failure, Reading};
use crate::command::Clocks;
use crate::map::{Deadband, Device, Map, OnChange};
use crate::value::Value;

/// Smallest difference between the progress of the two clocks that counts as a step, in seconds.
const MIN_CLOCK_STEP: f64 = 2.0;

/// The position of a message in its stream.
#[derive(Debug, PartialEq)]
pub(crate) struct Position {
    pub(crate) sequence: u64,
    /// Seconds by which the wall clock has been set forward since the previous message.
    pub(crate) clock_step: Option<f64>,
}

struct Published {
    result: Result<Value, Failure>,
    uptime: Duration,
}

#[derive(Default)]
struct Stream {
    sequence: u64,
    /// Difference between the clocks at the previous message, in seconds.
    clock_offset: Option<f64>,
    /// The description that the indices in `published` refer to.
    device: Option<Rc<Device>>,
    published: BTreeMap<usize, Published>,
}

/// The streams by device name.
#[derive(Default)]
pub(crate) struct Streams(BTreeMap<String, Stream>);

impl Streams {
    /// Returns the number of messages of all devices.
    #[cfg(test)]
    pub(crate) fn total(&self) -> u64 {
        self.0.values().map(|stream| stream.sequence).sum()
    }

    /// Frees the values of removed devices. Their numbers stay, so that none repeats if a device returns.
    pub(crate) fn configure(&mut self, map: &Map) {
        for stream in self.0.values_mut() {
            stream.device = map.iter().find(|device| stream.device.as_ref() == Some(device)).cloned();
            if stream.device.is_none() {
                stream.published.clear();
            }
        }
    }

    /// Removes the results that need not be published. Returns `None` if none remains.
    pub(crate) fn admit(&mut self, reading: &mut Reading, now: Clocks) -> Option<Position> {
        let Reading { device, results, .. } = reading;
        let stream = self.0.entry(device.name.clone()).or_default();
        if stream.device.replace(device.clone()).is_some_and(|old| !Rc::ptr_eq(&old, device) && old != *device) {
            stream.published.clear();
        }

        results.retain(|(index, result)| {
            let Some(rule) = device.registers[*index].on_change else { return true };

            let is_due = stream.published.get(index).is_none_or(|last| last.is_outdated(rule, result, now.uptime));
            if is_due {
                stream.published.insert(*index, Published { result: result.clone(), uptime: now.uptime });
            }
            is_due
        });
        if results.is_empty() {
            return None;
        }

        let offset = now.wall.as_secs_f64() - now.uptime.as_secs_f64();
        let step = stream.clock_offset.replace(offset).map(|previous| offset - previous);
        stream.sequence += 1;
        Some(Position { sequence: stream.sequence, clock_step: step.filter(|step| step.abs() >= MIN_CLOCK_STEP) })
    }
}

impl Published {
    fn is_outdated(&self, rule: OnChange, result: &Result<Value, Failure>, now: Duration) -> bool {
        // Heartbeats are on a grid, so that those of all registers share one message.
        let beat = |time: Duration| time.as_millis() / rule.heartbeat.as_millis();
        if beat(now) != beat(self.uptime) {
            return true;
        }

        let (old, difference) = match (&self.result, result) {
            (Ok(Value::Integer(old)), Ok(Value::Integer(new))) => (*old as f64, (new - old) as f64),
            (Ok(Value::Float(old)), Ok(Value::Float(new))) => (*old, new - old),
            (old, new) => return old != new,
        };
        let band = match rule.deadband {
            Deadband::Absolute(band) => band,
            Deadband::Percent(percent) => old.abs() * percent / 100.0,
        };

        // The tolerance keeps 230.3 - 230.2, which is 0.10000000000002274, within a deadband of 0.1.
        difference.abs() > band * (1.0 + 1e-9)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::map::tests::device;

    fn admit(streams: &mut Streams, fields: &str, value: Option<f64>, uptime: u64, wall: u64) -> Option<Position> {
        let device = device(&format!("name: d, tcp: h, table: input, registers: [{{name: r, address: 0, {fields}}}]"));
        let mut reading = Reading {
            device,
            time: Duration::ZERO,
            skipped_polls: 0,
            results: vec![(0, value.map(Value::Float).ok_or(Failure::Timeout))],
        };
        streams.admit(&mut reading, Clocks { uptime: Duration::from_secs(uptime), wall: Duration::from_secs(wall) })
    }

    #[test]
    fn drift_errors_heartbeats_and_new_maps_are_published() {
        let mut streams = Streams::default();
        for (second, deadband, value, sequence) in [
            (0, "0.1", Some(230.2), Some(1)),
            (1, "0.1", Some(230.3), None),
            (2, "0.1", Some(230.4), Some(2)),
            (3, "0.1", None, Some(3)),
            (4, "0.1", None, None),
            (5, "0.1", Some(230.4), Some(4)),
            (600, "0.1", Some(230.4), Some(5)),
            (601, "1%", Some(230.4), Some(6)),
            (602, "1%", Some(232.0), None),
            (603, "1%", Some(228.0), Some(7)),
        ] {
            let position = admit(&mut streams, &format!("deadband: {deadband}"), value, second, second);
            assert_eq!(position.map(|position| position.sequence), sequence, "second {second}");
        }
    }

    #[test]
    fn clock_step_is_reported_once() {
        let mut streams = Streams::default();
        let steps = [(0, 100), (1, 101), (2, 902), (3, 903), (4, 4)]
            .map(|(uptime, wall)| admit(&mut streams, "", Some(1.0), uptime, wall).unwrap().clock_step);
        assert_eq!(steps, [None, None, Some(800.0), None, Some(-900.0)]);
    }
}
