//! Human-readable durations: `30s`, `1m30s`, `250ms`, `2h`, or a plain number of seconds.

use alloc::format;
use alloc::string::String;
use core::fmt;
use core::str::FromStr;
use core::time::Duration;

use serde::de::{self, Deserialize, Deserializer, Visitor};
use serde::{Serialize, Serializer};

/// A duration, parsed from a string such as `1m30s` or a plain number of seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HumanDuration(pub Duration);

impl HumanDuration {
    /// Creates a duration from seconds.
    pub const fn secs(secs: u64) -> Self {
        Self(Duration::from_secs(secs))
    }

    /// Creates a duration from milliseconds.
    pub const fn millis(millis: u64) -> Self {
        Self(Duration::from_millis(millis))
    }
}

impl FromStr for HumanDuration {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let bad = || format!("`{text}` is not a span of time: write it like 30s, 1m30s, 250ms or 2h");
        if let Ok(secs) = text.parse::<u32>() {
            return Ok(Self::secs(secs.into()));
        }
        let (mut total, mut rest) = (Duration::ZERO, text);
        while !rest.is_empty() {
            let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or_else(bad)?;
            let (number, tail) = rest.split_at(digits);
            let letters = tail.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(tail.len());
            let (unit, tail) = tail.split_at(letters);
            let number: f64 = number.parse().map_err(|_| bad())?;
            let unit = match unit {
                "ms" => 0.001,
                "s" => 1.0,
                "m" => 60.0,
                "h" => 3600.0,
                "d" => 86400.0,
                _ => return Err(bad()),
            };
            let part = Duration::try_from_secs_f64(number * unit).map_err(|_| bad())?;
            total = total.checked_add(part).ok_or_else(bad)?;
            rest = tail;
        }
        if text.is_empty() { Err(bad()) } else { Ok(Self(total)) }
    }
}

impl fmt::Display for HumanDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let millis = self.0.as_millis();
        let (secs, ms) = (millis / 1000, millis % 1000);
        let (h, m, s) = (secs / 3600, secs / 60 % 60, secs % 60);
        match (h, m, s, ms) {
            (0, 0, 0, 0) => f.write_str("0s"),
            (0, 0, 0, ms) => write!(f, "{ms}ms"),
            (h, m, s, ms) => {
                if h > 0 {
                    write!(f, "{h}h")?;
                }
                if m > 0 {
                    write!(f, "{m}m")?;
                }
                if ms > 0 {
                    let fraction = format!("{ms:03}");
                    write!(f, "{s}.{}s", fraction.trim_end_matches('0'))?;
                } else if s > 0 {
                    write!(f, "{s}s")?;
                }
                Ok(())
            }
        }
    }
}

impl<'de> Deserialize<'de> for HumanDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct DurationVisitor;

        impl Visitor<'_> for DurationVisitor {
            type Value = HumanDuration;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a span of time like 30s or 1m30s, or a number of seconds")
            }

            fn visit_u64<E: de::Error>(self, secs: u64) -> Result<HumanDuration, E> {
                Ok(HumanDuration::secs(secs))
            }

            fn visit_i64<E: de::Error>(self, secs: i64) -> Result<HumanDuration, E> {
                u64::try_from(secs).map(HumanDuration::secs).map_err(|_| E::custom("a span of time can't be negative"))
            }

            fn visit_f64<E: de::Error>(self, secs: f64) -> Result<HumanDuration, E> {
                Duration::try_from_secs_f64(secs).map(HumanDuration).map_err(E::custom)
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<HumanDuration, E> {
                text.parse().map_err(E::custom)
            }
        }

        deserializer.deserialize_any(DurationVisitor)
    }
}

impl Serialize for HumanDuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use alloc::borrow::ToOwned;
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn parses_human_readable_durations() {
        for (text, millis) in
            [("30s", 30_000), ("1m30s", 90_000), ("250ms", 250), ("2h", 7_200_000), ("45", 45_000), ("1.5s", 1_500)]
        {
            assert_eq!(text.parse::<HumanDuration>(), Ok(HumanDuration::millis(millis)), "{text}");
        }
        for text in ["", "s", "10x", "-5s", "5 s", "1m5"] {
            assert!(text.parse::<HumanDuration>().is_err(), "{text}");
        }
    }

    #[test]
    fn display_round_trips() {
        for text in ["0s", "250ms", "1.5s", "30s", "1m30s", "2h", "1h0.25s"] {
            assert_eq!(text.parse::<HumanDuration>().map(|span| span.to_string()), Ok(text.to_owned()));
        }
    }
}
