//! `nmeter`, with which scripts read fractions of a second. Its other fields need the statistics of a Linux kernel.

use std::io::Write as _;
use std::time::{Duration, Instant};

use super::date::{Time, Zone};
use super::{Context, Failure, Status};
use crate::cmdline;
use crate::shell::scheduler;

/// Maximum number of digits after the decimal point.
const MAX_DIGITS: usize = 6;

/// `nmeter [-d MILLISECONDS] FORMAT`. With a negative period, it prints one line.
pub(super) async fn run(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "d:", &[])?.at_most(1)?;
    let format = options.required()?[0];
    let period = options.value("d").unwrap_or("1000");
    let period: i32 = period.parse().map_err(|_| format!("invalid number '{period}'"))?;

    let started = Instant::now();
    loop {
        let line = line(context, format, started)?;
        context.output.write_all(line.as_bytes())?;
        context.output.flush()?;

        let Ok(period) = u64::try_from(period) else { return Ok(0) };
        // Waiting also lets the reader of a pipe run.
        let next = Instant::now().checked_add(Duration::from_millis(period.max(1)));
        context.shell.wait_for_io(&mut || scheduler::has_passed(next)).await.map_err(Failure::Interrupted)?;
    }
}

fn line(context: &Context<'_>, mut format: &str, started: Instant) -> Result<String, String> {
    let mut line = String::new();
    let mut end = '\n';
    while let Some((text, rest)) = format.split_once('%') {
        line += text;
        let (field, rest) = split_field(rest).ok_or("the format ends within a field")?;
        format = rest;

        let digits = field.trim_end_matches(['t', 'T']).parse().unwrap_or(0).min(MAX_DIGITS);
        let (zone, time) = match field.trim_start_matches(|letter: char| letter.is_ascii_digit()) {
            "t" => (Zone::from_environment(context)?, Time::now()),
            "T" => {
                let elapsed = started.elapsed();
                (&Zone::default(), Time { seconds: elapsed.as_secs() as i64, nanos: elapsed.subsec_nanos() })
            }
            "r" => {
                end = '\r';
                continue;
            }
            "%" => {
                line.push('%');
                continue;
            }
            _ => return Err(format!("%{field}: a container has no kernel statistics; use %t or %T")),
        };

        line += &zone.format("%T", time)?;
        if digits > 0 {
            line += &format!(".{:09}", time.nanos)[..=digits];
        }
    }
    Ok(format!("{line}{format}{end}"))
}

/// Splits off a field such as `3t`, or `[t3]`, which it returns in the first form.
fn split_field(text: &str) -> Option<(String, &str)> {
    if let Some(bracketed) = text.strip_prefix('[') {
        let (field, rest) = bracketed.split_once(']')?;
        let (letter, digits) = field.split_at_checked(1)?;
        return Some((format!("{digits}{letter}"), rest));
    }

    let (at, letter) = text.char_indices().find(|(_, letter)| !letter.is_ascii_digit())?;
    let (field, rest) = text.split_at(at + letter.len_utf8());
    Some((field.to_owned(), rest))
}
