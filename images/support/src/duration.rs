//! Parsing of durations in the notation used in manifests.

use std::time::Duration;

/// Parses a duration such as `5`, `0.5`, `300ms`, `5s`, `1m30s` or `2 hours`. The default unit is seconds.
pub fn parse(text: &str) -> Result<Duration, String> {
    let wrong = || format!("'{text}' is not a valid duration: use a value such as 500ms, 30s, 1m30s or 2h");
    let mut rest = text;
    let mut sum = Duration::ZERO;
    while !rest.is_empty() {
        let digits =
            rest.find(|letter: char| !letter.is_ascii_digit() && !matches!(letter, '.' | ',')).unwrap_or(rest.len());
        let (number, tail) = rest.split_at(digits);
        let unit_length = tail.find(|letter: char| letter.is_ascii_digit()).unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(unit_length);
        let factor = match unit.trim() {
            "" if unit.is_empty() => 1.0,
            "ms" | "msec" => 0.001,
            "s" | "S" | "sec" | "secs" | "second" | "seconds" => 1.0,
            "m" | "min" | "mins" | "minute" | "minutes" => 60.0,
            "h" | "H" | "hr" | "hour" | "hours" => 3600.0,
            _ => return Err(wrong()),
        };
        let number = crate::size::decimal(number).ok_or_else(wrong)?;
        sum = sum.saturating_add(Duration::try_from_secs_f64(number * factor).map_err(|_| wrong())?);
        rest = tail;
    }
    if text.is_empty() { Err(wrong()) } else { Ok(sum) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_durations() {
        let cases = [("5", 5000), ("0.5", 500), ("300ms", 300), ("1m30s", 90_000), ("2h", 7_200_000), ("0s", 0)];
        for (text, milliseconds) in cases.into_iter().chain([("1 min 30 sec", 90_000), ("0,5s", 500)]) {
            assert_eq!(parse(text), Ok(Duration::from_millis(milliseconds)), "{text}");
        }
        for text in ["", "s", "5x", "-1s", "1..2", "five", "1 000", "1,000ms"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
