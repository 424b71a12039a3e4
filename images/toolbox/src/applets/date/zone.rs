//! Time zones, and the POSIX format of their rules, such as `JST-9` or `CET-1CEST,M3.5.0,M10.5.0/3`.

use super::calendar::{DAY, Time, date_and_time, days_before};
use super::zoneinfo::{self, History};
use crate::applets::Context;
use crate::applets::format::digits;

const HOUR: i64 = 3600;
/// The rules of the United States, which apply if `TZ` names a daylight saving time without rules.
const DEFAULT_RULES: &[u8] = b",M3.2.0,M11.1.0";

/// A time zone.
pub(in crate::applets) struct Zone {
    /// The offsets that apply before the yearly rule does.
    history: History,
    standard: Offset,
    /// The daylight saving time, with its start and its end.
    daylight: Option<(Offset, [Change; 2])>,
}

/// A named difference from UTC.
pub(super) struct Offset {
    pub(super) name: String,
    /// Seconds east of Greenwich.
    pub(super) seconds: i64,
}

/// A yearly change of the offset.
struct Change {
    day: Day,
    /// The local time before the change, in seconds after midnight.
    time: i64,
}

enum Day {
    /// `Jn`: a day from 1 to 365. February 29 does not count.
    Julian(i64),
    /// `n`: a day from 0 to 365.
    Ordinal(i64),
    /// `Mm.w.d`: a month, a week and a weekday. Week 5 is the last.
    Weekday(i64, i64, i64),
}

impl Default for Zone {
    fn default() -> Zone {
        Zone::fixed(Offset { name: "UTC".to_owned(), seconds: 0 })
    }
}

impl Zone {
    /// Returns the zone that `TZ` specifies, which is loaded once per applet.
    pub(in crate::applets) fn from_environment<'a>(context: &'a Context<'_>) -> Result<&'a Zone, String> {
        let variable = |wanted| context.shell.vars.exported().find(|(name, _)| *name == wanted).map(|(_, value)| value);
        context.zone.get_or_init(|| Zone::load(variable("TZ"), variable("TZDIR"))).as_ref().map_err(String::clone)
    }

    /// Interprets the values of `TZ` and `TZDIR`: as a file, or else as a built-in name, or else as a rule.
    fn load(text: Option<&str>, directory: Option<&str>) -> Result<Zone, String> {
        let text = text.map(|text| text.strip_prefix(':').unwrap_or(text));
        if let Some((history, rule)) = zoneinfo::read(text, directory)
            && let Some(zone) = Zone::from_rule(&rule)
        {
            return Ok(Zone { history, ..zone });
        }

        let text = text.unwrap_or_default();
        Zone::from_rule(zoneinfo::built_in_rule(text).unwrap_or(text))
            .ok_or_else(|| format!("TZ={text}: invalid daylight saving rules; use the form CET-1CEST,M3.5.0,M10.5.0/3"))
    }

    /// Parses a POSIX rule. As in glibc, a text without an offset is UTC, under the name that the text starts with.
    fn from_rule(rule: &str) -> Option<Zone> {
        let mut rest = rule.as_bytes();
        let Some(name) = name(&mut rest) else { return Some(Zone::default()) };
        let Some(west) = duration(&mut rest) else { return Some(Zone::fixed(Offset { name, seconds: 0 })) };

        let daylight = if rest.is_empty() { None } else { Some(daylight(rest, west)?) };
        Some(Zone { daylight, ..Zone::fixed(Offset { name, seconds: -west }) })
    }

    fn fixed(standard: Offset) -> Zone {
        Zone { history: History::default(), standard, daylight: None }
    }

    /// Returns the offset that is in effect at a time.
    pub(super) fn offset(&self, time: Time) -> &Offset {
        if let Some(offset) = self.history.offset(time) {
            return offset;
        }

        let Some((daylight, [start, end])) = &self.daylight else { return &self.standard };
        let [year, ..] = date_and_time(time.seconds.saturating_add(self.standard.seconds));
        let (start, end) = (start.at(year, &self.standard), end.at(year, daylight));
        // In the southern hemisphere, daylight saving time spans the turn of the year.
        let is_between = (start.min(end)..start.max(end)).contains(&time.seconds);
        if is_between == (start <= end) { daylight } else { &self.standard }
    }
}

impl Change {
    /// Returns the seconds from the epoch to the change in a year.
    fn at(&self, year: i64, before: &Offset) -> i64 {
        let days = match self.day {
            Day::Julian(day @ 60..) => days_before(year, 3) + day - 60,
            Day::Julian(day) => days_before(year, 1) + day - 1,
            Day::Ordinal(day) => days_before(year, 1) + day,
            Day::Weekday(month, week, weekday) => {
                // The first day of 1970 was a Thursday.
                let first = days_before(year, month);
                let day = first + (weekday - first - 4).rem_euclid(7) + 7 * (week - 1);
                if day < days_before(year, month + 1) { day } else { day - 7 }
            }
        };
        days.saturating_mul(DAY).saturating_add(self.time - before.seconds)
    }
}

/// Parses the part of `TZ` that follows the standard time, which is `west` seconds behind UTC.
fn daylight(mut rest: &[u8], west: i64) -> Option<(Offset, [Change; 2])> {
    let offset = Offset { name: name(&mut rest)?, seconds: -duration(&mut rest).unwrap_or(west - HOUR) };
    if rest.is_empty() {
        rest = DEFAULT_RULES;
    }
    let changes = [change(&mut rest)?, change(&mut rest)?];
    rest.is_empty().then_some((offset, changes))
}

/// Consumes `,DAY[/TIME]`.
fn change(rest: &mut &[u8]) -> Option<Change> {
    let after = |rest: &mut &[u8], prefix, min, max| consume(rest, prefix).then(|| number(rest, min, max))?;
    consume(rest, b',').then_some(())?;
    let day = match rest.first()? {
        b'J' => Day::Julian(after(rest, b'J', 1, 365)?),
        b'M' => Day::Weekday(after(rest, b'M', 1, 12)?, after(rest, b'.', 1, 5)?, after(rest, b'.', 0, 6)?),
        _ => Day::Ordinal(number(rest, 0, 365)?),
    };
    Some(Change { day, time: if consume(rest, b'/') { duration(rest)? } else { 2 * HOUR } })
}

/// Consumes three or more letters, or a name between `<` and `>`.
fn name(rest: &mut &[u8]) -> Option<String> {
    let is_quoted = consume(rest, b'<');
    let is_part = |byte: &&u8| if is_quoted { **byte != b'>' } else { byte.is_ascii_alphabetic() };
    let name = rest.split_off(..rest.iter().take_while(is_part).count())?;
    (name.len() >= 3 && (!is_quoted || consume(rest, b'>'))).then(|| String::from_utf8_lossy(name).into_owned())
}

/// Consumes `[+-]hh[:mm[:ss]]` and returns its seconds.
fn duration(rest: &mut &[u8]) -> Option<i64> {
    let sign = if !consume(rest, b'+') && consume(rest, b'-') { -1 } else { 1 };
    let mut seconds = number(rest, 0, 167)? * HOUR;
    for unit in [60, 1] {
        if consume(rest, b':') {
            seconds += number(rest, 0, 59)? * unit;
        }
    }
    Some(sign * seconds)
}

fn number(rest: &mut &[u8], min: i64, max: i64) -> Option<i64> {
    rest.first().filter(|byte| byte.is_ascii_digit())?;
    Some(i64::from(digits(rest, 10, 3))).filter(|value| (min..=max).contains(value))
}

fn consume(rest: &mut &[u8], byte: u8) -> bool {
    rest.first() == Some(&byte) && rest.split_off_first().is_some()
}
