//! The JSON messages that the gateway publishes.

use std::fmt::{self, Display, Write as _};
use std::time::{Duration, UNIX_EPOCH};

use crate::bus::Reading;
use crate::value::Value;

/// Returns the message for a reading. `time` counts from the Unix epoch.
pub(crate) fn reading(reading: &Reading, time: Duration) -> String {
    let mut values = Vec::new();
    let mut errors = Vec::new();
    for (index, result) in &reading.results {
        let name = Quoted(&reading.device.registers[*index].name);
        match result {
            Ok(value) => values.push(format!("{name}:{value}")),
            Err(error) => errors.push(format!("{name}:{}", Quoted(&error.to_string()))),
        }
    }

    let errors = if errors.is_empty() { String::new() } else { format!(r#","errors":{{{}}}"#, errors.join(",")) };
    format!(r#"{{{},"values":{{{}}}{errors}}}"#, header(&reading.device.name, time), values.join(","))
}

/// Returns the message for the result of a write command.
pub(crate) fn result(device: &str, id: Option<&str>, status: &str, error: Option<&str>, time: Duration) -> String {
    let fields = [("id", id), ("status", Some(status)), ("error", error)];
    let fields = fields.iter().filter_map(|(name, text)| text.map(|text| format!(r#","{name}":{}"#, Quoted(text))));
    format!("{{{}{}}}", header(device, time), fields.collect::<String>())
}

fn header(device: &str, time: Duration) -> String {
    format!(r#""time":"{}","device":{}"#, humantime::format_rfc3339_millis(UNIX_EPOCH + time), Quoted(device))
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
struct Quoted<'a>(&'a str);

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

    #[test]
    fn strings_are_escaped() {
        assert_eq!(
            result("d", Some("\"\\\né"), "written", None, Duration::from_millis(1500)),
            r#"{"time":"1970-01-01T00:00:01.500Z","device":"d","id":"\"\\\u000aé","status":"written"}"#
        );
    }
}
