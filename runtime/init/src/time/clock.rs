//! The wall clock of a board, which may have no battery-backed RTC, and the CPU time used since boot.
//!
//! A clock that has lost its time continues from the last time that this node recorded, until it is synchronised.

use std::fs::{self, File, FileTimes};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{io, thread};

use husk_node::host::time::{self as system_time, TimeSource, TimeStatus};
use jiff::Timestamp;
use rustix::io::Errno;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};

use crate::journal::log;
use crate::paths::DATA;
use crate::system::progress::Step;

/// Returns the path of the file whose mtime is a lower bound for the current time.
fn stamp_path() -> PathBuf {
    Path::new(DATA).join("clock")
}

/// Returns the date of the image, before which no real time can be.
pub(crate) fn image_date() -> Option<SystemTime> {
    modified("/init".as_ref())
}

/// Gives the clock its initial time, publishes whether that is known to be right, and records each later step.
pub(crate) fn set() {
    let (now, saved) = (SystemTime::now(), modified(&stamp_path()));
    let (time, status) = initial_time(now.max(rtc_time().unwrap_or(now)), image_date(), saved);
    if time > now + RTC_TOLERANCE {
        match Timestamp::try_from(time).map_err(io::Error::other).and_then(system_time::step) {
            Ok(()) => log("system clock was not set; restored the last known time"),
            Err(error) => log(format_args!("system clock is not set, and setting it failed: {error}")),
        }
    }
    // The time client publishes the state again, and logs any error.
    let _ = system_time::update(&mut |published| published.clone_from(&status));
    thread::spawn(save_after_steps);
}

/// Returns the time to start from and its status. `hardware` is the time of the RTC, or near 1970 without one.
fn initial_time(
    hardware: SystemTime,
    built: Option<SystemTime>,
    saved: Option<SystemTime>,
) -> (SystemTime, TimeStatus) {
    // A clock later than the image's date has kept running. It is used even if a later time was recorded, because
    // that one may be the wrong one.
    if built.is_some_and(|built| hardware >= built) && hardware > SystemTime::UNIX_EPOCH + ONE_YEAR {
        let is_behind = saved.is_some_and(|saved| saved > hardware + RTC_TOLERANCE);
        return (hardware, TimeStatus::new(TimeSource::Rtc, !is_behind));
    }
    (built.into_iter().chain(saved).fold(hardware, SystemTime::max), TimeStatus::new(TimeSource::Saved, false))
}

/// Records the time whenever a time server or a user has set the clock, so that a power cut does not undo that.
fn save_after_steps() -> io::Result<()> {
    let timer = timerfd_create(TimerfdClockId::Realtime, TimerfdFlags::CLOEXEC)?;
    let zero = Timespec { tv_sec: 0, tv_nsec: 0 };
    let never = Itimerspec { it_interval: zero, it_value: Timespec { tv_sec: i64::MAX, tv_nsec: 0 } };
    timerfd_settime(&timer, TimerfdTimerFlags::ABSTIME | TimerfdTimerFlags::CANCEL_ON_SET, &never)?;
    loop {
        match rustix::io::read(&timer, &mut [0_u8; 8][..]) {
            Err(Errno::CANCELED) => save(),
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Reads the RTC. A 32-bit kernel does not set the system clock from it after 2038.
fn rtc_time() -> Option<SystemTime> {
    let seconds = fs::read_to_string("/sys/class/rtc/rtc0/since_epoch").ok()?.trim().parse().ok()?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}

/// A time within one year of the Unix epoch means that the clock was never set.
const ONE_YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
/// Time by which an RTC may be behind the recorded time and still count as right.
const RTC_TOLERANCE: Duration = Duration::from_secs(60);

/// Records the current time on the data partition.
pub(crate) fn save() {
    let _step = Step::start("clock");
    let path = stamp_path();
    let opened = File::options().create(true).append(true).open(&path);
    // The disk may be full or read-only, which is reported elsewhere.
    let times = FileTimes::new().set_modified(SystemTime::now());
    let _ = opened.and_then(|file| file.set_times(times).and_then(|()| file.sync_all()));
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|file| file.modified()).ok()
}

/// Returns the CPU time used since boot, in seconds, summed over all CPUs.
pub(crate) fn cpu_seconds() -> Option<f64> {
    let times = fs::read_to_string("/proc/uptime").ok()?;
    let (up, idle) = times.trim().split_once(' ')?;
    let cpus = std::thread::available_parallelism().ok()?.get() as f64;
    Some(up.parse::<f64>().ok()? * cpus - idle.parse::<f64>().ok()?)
}

/// Returns the board's wall clock time in seconds since the Unix epoch.
pub(crate) fn wall_seconds() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the initial year since 1970, and whether it is known, for an image from year 56.
    fn initial(hardware: u32, saved: Option<u32>) -> (u64, bool) {
        let year = |year: u32| SystemTime::UNIX_EPOCH + ONE_YEAR * year;
        let (time, status) = initial_time(year(hardware), Some(year(56)), saved.map(year));
        (time.duration_since(SystemTime::UNIX_EPOCH).expect("after 1970").as_secs() / ONE_YEAR.as_secs(), status.known)
    }

    #[test]
    fn only_a_plausible_rtc_gives_a_known_time() {
        assert_eq!(initial(0, None), (56, false));
        assert_eq!(initial(30, Some(58)), (58, false));
        assert_eq!(initial(59, Some(58)), (59, true));
        assert_eq!(initial(57, Some(58)), (57, false));
    }
}
