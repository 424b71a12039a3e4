//! Decides whether an MQTT message may become a write.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mqttbytes::v4::Publish;

use crate::bus::{Outcome, Rejection, Reply, Write};
use crate::map::{Device, Map, Register};
use crate::topics::Route;
use crate::value::{self, EncodeError, Value};
use crate::yaml::{self, Field, Fields, Node};

const FIELDS: &[&str] = &["register", "value", "time", "id", "device"];

/// Number of recent commands whose copies are recognised.
const MAX_SEEN: usize = 1024;

/// Maximum number of commands for one register that have the same `time`.
const MAX_SAME_TIME: usize = 32;

/// A numeric `time` from this value on is in milliseconds. As seconds, it would be after the year 5000.
const MIN_MILLISECONDS: f64 = 1e11;

/// Simultaneous readings of both clocks.
#[derive(Clone, Copy)]
pub(crate) struct Clocks {
    /// Monotonic time since the container's start.
    pub(crate) uptime: Duration,
    /// Time since the Unix epoch.
    pub(crate) wall: Duration,
}

/// A function that returns the latest value of a device's register.
pub(crate) type Values<'a> = &'a dyn Fn(&Device, &Register) -> Option<Value>;

/// The newest `time` among the accepted commands for a register.
struct Latest {
    time: Duration,
    /// The fingerprints of the accepted commands with that time, oldest first.
    fingerprints: Vec<u64>,
    words: Vec<u16>,
}

pub(crate) struct Commands {
    max_age: Duration,
    /// The latest commands by `DEVICE/REGISTER`.
    latest: BTreeMap<String, Latest>,
    /// The fingerprints of recent commands, each with the uptime until which a copy gets no result.
    seen: VecDeque<(u64, Duration)>,
    hasher: RandomState,
}

impl Commands {
    pub(crate) fn new(max_age: Duration) -> Self {
        Self { max_age, latest: BTreeMap::new(), seen: VecDeque::new(), hasher: RandomState::new() }
    }

    /// Returns the write that a message requests, or the outcome that reports its rejection.
    ///
    /// Returns `None` for a copy of a command, and for an unknown device, which may belong to another pod.
    pub(crate) fn admit(
        &mut self,
        map: &Map,
        route: &Route<'_>,
        message: &Publish,
        values: Values<'_>,
        now: Clocks,
    ) -> Option<Result<Write, Outcome>> {
        let root = yaml::parse(&String::from_utf8_lossy(&message.payload)).map(unwrap_rpc);
        let text = |name| root.as_ref().ok()?.get(name)?.scalar();
        let reply = Reply { id: text("id").map(str::to_owned), request: route.request.to_owned() };
        let (device, addressing) = find_device(map, route.device, text("device"))?;

        // Without an ID, the third of "on", "off" and "on" looks like a copy of the first, and must not vanish silently.
        let fingerprint = self.hasher.hash_one((&message.topic, &message.payload[..]));
        let is_overtaken =
            |latest: &Latest| latest.fingerprints.iter().rev().skip(1).any(|&other| other == fingerprint);
        let is_ambiguous = reply.id.is_none() && self.latest.values().any(is_overtaken);
        if !is_ambiguous && self.seen.iter().any(|&(other, until)| other == fingerprint && now.uptime < until) {
            return None;
        }

        let result = root.map_err(Rejection::from).and_then(|root| {
            let fields = root.fields(FIELDS)?;
            fields.get("id").map(Field::text).transpose()?;
            addressing?;
            if message.retain {
                Err(Rejection::Retained)
            } else {
                self.validate(device, &fields, fingerprint, values, now)
            }
        });

        // A copy of a rejected command must not take effect. Once it is too old for that, it gets a result again.
        if !message.retain {
            self.seen.truncate(MAX_SEEN - 1);
            self.seen.push_front((fingerprint, if result.is_ok() { Duration::MAX } else { now.uptime + self.max_age }));
        }

        Some(match result {
            Ok(write) => Ok(Write { reply, ..write }),
            Err(rejection) => Err(Outcome { device: device.clone(), reply, result: Err(rejection.into()) }),
        })
    }

    fn validate(
        &mut self,
        device: &Rc<Device>,
        fields: &Fields<'_>,
        fingerprint: u64,
        values: Values<'_>,
        now: Clocks,
    ) -> Result<Write, Rejection> {
        let find = |name: &str| device.registers.iter().position(|register| register.name == name);
        let index = fields.require("register")?.parse("the name of a register in the map", find)?;
        let register = &device.registers[index];
        let words = encode(device, register, fields.require("value")?.text()?, values)?;

        let time = fields.require("time")?.parse("RFC 3339 with a time zone, or seconds since 1970", parse_time)?;
        if time.abs_diff(now.wall) > self.max_age {
            return Err(Rejection::Stale);
        }

        // A command from before the start may have been executed by the previous container.
        let age = now.wall.saturating_sub(time);
        if age > now.uptime {
            return Err(Rejection::Superseded);
        }

        // An entry from before a backward step of the clock would block its register.
        self.latest.retain(|_, latest| latest.time.abs_diff(now.wall) <= self.max_age);
        let first = Latest { time, fingerprints: Vec::new(), words: Vec::new() };
        self.latest.entry(format!("{}/{}", device.name, register.name)).or_insert(first).advance(
            time,
            fingerprint,
            &words,
        )?;

        let expires = now.uptime + self.max_age - age;
        Ok(Write { device: device.clone(), register: index, words, reply: Reply::default(), expires })
    }
}

impl Latest {
    /// Accepts a later command. Commands with the same time apply in the order of their arrival.
    fn advance(&mut self, time: Duration, fingerprint: u64, words: &[u16]) -> Result<(), Rejection> {
        if time > self.time {
            self.fingerprints.clear();
        } else if time < self.time || self.words == words || self.fingerprints.len() == MAX_SAME_TIME {
            return Err(Rejection::Superseded);
        } else if self.fingerprints.contains(&fingerprint) {
            return Err(Rejection::Ambiguous);
        }

        self.time = time;
        self.fingerprints.push(fingerprint);
        self.words = words.to_vec();
        Ok(())
    }
}

/// Returns the command inside a ThingsBoard RPC, or else the document itself.
fn unwrap_rpc(root: Node) -> Node {
    root.get("method").and(root.get("params")).cloned().unwrap_or(root)
}

/// Returns the device for the result, and whether the command identifies it beyond doubt.
fn find_device<'a>(
    map: &'a Map,
    topic: Option<&str>,
    field: Option<&str>,
) -> Option<(&'a Rc<Device>, Result<(), Rejection>)> {
    let mut candidates = map.iter().filter(|device| match topic.or(field) {
        Some(name) => device.name == name,
        None => device.registers.iter().any(|register| register.writable.is_some()),
    });

    let device = candidates.next()?;
    let is_clear = candidates.next().is_none() && field.is_none_or(|name| name == device.name);
    Some((device, if is_clear { Ok(()) } else { Err(Rejection::WrongDevice) }))
}

fn encode(device: &Device, register: &Register, text: &str, values: Values<'_>) -> Result<Vec<u16>, EncodeError> {
    let Some(factor) = &register.scale_factor else { return value::encode(register, text) };

    let scaled = values(device, factor).and_then(|factor| value::with_factor(register, &factor).ok());
    value::encode(&scaled.ok_or(EncodeError::UnknownScale)?, text)
}

fn parse_time(text: &str) -> Option<Duration> {
    match text.parse::<f64>() {
        Ok(milliseconds @ MIN_MILLISECONDS..) => Some(Duration::from_millis(milliseconds as u64)),
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => parse_rfc3339(text)?.duration_since(UNIX_EPOCH).ok(),
    }
}

/// Parses a time that ends in `Z` or in an offset such as `+02:00` or `-0330`.
fn parse_rfc3339(text: &str) -> Option<SystemTime> {
    let Some(sign) = text.rfind(['+', '-']).filter(|&position| position > "2000-01-01".len()) else {
        return humantime::parse_rfc3339(text).ok();
    };

    let digits = text[sign + 1..].replacen(':', "", 1);
    let number: u64 = digits.parse().ok().filter(|number| digits.len() == 4 && *number < 2400 && number % 100 < 60)?;
    let offset = Duration::from_secs(number / 100 * 3600 + number % 100 * 60);

    let local = humantime::parse_rfc3339(&format!("{}Z", &text[..sign])).ok()?;
    if text[sign..].starts_with('+') { local.checked_sub(offset) } else { local.checked_add(offset) }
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

        let admitted =
            commands.admit(&vec![device], &Route::default(), message, &|_, _| None, now).ok_or("no result")?;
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
            (command("w", "\"1970-01-01T00:01:00\""), "time zone"),
        ] {
            let error = admit(&mut commands, &message, 5, 60).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }

        assert_eq!(admit(&mut commands, &command("w", "\"1970-01-01T00:00:57Z\""), 5, 60), Ok(12));
        assert_eq!(admit(&mut commands, &command("w", "\"1970-01-01T00:00:58.5+00:00\""), 5, 60), Ok(13));
        assert_eq!(admit(&mut commands, &command("w", "\"1970-01-01T02:00:59+02:00\""), 5, 60), Ok(14));
        assert_eq!(parse_time("1970-01-01T00:00:00.5-0330"), Some(Duration::from_millis(12_600_500)));
    }

    fn message(payload: &str) -> Publish {
        Publish::new("t", mqttbytes::QoS::AtMostOnce, payload)
    }

    #[test]
    fn commands_of_one_second_apply_once_and_in_order() {
        let mut commands = Commands::new(Duration::from_secs(10));
        let mut send = |fields: &str, delay: u64| {
            admit(&mut commands, &message(&format!("{{register: w, time: 900, {fields}}}")), 50 + delay, 900 + delay)
        };

        let switches = ["id: a, value: 1", "id: b, value: 0", "id: c, value: 1"];
        assert!(switches.iter().all(|fields| send(fields, 0).is_ok()));
        assert!(send("value: 0", 0).is_ok() && send("value: 1", 0).is_ok());
        assert_eq!(send("value: 1", 0).unwrap_err(), "no result");
        assert!(send("value: 0", 0).unwrap_err().contains("an `id`"));

        // The broker's copies arrive at once, or after an outage.
        for delay in [0, 3600] {
            assert!(switches.iter().all(|fields| send(fields, delay).unwrap_err() == "no result"));
        }
    }

    #[test]
    fn rpc_needs_a_clear_device_and_a_known_factor() {
        let registers = "[{name: w, address: 0, writable: true, scaleFactor: f}, {name: f, address: 1}]";
        let map =
            ["a", "b"].map(|name| device(&format!("name: {name}, tcp: h, table: holding, registers: {registers}")));
        let send = |fields: &str, factor: Option<i128>| {
            let rpc = message(&format!(
                "{{method: write, params: {{register: w, value: 50, time: 1800000000000, {fields}}}}}"
            ));
            let now = Clocks { uptime: Duration::from_secs(9), wall: Duration::from_secs(1_800_000_000) };
            let admitted = Commands::new(now.uptime).admit(
                &map.to_vec(),
                &Route::default(),
                &rpc,
                &|_, _| factor.map(Value::Integer),
                now,
            );
            admitted.unwrap().map(|write| write.words).map_err(|outcome| outcome.result.unwrap_err().to_string())
        };

        assert_eq!(send("device: b", Some(-2)), Ok(vec![5000]));
        assert!(send("device: b", None).unwrap_err().contains("scale factor"));
        assert!(send("", Some(0)).unwrap_err().contains("`device` is missing"));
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
