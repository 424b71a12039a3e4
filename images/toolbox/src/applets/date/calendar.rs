//! Points in time, calendar dates and `strftime`.

use std::time::{SystemTime, UNIX_EPOCH};

use super::zone::Zone;

pub(super) const DAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
pub(in crate::applets) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
pub(super) const DAY: i64 = 86_400;

/// A point in time, relative to the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::applets) struct Time {
    pub(in crate::applets) seconds: i64,
    pub(in crate::applets) nanos: u32,
}

impl Time {
    pub(in crate::applets) fn now() -> Time {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Time { seconds: since.as_secs() as i64, nanos: since.subsec_nanos() }
    }

    pub(in crate::applets) fn from_seconds(seconds: i64) -> Time {
        Time { seconds, nanos: 0 }
    }
}

/// The year, month, day, hour, minute and second. Months and days count from 1.
pub(in crate::applets) type Fields = [i64; 6];

/// Returns the days from the epoch to the first day of a month, which may be out of range.
pub(super) fn days_before(year: i64, month: i64) -> i64 {
    // Years start in March here, so that a leap day is the last day of its year.
    let months = year * 12 + month - 3;
    let (year, month) = (months.div_euclid(12), months.rem_euclid(12));
    year * 365 + year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400) + (153 * month + 2) / 5 - 719_468
}

/// Returns the date and time that are a number of seconds after the epoch.
pub(super) fn date_and_time(seconds: i64) -> Fields {
    let (days, second) = (seconds.div_euclid(DAY), seconds.rem_euclid(DAY));
    let mut year = 1971 + (days * 400).div_euclid(146_097);
    while days_before(year, 1) > days {
        year -= 1;
    }
    let month = (1..=12).rfind(|month| days_before(year, *month) <= days).unwrap_or(1);
    [year, month, days - days_before(year, month) + 1, second / 3600, second / 60 % 60, second % 60]
}

impl Zone {
    /// Returns the local date and time.
    pub(super) fn fields(&self, time: Time) -> Fields {
        date_and_time(time.seconds.saturating_add(self.offset(time).seconds))
    }

    /// Returns the time of a local date. Fields that are out of range carry over, as in `mktime`.
    pub(in crate::applets) fn time(&self, [year, month, day, hour, minute, second]: Fields) -> Time {
        let local = (days_before(year, month) + day - 1) * DAY + hour * 3600 + minute * 60 + second;
        let offset = |seconds| self.offset(Time::from_seconds(seconds)).seconds;
        let guess = local - offset(local);
        let [before, after] = [guess - DAY, guess + DAY].map(offset);

        // A local time that occurs twice has the offset after the change, and a skipped one the offset before it.
        Time::from_seconds(local - if offset(local - after) == after { after } else { before })
    }

    /// Formats a time like `strftime`.
    pub(in crate::applets) fn format(&self, format: &str, time: Time) -> Result<String, String> {
        let (mut text, mut rest) = (String::new(), format);
        while let Some((before, after)) = rest.split_once('%') {
            text += before;
            let length =
                after.find(|letter| !matches!(letter, '-' | '_' | '^' | ':' | '0'..='9')).unwrap_or(after.len());
            let (flags, mut letters) = (&after[..length], after[length..].chars());
            let letter = letters.next().unwrap_or('%');
            let field = self.field(letter, flags, time).ok_or_else(|| format!("%{flags}{letter}: invalid format"))?;
            text += &if flags == "^" { field.to_ascii_uppercase() } else { field };
            rest = letters.as_str();
        }
        Ok(text + rest)
    }

    fn field(&self, letter: char, flags: &str, time: Time) -> Option<String> {
        let [year, month, day, hour, minute, second] = self.fields(time);
        let days = days_before(year, month) + day - 1;
        // The first day of 1970 was a Thursday.
        let (weekday, day_of_year) = ((days + 4).rem_euclid(7), days - days_before(year, 1));
        // An ISO week belongs to the year of its Thursday.
        let thursday = days + 3 - (weekday + 6) % 7;
        let iso_year =
            year + i64::from(thursday >= days_before(year + 1, 1)) - i64::from(thursday < days_before(year, 1));
        let number = |value: i64, width: usize, has_zeros: bool| match (flags, has_zeros) {
            ("-", _) => Some(value.to_string()),
            ("_", _) | ("", false) => Some(format!("{value:width$}")),
            ("0" | "", _) => Some(format!("{value:0width$}")),
            _ => None,
        };
        let word = |word: &str| matches!(flags, "" | "^").then(|| word.to_owned());
        let composite = |format| word(&self.format(format, time).ok()?);
        match letter {
            'Y' => number(year, 1, true),
            'G' => number(iso_year, 1, true),
            'C' => number(year / 100, 2, true),
            'y' => number(year % 100, 2, true),
            'g' => number(iso_year % 100, 2, true),
            'm' => number(month, 2, true),
            'd' | 'e' => number(day, 2, letter == 'd'),
            'H' | 'k' => number(hour, 2, letter == 'H'),
            'I' | 'l' => number((hour + 11) % 12 + 1, 2, letter == 'I'),
            'M' => number(minute, 2, true),
            'S' => number(second, 2, true),
            's' => number(time.seconds, 1, true),
            'j' => number(day_of_year + 1, 3, true),
            'u' => number((weekday + 6) % 7 + 1, 1, true),
            'w' => number(weekday, 1, true),
            'U' => number((day_of_year + 7 - weekday) / 7, 2, true),
            'W' => number((day_of_year + 7 - (weekday + 6) % 7) / 7, 2, true),
            'V' => number((thursday - days_before(iso_year, 1)) / 7 + 1, 2, true),
            'N' => format!("{:09}", time.nanos).get(..flags.parse().unwrap_or(9)).map(String::from),
            'z' => {
                let offset = self.offset(time).seconds;
                let (sign, minutes) = (if offset < 0 { '-' } else { '+' }, offset.abs() / 60);
                matches!(flags, "" | ":").then(|| format!("{sign}{:02}{flags}{:02}", minutes / 60, minutes % 60))
            }
            'p' => word(if hour < 12 { "AM" } else { "PM" }),
            'P' => word(if hour < 12 { "am" } else { "pm" }),
            'a' => word(&DAYS[weekday as usize][..3]),
            'A' => word(DAYS[weekday as usize]),
            'b' | 'h' => word(&MONTHS[month as usize - 1][..3]),
            'B' => word(MONTHS[month as usize - 1]),
            'Z' => word(&self.offset(time).name),
            'n' => word("\n"),
            't' => word("\t"),
            '%' => word("%"),
            'T' | 'X' => composite("%H:%M:%S"),
            'R' => composite("%H:%M"),
            'r' => composite("%I:%M:%S %p"),
            'F' => composite("%Y-%m-%d"),
            'D' | 'x' => composite("%m/%d/%y"),
            'c' => composite("%a %b %e %H:%M:%S %Y"),
            // The C library copies a directive that it does not know. `E` and `O` are modifiers that it does know.
            'E' | 'O' => None,
            _ => word(&format!("%{letter}")),
        }
    }
}
