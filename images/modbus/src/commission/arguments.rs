//! The arguments of the commissioning subcommands.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::bus::plan::Span;
use crate::map::spelling::TABLES;
use crate::map::{Device, Endpoint, Map, Table};
use crate::yaml;

pub(crate) const USAGE: &str = "\
usage: modbus                poll the devices of the map
       modbus check [FILE]   validate a map and list its requests
       modbus read TARGET TABLE ADDRESS [--count N] [--unit N] [--timeout 1s] [--connect-delay 0s]
       modbus scan TARGET [TABLE ADDRESS] [--units 1-247] [--timeout 200ms] [--connect-delay 0s]
       modbus trace [TARGET] [--for 10s]
TARGET is a device of the map, serial:NAME, tcp:HOST[:PORT] or rtuOverTcp:HOST[:PORT].";

const SCAN_TIMEOUT: Duration = Duration::from_millis(200);
const MAX_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{USAGE}")]
    Usage,
    #[error("{0} cannot be {1:?}; use {2}")]
    Invalid(&'static str, String, &'static str),
}

pub(super) enum Task {
    /// Shows the last of the spans that the device accepts.
    Read {
        device: Device,
        spans: Vec<Span>,
    },
    /// Tests the units from that of `device` to `last`.
    Scan {
        device: Device,
        span: Span,
        last: u8,
    },
    Trace {
        endpoint: Option<Endpoint>,
        unit: Option<u8>,
        duration: Duration,
    },
}

/// The options that have not been used yet.
struct Options<'a>(Vec<(&'a str, &'a str)>);

impl Options<'_> {
    fn take<T>(
        &mut self,
        name: &'static str,
        expected: &'static str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let Some(index) = self.0.iter().position(|(other, _)| *other == name) else { return Ok(None) };

        let (_, text) = self.0.remove(index);
        parse(text).map(Some).ok_or_else(|| Error::Invalid(name, text.to_owned(), expected))
    }

    fn apply_timing(&mut self, device: &mut Device) -> Result<(), Error> {
        let range = Duration::from_millis(10)..=MAX_TIMEOUT;
        let timeout = self.take("--timeout", "10ms to 120s", |text| duration(text, range.clone()))?;
        let delay = self.take("--connect-delay", "0s to 120s", |text| duration(text, Duration::ZERO..=MAX_TIMEOUT))?;

        device.timeout = timeout.unwrap_or(device.timeout);
        device.connect_delay = delay.unwrap_or(device.connect_delay);
        Ok(())
    }
}

pub(super) fn parse(arguments: &[&str], map: &Map) -> Result<Task, Error> {
    let mut words = Vec::new();
    let mut options = Options(Vec::new());
    let mut rest = arguments.iter().copied();
    while let Some(word) = rest.next() {
        if word.starts_with("--") {
            options.0.push(word.split_once('=').or_else(|| Some((word, rest.next()?))).ok_or(Error::Usage)?);
        } else {
            words.push(word);
        }
    }

    let task = match words[..] {
        ["read", name, table, address] => read(target(name, map)?, span(table, address)?, &mut options)?,
        ["scan", name, table, address] => scan(target(name, map)?, span(table, address)?, &mut options)?,
        ["scan", name] => scan(target(name, map)?, Span { table: Table::Holding, first: 0, last: 0 }, &mut options)?,
        ["trace"] | ["trace", _] => {
            let range = Duration::from_secs(1)..=Duration::from_secs(86_400);
            let duration = options.take("--for", "1s to 24h", |text| duration(text, range.clone()))?;
            Task::Trace {
                endpoint: words.get(1).map(|name| target(name, map)).transpose()?.map(|device| device.endpoint),
                unit: map.iter().find(|device| words.get(1) == Some(&&*device.name)).map(|device| device.unit),
                duration: duration.unwrap_or(Duration::from_secs(10)),
            }
        }
        _ => return Err(Error::Usage),
    };
    if options.0.is_empty() { Ok(task) } else { Err(Error::Usage) }
}

fn read(mut device: Device, start: Span, options: &mut Options<'_>) -> Result<Task, Error> {
    options.apply_timing(&mut device)?;
    device.unit = options.take("--unit", "1 to 255, or 0 for TCP", |text| unit(text, &device))?.unwrap_or(device.unit);

    let with_count = |count: u16| Some(Span { last: start.first.checked_add(count.checked_sub(1)?)?, ..start });
    let exact = options.take("--count", "1 to 125, up to address 65535", |text| {
        with_count(text.parse().ok().filter(|&count| count <= 125)?)
    })?;

    let spans = match exact {
        Some(span) => vec![span],
        None if start.table.holds_bits() => vec![start],
        None => [1, 2, 4].into_iter().filter_map(with_count).collect(),
    };
    Ok(Task::Read { device, spans })
}

fn scan(mut device: Device, span: Span, options: &mut Options<'_>) -> Result<Task, Error> {
    device.timeout = SCAN_TIMEOUT;
    options.apply_timing(&mut device)?;

    let units = options.take("--units", "a range such as 1-32", |text| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        unit(first, &device).zip(unit(last, &device)).filter(|(first, last)| first <= last)
    })?;
    let (unit, last) = units.unwrap_or((1, 247));
    Ok(Task::Scan { device: Device { unit, ..device }, span, last })
}

/// Returns the settings for a target. A bus that is in the map has those of its first device.
fn target(name: &str, map: &Map) -> Result<Device, Error> {
    let settings = |device: &Device| Device { registers: Vec::new(), ..device.clone() };
    if let Some(device) = map.iter().find(|device| device.name == name) {
        return Ok(settings(device));
    }

    let expected = "a device of a valid map, serial:NAME, tcp:HOST[:PORT] or rtuOverTcp:HOST[:PORT]";
    let endpoint = name.split_once(':').and_then(|(kind, rest)| Endpoint::parse(kind, rest.trim_start_matches("//")));
    let endpoint = endpoint.ok_or_else(|| Error::Invalid("TARGET", name.to_owned(), expected))?;
    Ok(match map.iter().find(|device| device.endpoint == endpoint) {
        Some(device) => Device { unit: 1, ..settings(device) },
        None => Device::new(&endpoint, None),
    })
}

fn span(table: &str, address: &str) -> Result<Span, Error> {
    let first = yaml::integer(address).and_then(|number| number.try_into().ok());
    let first = first.ok_or_else(|| Error::Invalid("ADDRESS", address.to_owned(), "0 to 65535"))?;

    let invalid = || Error::Invalid("TABLE", table.to_owned(), "coil, discrete, holding or input");
    Ok(Span { table: yaml::lookup(TABLES, table).ok_or_else(invalid)?, first, last: first })
}

fn unit(text: &str, device: &Device) -> Option<u8> {
    text.parse().ok().filter(|unit| device.endpoint.units().contains(unit))
}

fn duration(text: &str, range: RangeInclusive<Duration>) -> Option<Duration> {
    guest_support::duration::parse(text).ok().filter(|duration| range.contains(duration))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_arguments_are_named() {
        for (arguments, message) in [
            ("read meter input 0", "TARGET"),
            ("read tcp:h inptu 0", "TABLE"),
            ("read tcp:h input 65536", "ADDRESS"),
            ("read tcp:h input 65535 --count 2", "--count"),
            ("read tcp:h input 0 --count=0", "--count"),
            ("read serial:bus input 0 --unit 0", "--unit"),
            ("scan tcp:h --units 9-1", "--units"),
            ("scan tcp:h --timeout 500", "--timeout"),
            ("trace --count 1", "usage"),
            ("trace --for", "usage"),
        ] {
            let error = parse(&Vec::from_iter(arguments.split(' ')), &Map::new()).err().expect(arguments);
            assert!(error.to_string().starts_with(message), "{error}");
        }
    }
}
