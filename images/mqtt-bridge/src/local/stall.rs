//! Detects a publisher that cannot continue without its acknowledgements, so that `COMMIT_DELAY` does not limit its rate.
//!
//! MQTT 3.1.1 does not announce a publisher's window. The window counts as full when the next message is overdue.

use std::time::Duration;

use mqtt_proto::Pid;

/// Pause between messages that is assumed for a new publisher.
const INITIAL_PAUSE: Duration = Duration::from_secs(1);
/// A publisher is limited by its window if it waits this many times longer than it pauses.
const WAIT_RATIO: u32 = 20;
/// Limits of the time for which a window stays known. The next test finds a larger one, but delays the publisher.
const MIN_VALIDITY: Duration = Duration::from_secs(4);
const MAX_VALIDITY: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Stall {
    /// Time of the last message or acknowledgement.
    active_at: Duration,
    /// The longest recent time until the next message, and the time at which a similar one last occurred.
    pause: Duration,
    paused_at: Duration,
    /// Time that the publisher has spent on acknowledgements, as far as its pauses do not outweigh it.
    waited: Duration,
    last_pid: Option<Pid>,
    /// Whether the client has given up on an acknowledgement before, so that its longer pauses are not awaited.
    pub(super) is_impatient: bool,
    window: usize,
    found_at: Duration,
    validity: Duration,
}

impl Stall {
    pub(super) fn published(&mut self, pid: Option<Pid>, delay: Duration, now: Duration) {
        let pause = now - self.active_at;
        if pid == self.last_pid {
            // With one identifier, a second message cannot be in flight.
            self.pause = Duration::ZERO;
        } else if self.last_pid.is_none() || self.is_impatient {
            (self.pause, self.paused_at) = (INITIAL_PAUSE, now);
        } else if (self.pause / 2..delay * 5 / 8).contains(&pause) {
            // After a longer pause, the next message would never be overdue within the delay.
            (self.pause, self.paused_at) = (self.pause.max(pause), now);
        } else if now - self.paused_at > delay {
            (self.pause, self.paused_at) = (self.pause / 2, now);
        }

        self.waited = self.waited.saturating_sub(pause * WAIT_RATIO);
        self.last_pid = pid;
        self.active_at = now;
    }

    pub(super) fn acknowledged(&mut self, now: Duration) {
        if now >= self.found_at + self.validity {
            self.waited += now - self.active_at;
        }
        self.active_at = now;
    }

    /// Forgets the window, because the broker's acknowledgements may keep it open again.
    pub(crate) fn reset(&mut self) {
        self.validity = Duration::ZERO;
    }

    /// Returns whether a publisher with this many unacknowledged messages needs a commit.
    pub(super) fn is_stalled(&mut self, pending: usize, grace: Duration, now: Duration) -> bool {
        if pending == 0 {
            return false;
        }
        if now < self.found_at + self.validity && pending >= self.window {
            return true;
        }
        if self.waited.max(now - self.active_at) <= self.pause * 3 / 2 + grace {
            return false;
        }

        let is_confirmed = pending == self.window && now < self.found_at + 2 * (self.validity + 2 * self.pause);
        self.validity = if is_confirmed { (4 * self.validity).clamp(MIN_VALIDITY, MAX_VALIDITY) } else { MIN_VALIDITY };
        self.window = pending;
        self.found_at = now;
        self.waited = Duration::ZERO;
        true
    }
}
