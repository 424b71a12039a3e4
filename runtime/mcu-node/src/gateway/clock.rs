//! Maps a board's clock, which drifts and can stall, to the gateway's wall clock. It does no I/O and reads no clock.

use std::ops::RangeInclusive;

use husk_api::WallClockEpoch;
use jiff::Timestamp;

/// Deviation in milliseconds that needs no correction.
const TOLERANCE: i64 = 100;
/// Maximum number of anchors. Older times are interpolated between the first anchor and the remaining ones.
const MAX_ANCHORS: usize = 64;

/// A time of the board, and the Unix time of the board's zero as of then. Both are in milliseconds.
#[derive(Clone, Copy)]
struct Anchor {
    time: u64,
    epoch: i64,
}

/// The history of one boot's clock. A correction does not move the times before the previous sample.
#[derive(Clone, Default)]
pub(super) struct Clock {
    anchors: Vec<Anchor>,
    /// The board's time in the latest sample.
    latest: u64,
    /// The Unix time of the zero of the gateway's monotonic clock, which changes when the wall clock is set.
    origin: i64,
}

impl Clock {
    /// Records that the board's clock showed `time` during `interval` of the gateway's monotonic clock, whose zero is at
    /// the Unix time `origin`. Returns whether the mapping has changed.
    pub(super) fn observe(&mut self, time: u64, interval: RangeInclusive<i64>, origin: i64) -> bool {
        let step = origin - self.origin;
        let was_set = step.abs() > TOLERANCE;
        if was_set {
            self.anchors.iter_mut().for_each(|anchor| anchor.epoch = anchor.epoch.saturating_add(step));
            self.origin = origin;
        }

        let epoch_for = |moment: i64| (origin + moment).saturating_sub_unsigned(time);
        let plausible = epoch_for(interval.start() - TOLERANCE)..=epoch_for(interval.end() + TOLERANCE);
        let previous = std::mem::replace(&mut self.latest, time);
        match self.anchors.last().copied() {
            Some(last) if plausible.contains(&last.epoch) => return was_set,
            Some(last) if last.time < previous => self.anchors.push(Anchor { time: previous, ..last }),
            _ => {}
        }

        self.anchors.push(Anchor { time, epoch: epoch_for(*interval.end()) });
        while self.anchors.len() > MAX_ANCHORS {
            self.anchors.remove(1);
        }
        true
    }

    /// Returns the epoch that applies to a time of the board.
    pub(super) fn epoch(&self, time: u64) -> WallClockEpoch {
        let (earlier, later) = self.anchors.split_at(self.anchors.partition_point(|anchor| anchor.time < time));
        let epoch = match (earlier.last(), later.first()) {
            (Some(from), Some(to)) => {
                let share = (time - from.time) as f64 / (to.time - from.time) as f64;
                from.epoch.saturating_add((to.epoch.saturating_sub(from.epoch) as f64 * share) as i64)
            }
            (from, to) => from.or(to).map_or(0, |anchor| anchor.epoch),
        };
        WallClockEpoch(Timestamp::from_millisecond(epoch).unwrap_or_default())
    }

    /// Corrects a time of the API that was computed with the epoch of the board's time 0.
    pub(super) fn correct(&self, time: Timestamp) -> Timestamp {
        let base = self.epoch(0).0.as_millisecond();
        let drift = self.epoch((time.as_millisecond() - base).max(0) as u64).0.as_millisecond() - base;
        Timestamp::from_second(time.as_second() + drift.div_euclid(1000)).unwrap_or(time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wall(clock: &Clock, time: u64) -> i64 {
        clock.epoch(time).0.as_millisecond() + time as i64
    }

    #[test]
    fn month_of_drift_is_corrected() {
        const MONTH: i64 = 30 * 86_400_000;
        for ppm in [-500_000, -50, 50] {
            let board = |real: i64| (real + real * ppm / 1_000_000) as u64;
            let mut clock = Clock::default();
            for real in (0..=MONTH).step_by(60_000) {
                clock.observe(board(real), real..=real + 5, 0);
            }

            assert!(clock.anchors.len() <= MAX_ANCHORS);
            for real in [0, MONTH / 2, MONTH] {
                assert!((wall(&clock, board(real)) - real).abs() <= 2 * TOLERANCE, "{ppm} ppm at {real}");
            }
        }
    }

    #[test]
    fn stall_and_slow_response_keep_earlier_times() {
        let mut clock = Clock::default();
        clock.observe(0, 0..=0, 0);
        assert!(!clock.observe(10_000, 10_000..=14_000, 0));
        assert!(clock.observe(11_000, 85_000..=85_000, 0));

        assert_eq!([9000, 12_000].map(|time| wall(&clock, time)), [9000, 86_000]);
        assert_eq!(clock.correct(Timestamp::from_second(12).expect("a time")).as_second(), 86);
    }

    #[test]
    fn setting_the_wall_clock_moves_all_times() {
        let mut clock = Clock::default();
        clock.observe(0, 0..=0, 0);
        assert!(clock.observe(5000, 5000..=5000, 1_000_000));
        assert_eq!(wall(&clock, 1000), 1_001_000);
    }
}
