//! The wall clock of a board, which may have none that runs without power.
//!
//! Nothing that Husk decides depends on it (RESTART-12), but people read it: it never goes back behind what this device has seen.

use std::fs::{self, File, FileTimes};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustix::time::{ClockId, Timespec, clock_settime};

use super::DATA;
use super::say::say;

/// Its age says what the time was at least.
fn seen() -> PathBuf {
    Path::new(DATA).join("clock")
}

/// Sets a clock that is behind what is known to the latest time that this device has seen, or that its image was made.
pub(super) fn set() {
    // A clock that is ahead of the image was set by something that knew: it is believed, even if it was once further.
    let made = modified("/init".as_ref());
    let now = SystemTime::now();
    if made.is_some_and(|made| now >= made) && now > SystemTime::UNIX_EPOCH + A_YEAR {
        return;
    }
    let known = [made, modified(&seen()), of_battery()].into_iter().flatten().max();
    let Some(since) = known.filter(|known| *known > now).and_then(|at| at.duration_since(SystemTime::UNIX_EPOCH).ok())
    else {
        return;
    };
    let time = Timespec { tv_sec: since.as_secs() as _, tv_nsec: 0 };
    match clock_settime(ClockId::Realtime, time) {
        Ok(()) => say("the clock had lost its time: it goes on from the last one that is known"),
        Err(error) => say(format_args!("the clock has lost its time and can't be set: {error}")),
    }
}

/// What the clock that runs without power says. A kernel of 32 bits does not take that over from 2038 on.
fn of_battery() -> Option<SystemTime> {
    let seconds = fs::read_to_string("/sys/class/rtc/rtc0/since_epoch").ok()?.trim().parse().ok()?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}

/// An hour of the seventies is nobody's.
const A_YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Notes the time.
pub(super) fn keep() {
    let path = seen();
    let noted = File::options().create(true).append(true).open(&path);
    // The disk may be full or not writable, which others say.
    let _ = noted.and_then(|file| file.set_times(FileTimes::new().set_modified(SystemTime::now())));
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|file| file.modified()).ok()
}

/// Seconds that the processors have computed since the board was switched on.
pub(super) fn busy() -> Option<f64> {
    let times = fs::read_to_string("/proc/uptime").ok()?;
    let (up, idle) = times.trim().split_once(' ')?;
    let processors = std::thread::available_parallelism().ok()?.get() as f64;
    Some(up.parse::<f64>().ok()? * processors - idle.parse::<f64>().ok()?)
}
