//! The JSON messages that the gateway publishes.

use std::fmt::{self, Display, Write as _};
use std::time::{Duration, UNIX_EPOCH};

use crate::bus::Reading;
use crate::stream::Position;
use crate::value::Value;

/// The layout of a reading.
#[derive(Clone, Copy)]
pub(crate) enum Format {
    Json,
    /// Telemetry of ThingsBoard's device API.
    ThingsBoard,
    /// Telemetry of ThingsBoard's gateway API.
    ThingsBoardGateway,
}

/// The wall clock at the time of a message.
#[derive(Clone, Copy)]
pub(crate) struct Timestamp {
    /// Time since the Unix epoch.
    pub(crate) time: Duration,
    /// `None` if the node does not report it.
    pub(crate) is_synchronized: Option<bool>,
}

pub(crate) struct Encoder {
    pub(crate) format: Format,
    pub(crate) node: Option<String>,
    /// A random number that distinguishes this container's sequence numbers from those of its predecessors.
    pub(crate) run: u32,
}

impl Encoder {
    pub(crate) fn reading(&self, reading: &Reading, position: &Position, now: Timestamp) -> String {
        let device = &reading.device.name;
        let mut values = Object::default();
        let mut errors = Object::default();
        for (index, result) in &reading.results {
            let name = &reading.device.registers[*index].name;
            match result {
                Ok(value) => values.add(name, value),
                Err(error) => errors.add(name, &Quoted(&error.to_string())),
            }
        }

        let mut message = self.header(device, Some(position), now);
        if matches!(self.format, Format::Json) {
            message.add("values", &values);
        }
        if !errors.0.is_empty() {
            message.add("errors", &errors);
        }

        // ThingsBoard stores nothing outside `values`.
        let mut telemetry = || {
            values.add("_modbus", &message);
            format!(r#"{{"ts":{},"values":{values}}}"#, now.time.as_millis())
        };
        match self.format {
            Format::Json => message.to_string(),
            Format::ThingsBoard => telemetry(),
            Format::ThingsBoardGateway => {
                // Device names are unique among all gateways of a tenant.
                let name = self.node.as_ref().map_or(device.clone(), |node| format!("{node}/{device}"));
                format!("{{{}:[{}]}}", Quoted(&name), telemetry())
            }
        }
    }

    /// Returns the message for the result of a write command.
    pub(crate) fn result(
        &self,
        device: &str,
        id: Option<&str>,
        status: &str,
        error: Option<&str>,
        now: Timestamp,
    ) -> String {
        let mut message = self.header(device, None, now);
        for (name, text) in [("id", id), ("status", Some(status)), ("error", error)] {
            if let Some(text) = text {
                message.add(name, &Quoted(text));
            }
        }
        message.to_string()
    }

    fn header(&self, device: &str, position: Option<&Position>, now: Timestamp) -> Object {
        let mut header = Object::default();
        header.add("time", &format_args!("\"{}\"", humantime::format_rfc3339_millis(UNIX_EPOCH + now.time)));
        if now.is_synchronized == Some(false) {
            header.add("clockSynchronized", &false);
        }

        if let Some(position) = position {
            if let Some(step) = position.clock_step {
                header.add("clockStep", &format_args!("{step:.3}"));
            }
            header.add("seq", &position.sequence);
            header.add("run", &format_args!("\"{:08x}\"", self.run));
        }

        if let Some(node) = &self.node {
            header.add("node", &Quoted(node));
        }
        header.add("device", &Quoted(device));
        header
    }
}

/// The members of a JSON object.
#[derive(Default)]
struct Object(String);

impl Object {
    fn add(&mut self, name: &str, json: &dyn Display) {
        let separator = if self.0.is_empty() { "" } else { "," };
        let _ = write!(self.0, "{separator}{}:{json}", Quoted(name));
    }
}

impl Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{}}}", self.0)
    }
}

/// Formats the value as JSON.
impl Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(value) => value.fmt(f),
            Self::Integer(value) => value.fmt(f),
            // This form keeps `.0`, so that a database does not infer an integer column.
            Self::Float(value) => write!(f, "{value:?}"),
            Self::Text(text) => Quoted(text).fmt(f),
        }
    }
}

/// A JSON string.
pub(crate) struct Quoted<'a>(pub(crate) &'a str);

impl Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        for character in self.0.chars() {
            match character {
                '"' | '\\' => write!(f, "\\{character}")?,
                ..' ' => write!(f, "\\u{:04x}", u32::from(character))?,
                _ => f.write_char(character)?,
            }
        }
        f.write_char('"')
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::map::tests::device;

    const NOW: Timestamp = Timestamp { time: Duration::from_millis(1500), is_synchronized: None };

    #[test]
    fn every_format_marks_a_wrong_clock() {
        let device = device("name: d, tcp: h, table: input, registers: [{name: Zähler 1, address: 0}]");
        let reading =
            Reading { device, time: Duration::ZERO, skipped_polls: 0, results: vec![(0, Ok(Value::Integer(5)))] };
        let encode = |format| {
            let now = Timestamp { is_synchronized: Some(false), ..NOW };
            Encoder { format, node: Some("gw".into()), run: 10 }.reading(
                &reading,
                &Position { sequence: 3, clock_step: None },
                now,
            )
        };

        let header = r#""time":"1970-01-01T00:00:01.500Z","clockSynchronized":false,"seq":3,"run":"0000000a","node":"gw","device":"d""#;
        let telemetry = format!(r#"{{"ts":1500,"values":{{"Zähler 1":5,"_modbus":{{{header}}}}}}}"#);
        assert_eq!(encode(Format::Json), format!(r#"{{{header},"values":{{"Zähler 1":5}}}}"#));
        assert_eq!(encode(Format::ThingsBoard), telemetry);
        assert_eq!(encode(Format::ThingsBoardGateway), format!(r#"{{"gw/d":[{telemetry}]}}"#));
    }

    #[test]
    fn strings_are_escaped() {
        assert_eq!(
            Encoder { format: Format::Json, node: None, run: 0 }.result("d", Some("\"\\\né"), "written", None, NOW),
            r#"{"time":"1970-01-01T00:00:01.500Z","device":"d","id":"\"\\\u000aé","status":"written"}"#
        );
    }
}
