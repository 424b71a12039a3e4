//! Node time. It continues from the previous run of the agent and uses a clock that cannot be set (RESTART-12).

use std::time::Duration;

use husk_core::Instant;

/// The source of node time.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// Node time when this clock was created.
    start: Instant,
    /// `CLOCK_BOOTTIME` when this clock was created.
    uptime: Duration,
}

impl Clock {
    /// Creates a clock whose current time is `now`.
    pub fn starting_at(now: Instant) -> Self {
        Self { start: now, uptime: uptime() }
    }

    /// Returns the current node time.
    pub fn now(&self) -> Instant {
        self.start + uptime().saturating_sub(self.uptime)
    }

    /// Returns the time remaining until `at`, or zero if it has passed.
    pub fn until(&self, at: Instant) -> Duration {
        at.since_epoch().saturating_sub(self.now().since_epoch())
    }
}

/// Returns the time since boot, including time spent suspended.
pub fn uptime() -> Duration {
    // Tokio's timers read their clock through the C library. Doing the same keeps the two in step when a preloaded
    // library changes the speed of time, as in the soak test.
    // SAFETY: All zeroes are a valid `timespec`, and the call writes only to it.
    let time = unsafe {
        let mut time: libc::timespec = std::mem::zeroed();
        libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut time);
        time
    };

    Duration::new(u64::try_from(time.tv_sec).unwrap_or_default(), u32::try_from(time.tv_nsec).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_continues_from_its_start_time() {
        let before = Instant::from_secs(1_000);
        let clock = Clock::starting_at(before);
        let (one, other) = (clock.now(), clock.now());
        assert!(before <= one && one <= other);
        assert_eq!(clock.until(before), Duration::ZERO);
        assert!(clock.until(other + Duration::from_secs(100)) <= Duration::from_secs(100));
    }
}
