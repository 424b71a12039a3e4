//! Formats timestamps in the user's time zone.

use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Formats a timestamp as local time, such as `2026-11-30 09:12:03`.
pub(crate) fn local(time: Timestamp) -> String {
    time.to_zoned(TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S").to_string()
}
