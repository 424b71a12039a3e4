//! Durations on the command line, such as `30s`, `5m`, `1h30m` or `-1s`.

use std::str::FromStr;
use std::time::Duration;

use husk_api::duration::{InvalidDuration, parse_signed};
use jiff::SignedDuration;

use super::failure::Failure;

/// A duration given on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DurationArg(pub(crate) SignedDuration);

impl DurationArg {
    /// Returns the duration in seconds, rounded up.
    pub(crate) fn seconds(self) -> i64 {
        let whole = self.0.as_secs();
        if self.0.subsec_nanos() > 0 { whole + 1 } else { whole }
    }

    /// Returns the duration, or `None` if it is zero or negative, which means no timeout.
    pub(crate) fn or_forever(self) -> Option<Duration> {
        self.0.is_positive().then(|| self.0.unsigned_abs())
    }
}

impl FromStr for DurationArg {
    type Err = InvalidDuration;

    fn from_str(text: &str) -> Result<Self, InvalidDuration> {
        parse_signed(text).map(Self)
    }
}

/// Runs `work` with an optional timeout.
pub(crate) async fn with_timeout<T>(
    time: Option<Duration>,
    work: impl Future<Output = Result<T, Failure>>,
    on_timeout: impl FnOnce() -> Failure,
) -> Result<T, Failure> {
    match time {
        Some(time) => tokio::time::timeout(time, work).await.unwrap_or_else(|_| Err(on_timeout())),
        None => work.await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_go_durations() {
        for (text, seconds) in
            [("30s", 30), ("5m", 300), ("1h30m", 5400), ("-1s", -1), ("0", 0), ("500ms", 1), ("0s", 0)]
        {
            assert_eq!(text.parse::<DurationArg>().map(DurationArg::seconds).ok(), Some(seconds), "{text}");
        }
        assert!("soon".parse::<DurationArg>().is_err() && "5".parse::<DurationArg>().is_err());
    }
}
