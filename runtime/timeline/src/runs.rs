//! The time axis of a timeline that spans several runs of the agent.
//!
//! After a reboot, node time resumes from the last pod record. It omits the time without power, and may even be earlier
//! than the end of a saved timeline. An offset keeps new entries after the saved ones, and readings of the wall clock
//! restore the omitted time when the timeline is displayed.

use std::time::Duration;

use husk_core::Instant;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// Maximum number of earlier runs whose wall-clock readings are kept.
const MAX_READINGS: usize = 16;
/// Differences between the two clocks below this limit are drift, and are ignored.
const MIN_GAP: Duration = Duration::from_secs(1);

/// The relation between node time, the time of the log and the wall clock.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Runs {
    /// Amount by which the time of the log is ahead of node time.
    pub(crate) offset: Duration,
    /// The wall clock at the end of each earlier run, oldest first.
    readings: Vec<Reading>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Reading {
    /// Time of the log.
    at: Instant,
    /// Microseconds since the Unix epoch.
    wall_micros: i64,
}

impl Runs {
    /// Records that the wall clock showed `wall` at node time `now`.
    pub(crate) fn add_reading(&mut self, now: Instant, wall: Timestamp) {
        if self.readings.len() > MAX_READINGS {
            self.readings.remove(0);
        }
        self.readings.push(Reading { at: now + self.offset, wall_micros: wall.as_microsecond() });
    }

    /// Ends the previous run, which saved the timeline at node time `saved_at` and wall-clock time `wall`. The current
    /// run starts at node time `now`.
    pub(crate) fn end_run(&mut self, saved_at: Instant, wall: Timestamp, now: Instant) {
        let end = saved_at.max(now);
        self.add_reading(end, wall.checked_add(end.saturating_since(saved_at)).unwrap_or(wall));
        // New entries must be later than the end, at the resolution of the log.
        let earliest = truncate_to_micros(end) + Duration::from_micros(1);
        self.offset = self.offset.saturating_add(earliest.saturating_since(truncate_to_micros(now)));
    }

    /// Converts a time of the log to a displayed time, by adding the gaps that precede it.
    pub(crate) fn display(&self, at: Instant) -> Instant {
        let pairs = self.readings.iter().zip(self.readings.iter().skip(1));
        let gaps = pairs.filter(|(before, _)| before.at < at).map(|(before, after)| {
            let micros = u64::try_from(after.wall_micros.saturating_sub(before.wall_micros)).unwrap_or(0);
            let logged = after.at.saturating_since(before.at).as_micros();
            Duration::from_micros(micros.saturating_sub(u64::try_from(logged).unwrap_or(u64::MAX)))
        });
        gaps.filter(|gap| *gap >= MIN_GAP).fold(at, |at, gap| at + gap)
    }
}

/// Truncates an instant to the log's microsecond resolution, so that it can be compared with logged times.
pub(crate) fn truncate_to_micros(at: Instant) -> Instant {
    Instant::from_nanos(at.as_nanos() / 1_000 * 1_000)
}
