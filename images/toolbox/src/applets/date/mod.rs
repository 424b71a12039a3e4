//! `date`, and the parsing of dates.

mod calendar;
mod zone;
mod zoneinfo;

use calendar::DAYS;
pub(super) use calendar::{MONTHS, Time};
pub(super) use zone::Zone;

use super::context::about;
use super::format::digits;
use super::{Context, Status, fs};
use crate::cmdline;

/// The formats that `-d` accepts. Each can be followed by a zone such as `Z` or `+02:00`.
const FORMATS: [&str; 17] = [
    "@%s",
    "%H:%M",
    "%T",
    "%F",
    "%F %H",
    "%F %H:%M",
    "%F %T",
    "%FT%H:%M",
    "%FT%T",
    "%m.%d-%H:%M",
    "%m.%d-%T",
    "%Y.%m.%d-%H:%M",
    "%Y.%m.%d-%T",
    "%b %d %T %Y",
    "%a %b %d %T %Y",
    "%a %b %d %T UTC %Y",
    "%a, %d %b %Y %T",
];

/// `date [-u] [-R | -I[SPEC]] [-d DATE [-D FORMAT] | -r FILE] [+FORMAT]`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let long = [("utc", 'u'), ("date", 'd'), ("reference", 'r'), ("rfc-2822", 'R'), ("iso-8601", 'I')];
    let options = cmdline::parse(context.operands(), "uRI::d:D:r:", &long)?.at_most(1)?;
    let utc = Zone::default();
    let zone = if options.has("u") { &utc } else { Zone::from_environment(context)? };
    let time = match (options.value("d"), options.value("D"), options.value("r")) {
        (Some(date), Some(format), _) => {
            parse_as(date, format, zone).ok_or_else(|| format!("invalid date '{date}'"))?
        }
        (Some(date), None, _) => parse(date, zone)?,
        (None, _, Some(name)) => {
            context.path(name).and_then(|path| fs::info(&path, true)).map_err(about(name))?.modified
        }
        (None, _, None) => Time::now(),
    };
    let format = match (options.operands.first(), options.value("I").unwrap_or("date")) {
        (Some(format), _) => {
            format.strip_prefix('+').ok_or("a container cannot set the clock; a format begins with +")?
        }
        _ if options.has("R") => "%a, %d %b %Y %T %z",
        _ if !options.has("I") => "%a %b %e %T %Z %Y",
        (_, unit) if "date".starts_with(unit) => "%F",
        (_, unit) if "hours".starts_with(unit) => "%FT%H%:z",
        (_, unit) if "minutes".starts_with(unit) => "%FT%R%:z",
        (_, unit) if "seconds".starts_with(unit) => "%FT%T%:z",
        (_, "ns") => "%FT%T,%N%:z",
        (_, unit) => return Err(format!("-I{unit}: use date, hours, minutes, seconds or ns").into()),
    };
    context.print(&zone.format(format, time)?)?;
    Ok(0)
}

/// Parses a date in one of the formats of busybox, RFC 2822 or RFC 3339.
pub(super) fn parse(text: &str, zone: &Zone) -> Result<Time, String> {
    let (minutes, seconds) = text.split_once('.').map_or((text, ""), |(minutes, _)| (minutes, ".%S"));
    let compact = match minutes.len() {
        _ if text == "now" => return Ok(Time::now()),
        4 => "%H%M",
        6 => "%d%H%M",
        8 => "%m%d%H%M",
        10 => "%y%m%d%H%M",
        _ => "%Y%m%d%H%M",
    };
    let parse_with_zone =
        |format| parse_as(text, format, zone).or_else(|| parse_as(text, &format!("{format}%z"), zone));
    let time =
        FORMATS.into_iter().find_map(parse_with_zone).or_else(|| parse_as(text, &format!("{compact}{seconds}"), zone));
    time.ok_or_else(|| format!("invalid date '{text}': use @SECONDS or YYYY-MM-DD hh:mm:ss"))
}

/// Parses a date like `strptime`. The default for the date is today, and for the time it is midnight.
fn parse_as(text: &str, format: &str, zone: &Zone) -> Option<Time> {
    let format = format.replace("%F", "%Y-%m-%d").replace("%T", "%H:%M:%S").replace("%R", "%H:%M");
    let (mut text, mut format) = (text.trim().as_bytes(), format.as_bytes());
    let (mut fields, mut offset) = (zone.fields(Time::now()), None);
    fields[3..].fill(0);
    while let Some(&byte) = format.split_off_first() {
        match byte {
            b' ' => text = text.trim_ascii_start(),
            b'%' => match format.split_off_first()? {
                b'Y' => fields[0] = number(&mut text, 4, 0, 9999)?,
                b'y' => fields[0] = (number(&mut text, 2, 0, 99)? + 31) % 100 + 1969,
                b'm' => fields[1] = number(&mut text, 2, 1, 12)?,
                b'b' | b'B' | b'h' => fields[1] = name(&mut text, &MONTHS)? + 1,
                b'd' | b'e' => fields[2] = number(&mut text, 2, 1, 31)?,
                b'H' => fields[3] = number(&mut text, 2, 0, 23)?,
                b'M' => fields[4] = number(&mut text, 2, 0, 59)?,
                b'S' => fields[5] = number(&mut text, 2, 0, 60)?,
                b'a' | b'A' => _ = name(&mut text, &DAYS)?,
                b'z' | b'Z' => offset = Some(zone_offset(&mut text)?),
                b's' => return str::from_utf8(text).ok()?.parse().ok().map(Time::from_seconds),
                _ => return None,
            },
            _ => text = text.strip_prefix(&[byte])?,
        }
    }
    text.is_empty().then(|| match offset {
        Some(offset) => Time::from_seconds(Zone::default().time(fields).seconds - offset),
        None => zone.time(fields),
    })
}

fn number(text: &mut &[u8], max_digits: usize, min: i64, max: i64) -> Option<i64> {
    text.first().filter(|byte| byte.is_ascii_digit())?;
    Some(i64::from(digits(text, 10, max_digits))).filter(|value| (min..=max).contains(value))
}

/// Consumes a name or its first three letters, and returns its index.
fn name(text: &mut &[u8], names: &[&str]) -> Option<i64> {
    let word = text.split_off(..text.iter().take_while(|byte| byte.is_ascii_alphabetic()).count())?;
    let is_word = |name: &str| name.as_bytes().eq_ignore_ascii_case(word);
    names.iter().position(|name| is_word(name) || is_word(&name[..3])).map(|index| index as i64)
}

fn zone_offset(text: &mut &[u8]) -> Option<i64> {
    *text = text.trim_ascii_start();
    if let Some(rest) = ["Z", "UTC", "GMT"].iter().find_map(|name| text.strip_prefix(name.as_bytes())) {
        *text = rest;
        return Some(0);
    }
    let sign = match text.split_off_first()? {
        b'+' => 1,
        b'-' => -1,
        _ => return None,
    };
    let hours = number(text, 2, 0, 23)?;
    *text = text.strip_prefix(b":").unwrap_or(text);
    Some(sign * (hours * 3600 + number(text, 2, 0, 59)? * 60))
}
