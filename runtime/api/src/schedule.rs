//! The schedules and time zones of CronJobs.
//!
//! The syntax, the semantics and the error messages are those of `ParseStandard` in the Go module `robfig/cron`, which
//! Kubernetes uses. The cron crates for Rust implement other dialects (seconds, `L`, `#`, 7 for Sunday, no `@every`)
//! and have their own messages, so they would accept and reject other manifests than Kubernetes.

mod parse;
mod zone;

use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

pub use zone::{built_in_time_zone, time_zone};

/// Number of days that a search covers. The longest gap in any schedule is the eight years between two leap days.
const SEARCH_DAYS: u32 = 8 * 366 + 1;

/// A parsed `spec.schedule`.
#[derive(Clone, Debug)]
pub struct Schedule {
    rule: Rule,
    /// The zone of a `TZ=` or `CRON_TZ=` prefix, which takes precedence over the caller's zone.
    zone: Option<TimeZone>,
}

#[derive(Clone, Debug)]
enum Rule {
    Calendar(Calendar),
    /// The interval of `@every` in seconds, at least 1.
    Every(i64),
}

/// The five fields of a schedule. Bit `n` of a field is set if the value `n` matches.
#[derive(Clone, Debug)]
struct Calendar {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// Whether both day fields are restricted, in which case one of them has to match instead of both.
    either_day: bool,
}

impl Schedule {
    /// Parses five fields, a macro such as `@daily`, or `@every DURATION`. The error is upstream's message.
    pub fn parse(text: &str) -> Result<Self, String> {
        parse::schedule(text)
    }

    /// Returns the first activation later than `after`, or `None` if there is none, as for `0 0 30 2 *`.
    ///
    /// A local time that daylight saving time skips has no activation, and one that it repeats has two. The interval
    /// of `@every` starts at `after`.
    pub fn next(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let second = floor(after);
        match &self.rule {
            Rule::Every(interval) => Timestamp::from_second(second + interval).ok(),
            Rule::Calendar(calendar) => {
                calendar.first_from(Timestamp::from_second(second + 1).ok()?, self.zone.as_ref().unwrap_or(zone))
            }
        }
    }

    /// Returns the last activation that is later than `after` and not later than `until`.
    ///
    /// The work is logarithmic in the length of the period. The intervals of `@every` start at `after`.
    pub fn previous(&self, after: Timestamp, until: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let mut latest = self.next(after, zone).filter(|first| *first <= until)?;
        // No activation lies in the period from `end`, exclusive, to `until`.
        let mut end = floor(until);
        if let Rule::Every(interval) = self.rule {
            return Timestamp::from_second(end - (end - latest.as_second()) % interval).ok();
        }
        while latest.as_second() < end {
            let middle = latest.as_second() + (end - latest.as_second()) / 2;
            match self.next(Timestamp::from_second(middle).ok()?, zone).filter(|next| *next <= until) {
                Some(next) => latest = next,
                None => end = middle,
            }
        }
        Some(latest)
    }
}

impl Calendar {
    /// Returns the first activation at or after `start`.
    fn first_from(&self, mut start: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        // Local time is monotonic between two transitions, so each such period is searched with its own offset.
        for _ in 0..SEARCH_DAYS {
            let offset = zone.to_offset(start);
            let found = offset.to_timestamp(self.first_local(offset.to_datetime(start))?).ok()?;
            match zone.following(start).next().map(|transition| transition.timestamp()) {
                Some(transition) if transition <= found => start = transition,
                _ => return Some(found),
            }
        }
        None
    }

    /// Returns the first matching local time at or after `start`.
    fn first_local(&self, start: DateTime) -> Option<DateTime> {
        let start = start.checked_add(SignedDuration::from_secs(59)).ok()?;
        let (mut date, mut earliest) = (start.date(), (start.hour(), start.minute()));
        for _ in 0..SEARCH_DAYS {
            if self.matches(date) {
                for hour in (earliest.0..24).filter(|hour| has(self.hours, *hour)) {
                    let first = if hour == earliest.0 { earliest.1 } else { 0 };
                    if let Some(minute) = (first..60).find(|minute| has(self.minutes, *minute)) {
                        return Some(date.at(hour, minute, 0, 0));
                    }
                }
            }
            (date, earliest) = (date.tomorrow().ok()?, (0, 0));
        }
        None
    }

    fn matches(&self, date: Date) -> bool {
        let (day, weekday) = (has(self.days, date.day()), has(self.weekdays, date.weekday().to_sunday_zero_offset()));
        has(self.months, date.month()) && if self.either_day { day || weekday } else { day && weekday }
    }
}

fn has(field: u64, value: i8) -> bool {
    (field >> value) & 1 == 1
}

/// Returns the Unix time, rounded down.
fn floor(time: Timestamp) -> i64 {
    time.as_second() - i64::from(time.subsec_nanosecond() < 0)
}
