//! The agent's clock, which `tests/prerequisites/examples/clock.rs` speeds up.

use std::time::{Duration, Instant};
use std::{fs, thread};

#[derive(Clone, Copy)]
pub(crate) struct Clock {
    pub(crate) speed: u32,
    /// The offset in seconds with which the agent's wall clock starts at the real time.
    pub(crate) wall_offset: i64,
    start: Instant,
}

impl Clock {
    pub(crate) fn start(speed: u32) -> Self {
        let uptime = fs::read_to_string("/proc/uptime").expect("the uptime");
        let uptime: i64 = uptime.split('.').next().and_then(|seconds| seconds.parse().ok()).expect("seconds");
        Self { speed, wall_offset: -uptime * i64::from(speed - 1), start: Instant::now() }
    }

    /// Returns the seconds that have passed for the agent.
    pub(crate) fn now(self) -> u64 {
        (self.start.elapsed() * self.speed).as_secs()
    }

    /// Sleeps for a number of the agent's seconds.
    pub(crate) fn sleep(self, seconds: u64) {
        thread::sleep(Duration::from_secs(seconds) / self.speed);
    }
}
