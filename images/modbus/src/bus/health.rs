//! Decides when a device may receive a request, and whether its response can be trusted.
//!
//! An RTU response contains neither a transaction ID nor an address, so a late one looks like the response to the
//! unit's next request. After an unanswered request, the unit's first response is therefore discarded. The unit then
//! gets no request for as long as that response may have been delayed, so that any others arrive unused.

use std::time::Duration;

use crate::map::{Device, Endpoint};

const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// Maximum back-off, in timeouts of the device.
const MAX_BACKOFF_TIMEOUTS: u32 = 30;

/// Maximum pause after a discarded response, in timeouts of the device.
const MAX_DRAIN_TIMEOUTS: u32 = 10;

#[derive(Clone, Copy)]
pub(super) struct Health {
    /// Number of unanswered requests since the last complete poll.
    pub(super) failures: u32,
    pub(super) not_before: Duration,
    /// The time of the oldest RTU request whose response may still arrive.
    unanswered_since: Option<Duration>,
}

impl Health {
    /// Returns the initial state, in which a request of the previous container may be unanswered.
    pub(super) fn new(device: &Device, now: Duration) -> Self {
        Self { failures: 0, not_before: now, unanswered_since: is_rtu(device).then_some(now) }
    }

    /// Returns whether the device's next response belongs to its next request.
    pub(super) fn is_synchronized(&self) -> bool {
        self.unanswered_since.is_none()
    }

    /// Returns whether the device has failed repeatedly, as opposed to losing a single frame.
    pub(super) fn is_dead(&self) -> bool {
        self.failures >= 2
    }

    /// Records that the request of the time `sent` got no response.
    pub(super) fn fail(&mut self, device: &Device, sent: Duration, now: Duration) {
        let timeouts = 2_u32.saturating_pow(self.failures).min(MAX_BACKOFF_TIMEOUTS);
        self.not_before = now + (device.timeout * timeouts).min(MAX_BACKOFF);
        self.failures = self.failures.saturating_add(1);

        if is_rtu(device) {
            self.unanswered_since.get_or_insert(sent);
        }
    }

    /// Records a response, and returns whether it can be trusted.
    pub(super) fn accept(&mut self, device: &Device, now: Duration) -> bool {
        let Some(since) = self.unanswered_since.take() else { return true };

        self.not_before = now + (now - since).clamp(device.timeout, MAX_DRAIN_TIMEOUTS * device.timeout);
        false
    }
}

fn is_rtu(device: &Device) -> bool {
    matches!(device.endpoint, Endpoint::Serial(_))
}
