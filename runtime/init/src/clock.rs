//! The wall clock of a board, which may have no battery-backed RTC, and the CPU time used since boot.
//!
//! No decision in Husk depends on the wall clock (RESTART-12), but people read timestamps, so it is never left earlier
//! than the last time that this node recorded.

use std::fs::{self, File, FileTimes};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustix::time::{ClockId, Timespec, clock_settime};

use crate::DATA;
use crate::logging::log;

/// Returns the path of the file whose mtime is a lower bound for the current time.
fn stamp_path() -> PathBuf {
    Path::new(DATA).join("clock")
}

/// Advances a clock that has lost its time to the latest of the image's build time, the last recorded time and the RTC.
pub(crate) fn set() {
    // A clock later than the image's build time was set by a reliable source. Trust it, even if a later time was
    // recorded.
    let built = modified("/init".as_ref());
    let now = SystemTime::now();
    if built.is_some_and(|built| now >= built) && now > SystemTime::UNIX_EPOCH + ONE_YEAR {
        return;
    }
    let latest = [built, modified(&stamp_path()), rtc_time()].into_iter().flatten().max();
    let Some(since) =
        latest.filter(|latest| *latest > now).and_then(|at| at.duration_since(SystemTime::UNIX_EPOCH).ok())
    else {
        return;
    };
    let time = Timespec { tv_sec: since.as_secs() as _, tv_nsec: 0 };
    match clock_settime(ClockId::Realtime, time) {
        Ok(()) => log("system clock was not set; restored the last known time"),
        Err(error) => log(format_args!("system clock is not set, and setting it failed: {error}")),
    }
}

/// Reads the RTC. A 32-bit kernel does not set the system clock from it after 2038.
fn rtc_time() -> Option<SystemTime> {
    let seconds = fs::read_to_string("/sys/class/rtc/rtc0/since_epoch").ok()?.trim().parse().ok()?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}

/// A time within one year of the Unix epoch means that the clock was never set.
const ONE_YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Records the current time on the data partition.
pub(crate) fn save() {
    let path = stamp_path();
    let opened = File::options().create(true).append(true).open(&path);
    // The disk may be full or read-only, which is reported elsewhere.
    let _ = opened.and_then(|file| file.set_times(FileTimes::new().set_modified(SystemTime::now())));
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
