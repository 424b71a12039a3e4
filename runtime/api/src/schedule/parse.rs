//! The parser of schedules.

use std::num::IntErrorKind;

use super::{Calendar, Rule, Schedule, time_zone};

/// Marks a field that contains `*` or `?` without a step.
const UNRESTRICTED: u64 = 1 << 63;

/// The values that a field accepts.
struct Field {
    min: i64,
    max: i64,
    /// Names of the values, starting at `min`.
    names: &'static str,
}

const MINUTE: Field = Field { min: 0, max: 59, names: "" };
const HOUR: Field = Field { min: 0, max: 23, names: "" };
const DAY: Field = Field { min: 1, max: 31, names: "" };
const MONTH: Field = Field { min: 1, max: 12, names: "jan feb mar apr may jun jul aug sep oct nov dec" };
const WEEKDAY: Field = Field { min: 0, max: 6, names: "sun mon tue wed thu fri sat" };

pub(super) fn schedule(text: &str) -> Result<Schedule, String> {
    if text.is_empty() {
        return Err("empty spec string".into());
    }
    let Some(prefixed) = text.strip_prefix("TZ=").or_else(|| text.strip_prefix("CRON_TZ=")) else {
        return Ok(Schedule { rule: rule(text)?, zone: None });
    };
    let (name, rest) = prefixed.split_once(' ').unwrap_or((prefixed, ""));
    let zone = time_zone(name).map_err(|error| format!("provided bad location {name}: {error}"))?;
    Ok(Schedule { rule: rule(rest.trim())?, zone: Some(zone) })
}

fn rule(text: &str) -> Result<Rule, String> {
    if let Some(interval) = text.strip_prefix("@every ") {
        let seconds = go_seconds(interval).map_err(|error| format!("failed to parse duration {text}: {error}"))?;
        return Ok(Rule::Every(seconds.max(1)));
    }
    let expanded = match text {
        "@yearly" | "@annually" => "0 0 1 1 *",
        "@monthly" => "0 0 1 * *",
        "@weekly" => "0 0 * * 0",
        "@daily" | "@midnight" => "0 0 * * *",
        "@hourly" => "0 * * * *",
        _ if text.starts_with('@') => return Err(format!("unrecognized descriptor: {text}")),
        _ => text,
    };
    let fields: Vec<&str> = expanded.split_whitespace().collect();
    let [minutes, hours, days, months, weekdays] = fields[..] else {
        return Err(format!("expected exactly 5 fields, found {}: [{}]", fields.len(), fields.join(" ")));
    };
    let (minutes, hours, days) = (MINUTE.list(minutes)?, HOUR.list(hours)?, DAY.list(days)?);
    let (months, weekdays) = (MONTH.list(months)?, WEEKDAY.list(weekdays)?);
    let either_day = (days | weekdays) & UNRESTRICTED == 0;
    Ok(Rule::Calendar(Calendar { minutes, hours, days, months, weekdays, either_day }))
}

impl Field {
    fn list(&self, text: &str) -> Result<u64, String> {
        text.split(',').filter(|item| !item.is_empty()).try_fold(0, |bits, item| Ok(bits | self.range(item)?))
    }

    /// Parses `*`, `N` or `N-M`, with an optional `/STEP`.
    fn range(&self, item: &str) -> Result<u64, String> {
        let (span, step) = item.split_once('/').map_or((item, None), |(span, step)| (span, Some(step)));
        let (low, high) = span.split_once('-').map_or((span, None), |(low, high)| (low, Some(high)));
        let is_wildcard = matches!(low, "*" | "?");
        let start = if is_wildcard { self.min } else { self.value(low)? };
        let end = match high {
            _ if is_wildcard => self.max,
            Some(high) if high.contains('-') => return Err(format!("too many hyphens: {item}")),
            Some(high) => self.value(high)?,
            None if step.is_some() => self.max,
            None => start,
        };
        let step = match step {
            Some(step) if step.contains('/') => return Err(format!("too many slashes: {item}")),
            Some(step) => number(step)?,
            None => 1,
        };
        let problem = if start < self.min {
            format!("beginning of range ({start}) below minimum ({})", self.min)
        } else if end > self.max {
            format!("end of range ({end}) above maximum ({})", self.max)
        } else if start > end {
            format!("beginning of range ({start}) beyond end of range ({end})")
        } else if step == 0 {
            "step of range should be a positive number".into()
        } else {
            let mark = if is_wildcard && step == 1 { UNRESTRICTED } else { 0 };
            let values = (start..=end).filter(|value| (value - start) % step == 0);
            return Ok(values.fold(mark, |bits, value| bits | (1 << value)));
        };
        Err(format!("{problem}: {item}"))
    }

    fn value(&self, text: &str) -> Result<i64, String> {
        let named = self.names.split_whitespace().zip(self.min..).find(|(name, _)| name.eq_ignore_ascii_case(text));
        named.map_or_else(|| number(text), |(_, value)| Ok(value))
    }
}

fn number(text: &str) -> Result<i64, String> {
    let cause = match text.parse::<i64>() {
        Ok(number) if number < 0 => return Err(format!("negative number ({number}) not allowed: {text}")),
        Ok(number) => return Ok(number),
        Err(error) if matches!(error.kind(), IntErrorKind::PosOverflow | IntErrorKind::NegOverflow) => {
            "value out of range"
        }
        Err(_) => "invalid syntax",
    };
    Err(format!("failed to parse int from {text}: strconv.Atoi: parsing {text:?}: {cause}"))
}

/// Returns the whole seconds of a duration in the syntax of Go's `time.ParseDuration`.
///
/// [`crate::duration`] also accepts forms such as `1 hour`, which are invalid in a schedule.
fn go_seconds(text: &str) -> Result<i64, String> {
    let invalid = || format!("time: invalid duration {text:?}");
    let is_numeric = |letter: char| letter.is_ascii_digit() || letter == '.';
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Ok(0);
    }
    let mut nanoseconds = 0.0;
    loop {
        let (amount, tail) = rest.split_at(rest.find(|letter| !is_numeric(letter)).unwrap_or(rest.len()));
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let amount: f64 = amount.parse().map_err(|_| invalid())?;
        let scale = match unit {
            "ns" => 1.0,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3600e9,
            "" => return Err(format!("time: missing unit in duration {text:?}")),
            _ => return Err(format!("time: unknown unit {unit:?} in duration {text:?}")),
        };
        nanoseconds += (amount * scale).round();
        if nanoseconds > i64::MAX as f64 {
            return Err(invalid());
        }
        if tail.is_empty() {
            let seconds = nanoseconds as i64 / 1_000_000_000;
            return Ok(if text.starts_with('-') { -seconds } else { seconds });
        }
        rest = tail;
    }
}
