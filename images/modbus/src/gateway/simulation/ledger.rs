//! Checks the messages that reach the broker.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use super::field::{self, FACTOR, TIMEOUT};

/// The messages of one device in one run.
#[derive(Default)]
struct Stream {
    sequence: u64,
    delivered: u64,
    /// Number of registers that the parts of a slow poll have had so far. It is unknown after a gap.
    partial: Option<usize>,
}

#[derive(Default)]
pub(super) struct Ledger {
    /// The streams by run and unit.
    streams: BTreeMap<(u32, u64), Stream>,
    /// Number of messages with a value for every register.
    pub(super) complete: u64,
}

impl Ledger {
    pub(super) fn record(&mut self, topic: &str, message: &str) {
        let unit: u64 = between(message, r#""device":""#, '"').parse().unwrap();
        let run = u32::from_str_radix(between(message, r#""run":""#, '"'), 16).unwrap();
        let sequence: u64 = between(message, r#""seq":"#, ',').parse().unwrap();
        assert_eq!(topic, format!("modbus/{unit}"));

        // Copies are allowed. A message that has been overtaken counts as missing.
        let stream = self.streams.entry((run, unit)).or_default();
        if sequence <= stream.sequence {
            return;
        }
        stream.partial.take_if(|_| sequence > stream.sequence + 1);
        stream.sequence = sequence;
        stream.delivered += 1;

        let values = check_values(unit, message);
        let registers = values + between(message, r#""errors":{"#, '}').matches(r#"":""#).count();
        let expected = field::register_count(unit);
        if registers == expected {
            assert_eq!(stream.partial.replace(0).unwrap_or(0) % expected, 0, "a register vanished before {message}");
        }
        stream.partial = stream.partial.map(|partial| partial + registers);
        self.complete += u64::from(values == expected);
    }

    /// Returns the number of distinct messages of a run.
    pub(super) fn delivered(&self, run: u32) -> u64 {
        self.streams.range((run, 0)..(run + 1, 0)).map(|(_, stream)| stream.delivered).sum()
    }
}

/// Asserts that each value has the right device, register, scale and time, and returns their number.
fn check_values(unit: u64, message: &str) -> usize {
    let time = humantime::parse_rfc3339(between(message, r#""time":""#, '"')).unwrap();
    let time = time.duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;

    let values: Vec<_> =
        between(message, r#""values":{"#, '}').split(',').filter_map(|pair| pair.split_once(':')).collect();
    for (name, value) in &values {
        let address: u64 = name.trim_matches('"').parse().unwrap();
        if address != FACTOR {
            let (source, origin, sampled) = field::decode(value.trim_end_matches(".0").parse().expect(message));
            assert_eq!((source, origin), (unit, address), "wrong unit or address in {message}");
            assert!(
                (time.saturating_sub(5000 + 3 * TIMEOUT)..=time + 5000).contains(&sampled),
                "wrong time in {message}"
            );
        }
    }
    values.len()
}

fn between<'a>(text: &'a str, start: &str, end: char) -> &'a str {
    text.split_once(start).and_then(|(_, rest)| rest.split(end).next()).unwrap_or_default()
}
