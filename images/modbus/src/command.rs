//! Decides whether an MQTT message may become a write.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use mqttbytes::v4::Publish;

use crate::bus::{Outcome, Rejection, Write};
use crate::map::Device;
use crate::value;
use crate::yaml::{self, Field, Fields};

/// Simultaneous readings of both clocks.
#[derive(Clone, Copy)]
pub(crate) struct Clocks {
    /// Monotonic time since the container's start.
    pub(crate) uptime: Duration,
    /// Time since the Unix epoch.
    pub(crate) wall: Duration,
}

pub(crate) struct Commands {
    max_age: Duration,
    /// The `time` of the latest accepted command, by `DEVICE/REGISTER`.
    latest: BTreeMap<String, Duration>,
}

impl Commands {
    pub(crate) fn new(max_age: Duration) -> Self {
        Self { max_age, latest: BTreeMap::new() }
    }

    /// Returns the write that a message requests, or the outcome that reports its rejection.
    pub(crate) fn admit(&mut self, device: &Rc<Device>, message: &Publish, now: Clocks) -> Result<Write, Outcome> {
        let mut id = None;
        let mut admit = || {
            let root = yaml::parse(&String::from_utf8_lossy(&message.payload))?;
            let fields = root.fields(&["register", "value", "time", "id"])?;
            id = fields.get("id").map(Field::text).transpose()?.map(str::to_owned);

            if message.retain { Err(Rejection::Retained) } else { self.validate(device, &fields, now) }
        };

        match admit() {
            Ok(write) => Ok(Write { id, ..write }),
            Err(rejection) => Err(Outcome { device: device.clone(), id, result: Err(rejection.into()) }),
        }
    }

    fn validate(&mut self, device: &Rc<Device>, fields: &Fields<'_>, now: Clocks) -> Result<Write, Rejection> {
        let find = |name: &str| device.registers.iter().position(|register| register.name == name);
        let index = fields.require("register")?.parse("the name of a register in the map", find)?;
        let register = &device.registers[index];
        let words = value::encode(register, fields.require("value")?.text()?)?;

        let time = fields.require("time")?.parse("RFC 3339 in UTC, or seconds since 1970", parse_time)?;
        if time.abs_diff(now.wall) > self.max_age {
            return Err(Rejection::Stale);
        }

        // An entry from before a backward step of the clock would block its register.
        self.latest.retain(|_, latest| latest.abs_diff(now.wall) <= self.max_age);

        // A command from before the start may have been executed by the previous container.
        let key = format!("{}/{}", device.name, register.name);
        let age = now.wall.saturating_sub(time);
        if age > now.uptime || self.latest.get(&key).is_some_and(|latest| time <= *latest) {
            return Err(Rejection::Superseded);
        }

        self.latest.insert(key, time);
        Ok(Write { device: device.clone(), register: index, words, id: None, expires: now.uptime + self.max_age - age })
    }
}

fn parse_time(text: &str) -> Option<Duration> {
    match text.parse() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => humantime::parse_rfc3339(text).ok()?.duration_since(UNIX_EPOCH).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::map::tests::device;

    fn command(register: &str, time: &str) -> Publish {
        Publish::new("t", mqttbytes::QoS::AtMostOnce, format!(r#"{{"register":"{register}","value":1,"time":{time}}}"#))
    }

    /// Returns the uptime at which the write expires, or the rejection.
    fn admit(commands: &mut Commands, message: &Publish, uptime: u64, wall: u64) -> Result<u64, String> {
        let registers = "[{name: w, address: 0, writable: true}, {name: r, address: 1}]";
        let device = device(&format!("name: d, tcp: h, table: holding, registers: {registers}"));
        let now = Clocks { uptime: Duration::from_secs(uptime), wall: Duration::from_secs(wall) };

        let admitted = commands.admit(&device, message, now);
        admitted.map(|write| write.expires.as_secs()).map_err(|outcome| outcome.result.unwrap_err().to_string())
    }

    #[test]
    fn only_fresh_permitted_commands_are_admitted() {
        let mut commands = Commands::new(Duration::from_secs(10));
        for (message, reason) in [
            (Publish { retain: true, ..command("w", "60") }, "retained"),
            (command("r", "60"), "read-only"),
            (command("x", "60"), "a register in the map"),
            (command("w", "49"), "MAX_WRITE_AGE"),
            (command("w", "71"), "MAX_WRITE_AGE"),
            (command("w", "54"), "container's start"),
            (command("w", "null"), "RFC 3339"),
            (command("w", "\"1970-01-01T00:01:00+02:00\""), "UTC"),
        ] {
            let error = admit(&mut commands, &message, 5, 60).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }

        assert_eq!(admit(&mut commands, &command("w", "\"1970-01-01T00:00:57Z\""), 5, 60), Ok(12));
        assert_eq!(admit(&mut commands, &command("w", "\"1970-01-01T00:00:58.5+00:00\""), 5, 60), Ok(13));
    }

    #[test]
    fn repeated_and_reordered_commands_are_rejected() {
        let mut commands = Commands::new(Duration::from_secs(10));
        assert!(admit(&mut commands, &command("w", "900"), 50, 900).is_ok());
        assert!(admit(&mut commands, &command("w", "900"), 51, 901).is_err());
        assert!(admit(&mut commands, &command("w", "899"), 51, 901).is_err());

        // The clock has been set back.
        assert!(admit(&mut commands, &command("w", "300"), 52, 300).is_ok());
    }
}
