//! Timers for periodic checks, which share their wake-ups.
//!
//! Tokio's timer wheel has slots of 1, 64 and 4,096 ms. A deadline inside a slot wakes the runtime once for each level,
//! but one at the start of a slot wakes it only once. After [`align_ticks`], a second of a period therefore lasts
//! 1,024 ms, and all periods count from the start of the wheel. Without that call, these are ordinary timers.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep, interval_at, sleep_until};

const ALIGNED_SECOND: Duration = Duration::from_millis(1024);

/// The time at which the timer wheel of the agent's runtime started.
static ORIGIN: Mutex<Option<Instant>> = Mutex::new(None);

/// Aligns the periodic timers with the runtime that the caller builds next. If that takes over a millisecond, they
/// still fire together, but wake it twice.
pub(crate) fn align_ticks() {
    *ORIGIN.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
}

/// Returns a timer that ticks at once, and then about once per `period`. It does not repeat missed ticks.
pub fn ticks(period: Duration) -> Interval {
    let now = Instant::now();
    match Grid::new(period) {
        Some(grid) => interval(grid.floor(now), grid.step, MissedTickBehavior::Skip),
        None => interval(now, period, MissedTickBehavior::Delay),
    }
}

/// Like [`ticks`], but the first tick comes after a whole period.
pub fn delayed_ticks(period: Duration) -> Interval {
    let earliest = Instant::now() + period;
    let mut timer = ticks(period);
    timer.reset_at(Grid::new(period).map_or(earliest, |grid| Grid { step: ALIGNED_SECOND, ..grid }.next(earliest)));
    timer
}

/// Waits for the next tick of the timers with this period, which may be sooner than a whole period.
pub fn next_tick(period: Duration) -> Sleep {
    let now = Instant::now();
    sleep_until(Grid::new(period).map_or(now + period, |grid| grid.next(now)))
}

fn interval(start: Instant, period: Duration, missed: MissedTickBehavior) -> Interval {
    let mut timer = interval_at(start, period);
    timer.set_missed_tick_behavior(missed);
    timer
}

/// The times at which the timers of one period tick.
#[derive(Clone, Copy)]
struct Grid {
    origin: Instant,
    step: Duration,
}

impl Grid {
    /// Returns `None` unless timers are aligned and the period consists of whole seconds.
    fn new(period: Duration) -> Option<Self> {
        let origin = (*ORIGIN.lock().unwrap_or_else(PoisonError::into_inner))?;
        let seconds = u32::try_from(period.as_secs()).ok()?;
        (seconds > 0 && period.subsec_nanos() == 0).then(|| Self { origin, step: ALIGNED_SECOND * seconds })
    }

    fn floor(self, time: Instant) -> Instant {
        let elapsed = time.saturating_duration_since(self.origin).as_millis() as u64;
        self.origin + Duration::from_millis(elapsed - elapsed % self.step.as_millis() as u64)
    }

    fn next(self, time: Instant) -> Instant {
        self.floor(time) + self.step
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    const SECONDS: u32 = 120;

    /// Returns the number of times that a runtime wakes up for five checks that start at different times.
    fn count_wakeups(prepare: fn()) -> u32 {
        let wakeups = Arc::new(AtomicU32::new(0));
        let counter = wakeups.clone();
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_time().start_paused(true).on_thread_unpark(move || _ = counter.fetch_add(1, Ordering::Relaxed));

        builder.build().expect("a runtime").block_on(async {
            prepare();
            for period in [1, 5, 10, 15, 30].map(Duration::from_secs) {
                tokio::time::sleep(Duration::from_millis(130)).await;
                tokio::spawn(async move {
                    let mut timer = delayed_ticks(period);
                    for _ in 0..SECONDS {
                        tokio::join!(timer.tick(), next_tick(period));
                    }
                });
            }

            wakeups.store(0, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_secs(SECONDS.into())).await;
        });
        wakeups.load(Ordering::Relaxed)
    }

    #[test]
    fn aligned_checks_share_their_wakeups() {
        let separate = count_wakeups(|| ());
        let aligned = count_wakeups(align_ticks);
        assert!(aligned * 3 <= separate * 2, "{aligned} of {separate}");
    }
}
