//! Whether the wall clock is known to be right, and the functions that correct the clock of a board.

use std::time::Duration;
use std::{fs, io, mem};

use husk_util::certificate_time::TIME_UNKNOWN_FILE;
use jiff::Timestamp;
use rustix::time::{ClockId, Timespec, clock_settime};
use serde::{Deserialize, Serialize};

use super::{board_file, clock};

const FILE: &str = "time.json";

/// The origin of the clock's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimeSource {
    /// A time server.
    #[serde(rename = "NTP")]
    Ntp,
    /// The API server of the board's cluster.
    Cluster,
    /// A user, through `husk time set`.
    Manual,
    /// The board's real-time clock.
    #[serde(rename = "RTC")]
    Rtc,
    /// The time that the board saved before it lost power, or the date of its image.
    Saved,
    /// The operating system of a machine that is not a board.
    Host,
}

/// The state of the wall clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TimeStatus {
    /// Whether the time comes from a reliable source. On a board it stays true until the next boot.
    pub known: bool,
    /// The origin of the time.
    pub source: TimeSource,
    /// The time server that was used last.
    pub server: Option<String>,
    /// The time of the last synchronisation or manual setting, in RFC 3339 format.
    pub last_sync: Option<String>,
    /// The reason why the last attempt to synchronise failed.
    pub error: Option<String>,
    /// Seconds after boot for which schedules wait while the time is unknown.
    #[serde(default)]
    pub wait_seconds: u64,
}

impl TimeStatus {
    /// Creates the status of a clock that has not been synchronised.
    pub fn new(source: TimeSource, known: bool) -> Self {
        Self { known, source, server: None, last_sync: None, error: None, wait_seconds: 0 }
    }

    /// Returns the reason of the Node's condition `TimeUnknown`.
    pub fn reason(&self) -> &'static str {
        self.describe().0
    }

    /// Returns one sentence about the clock. It does not change from one synchronisation to the next.
    pub fn message(&self) -> String {
        self.describe().1.to_owned()
    }

    fn describe(&self) -> (&'static str, &'static str) {
        match (self.source, self.known) {
            (TimeSource::Ntp, _) => ("Synchronized", "the clock was set from a time server"),
            (TimeSource::Cluster, _) => ("Synchronized", "the clock was set from the cluster's API server"),
            (TimeSource::Manual, _) => ("SetManually", "the clock was set manually"),
            (TimeSource::Rtc, true) => ("SetFromRTC", "the clock was set from the real-time clock"),
            (TimeSource::Rtc, false) => (
                "RTCBehind",
                "the real-time clock is behind the last saved time; provide a time server, or run `husk time set`",
            ),
            (TimeSource::Saved, _) => (
                "NotSynchronized",
                "the clock continues from the last saved time; provide a time server, or run `husk time set`",
            ),
            (TimeSource::Host, true) => ("Synchronized", "the operating system synchronises the clock"),
            (TimeSource::Host, false) => {
                ("NotSynchronized", "the kernel reports an unsynchronised clock; enable NTP, as with `timedatectl`")
            }
        }
    }

    /// Returns whether schedules must still wait for the time.
    pub fn is_awaited(&self) -> bool {
        self.is_awaited_at(clock::uptime())
    }

    fn is_awaited_at(&self, uptime: Duration) -> bool {
        !self.known && uptime.as_secs() < self.wait_seconds
    }
}

/// Returns the state of the wall clock.
pub fn status() -> TimeStatus {
    board_file::read(FILE).unwrap_or_else(|| {
        let state = adjtimex(|_| {});
        TimeStatus::new(TimeSource::Host, state.is_ok_and(|state| state != libc::TIME_ERROR))
    })
}

/// Changes the result of [`status`]. It must be called only on a board.
pub fn update(change: &mut dyn FnMut(&mut TimeStatus)) -> io::Result<()> {
    // Process 1 and the agent both change the state.
    let lock = board_file::lock()?;
    let mut status = status();
    change(&mut status);
    if status.known {
        // The file does not exist if the time was already known.
        let _ = fs::remove_file(TIME_UNKNOWN_FILE);
    } else {
        fs::write(TIME_UNKNOWN_FILE, "")?;
    }
    lock.write(FILE, &status)
}

/// Sets the clock of a board to a time that a user has given. The error kind is `Unsupported` on any other machine.
pub fn set_manually(time: Timestamp) -> io::Result<()> {
    if board_file::read::<TimeStatus>(FILE).is_none() {
        let message =
            "this node is not a board, so its operating system manages the clock; use `timedatectl` or `date`";
        return Err(io::Error::new(io::ErrorKind::Unsupported, message));
    }
    step(time)?;
    record_sync(TimeSource::Manual, None)
}

/// Sets the clock, and cancels any [`slew`] in progress.
pub fn step(time: Timestamp) -> io::Result<()> {
    let time = Timespec { tv_sec: time.as_second(), tv_nsec: time.subsec_nanosecond().into() };
    Ok(clock_settime(ClockId::Realtime, time)?)
}

/// Corrects the clock gradually, by 0.5 ms per second. A positive offset advances it.
pub fn slew(microseconds: i32) -> io::Result<()> {
    let adjust = |timex: &mut libc::timex| {
        timex.modes = libc::ADJ_OFFSET_SINGLESHOT;
        timex.offset = microseconds.into();
    };
    adjtimex(adjust).map(drop)
}

/// Records that the clock of a board has just been corrected.
pub fn record_sync(source: TimeSource, server: Option<String>) -> io::Result<()> {
    // Clearing `STA_UNSYNC` makes the kernel copy the time to the RTC. The clock is right even if that fails.
    let _ = adjtimex(|timex| timex.modes = libc::ADJ_STATUS | libc::ADJ_MAXERROR);
    let last_sync = Some(format!("{:.0}", Timestamp::now()));
    let synchronized = TimeStatus { server, last_sync, ..TimeStatus::new(source, true) };
    update(&mut |status| *status = TimeStatus { wait_seconds: status.wait_seconds, ..synchronized.clone() })
}

/// Calls adjtimex(2) with the fields that `fill` sets, and returns the state of the clock.
fn adjtimex(fill: impl FnOnce(&mut libc::timex)) -> io::Result<libc::c_int> {
    // SAFETY: a plain C struct, for which all zeros is a valid value.
    let mut timex: libc::timex = unsafe { mem::zeroed() };
    fill(&mut timex);
    // SAFETY: the struct is initialised and outlives the call.
    match unsafe { libc::adjtimex(&mut timex) } {
        -1 => Err(io::Error::last_os_error()),
        state => Ok(state),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_time_is_awaited_until_the_limit() {
        let status = |source, known| TimeStatus { wait_seconds: 120, ..TimeStatus::new(source, known) };
        assert!(status(TimeSource::Saved, false).is_awaited_at(Duration::from_secs(119)));
        assert!(!status(TimeSource::Saved, false).is_awaited_at(Duration::from_secs(120)));
        assert!(!status(TimeSource::Ntp, true).is_awaited_at(Duration::ZERO));
        assert!(!TimeStatus::new(TimeSource::Host, false).is_awaited_at(Duration::ZERO));
    }

    #[test]
    fn condition_is_stable_across_polls() {
        let first = TimeStatus::new(TimeSource::Ntp, true);
        let later = TimeStatus { server: Some("10.0.0.2".into()), error: Some("no reply".into()), ..first.clone() };
        assert_eq!((first.reason(), first.message()), (later.reason(), later.message()));
    }
}
