//! CPU and memory usage over the last hour, for the status page. It is kept in memory only.

use std::collections::VecDeque;
use std::time::Duration;

/// Age in seconds at which a point is dropped.
const RETENTION_SECONDS: u32 = 3600;

/// The usage during one interval.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct UsagePoint {
    /// Node time at the end of the interval, in seconds.
    pub second: u32,
    /// Average number of busy CPUs.
    pub cores: f32,
    /// Highest sampled memory usage, in KiB.
    pub memory_kib: u32,
}

/// The usage of the machine or of one pod.
#[derive(Clone, Debug)]
pub struct UsageHistory {
    points: VecDeque<UsagePoint>,
    /// Number of consecutive samples that one point summarizes.
    samples_per_point: u8,
    /// Number of samples in the newest point.
    merged: u8,
}

impl UsageHistory {
    /// Creates an empty history. It allocates nothing until the first sample.
    pub(crate) fn new(samples_per_point: u8) -> Self {
        Self { points: VecDeque::new(), samples_per_point, merged: 0 }
    }

    /// Returns the points, oldest first. The newest may summarize fewer samples than the others.
    pub fn points(&self) -> impl Iterator<Item = &UsagePoint> {
        self.points.iter()
    }

    /// Returns the number of samples that one point summarizes.
    pub fn samples_per_point(&self) -> u32 {
        self.samples_per_point.into()
    }

    /// Adds a sample. `at` is the node time, which setting the clock does not affect.
    pub(crate) fn add(&mut self, at: Duration, cores: f64, memory: u64) {
        let saturating = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        let (second, cores, memory_kib) = (saturating(at.as_secs()), cores as f32, saturating(memory >> 10));
        while self.points.front().is_some_and(|oldest| second.saturating_sub(oldest.second) >= RETENTION_SECONDS) {
            self.points.pop_front();
        }
        match self.points.back_mut() {
            Some(newest) if self.merged < self.samples_per_point => {
                self.merged += 1;
                newest.second = second;
                newest.cores += (cores - newest.cores) / f32::from(self.merged);
                newest.memory_kib = newest.memory_kib.max(memory_kib);
            }
            _ => {
                self.merged = 1;
                self.points.push_back(UsagePoint { second, cores, memory_kib });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(history: &UsageHistory) -> Vec<u32> {
        history.points().map(|point| point.second).collect()
    }

    #[test]
    fn keeps_one_hour() {
        let mut history = UsageHistory::new(1);
        (1..=1000).for_each(|sample| history.add(Duration::from_secs(10 * sample), 0.5, 1 << 20));
        assert_eq!(seconds(&history), (6410..=10_000).step_by(10).collect::<Vec<_>>());
        history.add(Duration::from_secs(20_000), 0.5, 1 << 20);
        assert_eq!(seconds(&history), [20_000], "after a suspend");
    }

    #[test]
    fn point_has_mean_cpu_and_peak_memory() {
        let mut history = UsageHistory::new(3);
        for (second, cores, kib) in [(10, 0.0, 4), (20, 1.0, 9), (30, 0.5, 2), (40, 0.25, 1)] {
            history.add(Duration::from_secs(second), cores, kib << 10);
        }
        let expected = [
            UsagePoint { second: 30, cores: 0.5, memory_kib: 9 },
            UsagePoint { second: 40, cores: 0.25, memory_kib: 1 },
        ];
        assert_eq!(history.points().copied().collect::<Vec<_>>(), expected);
    }
}
