//! Decides whether a response belongs to the latest request.
//!
//! An RTU response contains neither a transaction ID nor an address, and a TCP-to-RTU converter gives any frame the
//! current ID. A late response therefore looks like that to any request with the same function and length. A unit
//! responds in order, however. Each response settles the oldest request that it fits and all before it, and is used
//! only if every request that it fits is the same read, and recent. Otherwise the read is repeated.
//!
//! After a lost frame, that would double all similar reads for ever. A response of another shape ends the doubt, and a
//! *barrier* is a request that is sent only to get one. For a unit without barriers, the doubt ends after a pause that
//! is as long as the unit may have been late.

use std::time::Duration;

use super::Response;
use super::frame::Request;
use crate::map::Resync;

/// Time after which no response is expected any more, in timeouts of the request.
const HORIZON: u32 = 30;

/// The same for a write to a unit that has responded to no read, so that no read can settle it.
const WRITE_ONLY_HORIZON: u32 = 3;

/// Maximum age of a request whose response is used, in timeouts.
const MAX_AGE: u32 = 3;

/// Number of consecutive discarded responses from which a pause costs less than further repetitions.
const MAX_DISCARDED: u32 = 3;

/// The shortest pause that rules out a response to the previous container.
const MIN_START_PAUSE: Duration = Duration::from_millis(50);

/// Number of consecutive failed barriers after which they are suspended, before and after the first successful one.
const MAX_FAILED_BARRIERS: [u32; 2] = [6, 12];

/// Interval at which barriers are tried on a unit that seems to ignore them.
const BARRIER_RETRY_INTERVAL: Duration = Duration::from_secs(3600);

struct Entry {
    /// The request, or `None` for any read that the previous container may have sent.
    request: Option<Request>,
    sent: Duration,
    horizon: Duration,
    /// The end of the pause that settles the request without a barrier.
    expires: Duration,
    /// The longest time by which the unit may be late, once it has responded again.
    lateness: Option<Duration>,
}

/// The requests to one unit whose responses may still arrive, oldest first.
#[derive(Default)]
pub(super) struct Outstanding {
    entries: Vec<Entry>,
    has_sent_read: bool,
    has_answered_read: bool,
    /// Whether the unit has lost a frame, and its device permits barriers.
    needs_barriers: bool,
    has_lost_frame: bool,
    /// Whether the latest request has had a usable response. A barrier would waste a timeout on a silent unit.
    pub(super) is_responding: bool,
    discarded: u32,
    has_passed_barrier: bool,
    failed_barriers: u32,
    pub(super) total_failed_barriers: u32,
    barriers_from: Duration,
}

impl Outstanding {
    /// Returns the time until which the response to a request would be in doubt.
    pub(super) fn doubtful_until(&self, request: &Request, now: Duration) -> Duration {
        // A read may go to a silent unit, because its response can be discarded. A write cannot be repeated.
        let rivals = self.entries.iter().filter(|entry| {
            (entry.lateness.is_some() || request.span.is_none())
                && entry.request.as_ref().is_some_and(|other| other.signature() == request.signature())
        });
        rivals
            .map(|entry| if self.uses_barriers(now) { entry.horizon } else { entry.expires })
            .max()
            .unwrap_or_default()
    }

    /// Returns whether barriers replace pauses. A bus without losses never gets one.
    pub(super) fn uses_barriers(&self, now: Duration) -> bool {
        self.needs_barriers && now >= self.barriers_from
    }

    pub(super) fn needs_pause(&self) -> bool {
        self.discarded >= MAX_DISCARDED
    }

    /// Returns whether a response may still arrive.
    pub(super) fn is_waiting(&self, now: Duration) -> bool {
        self.entries.iter().any(|entry| now < entry.expires)
    }

    pub(super) fn record_request(&mut self, request: &Request, timeout: Duration, now: Duration) {
        let is_read = request.span.is_some();
        let horizon = now + timeout * if is_read || self.has_answered_read { HORIZON } else { WRITE_ONLY_HORIZON };
        let entry = |request| Entry { request, sent: now, horizon, expires: horizon, lateness: None };

        let uses_barriers = self.uses_barriers(now);
        self.entries.retain(|entry| now < if uses_barriers { entry.horizon } else { entry.expires });
        if is_read && !std::mem::replace(&mut self.has_sent_read, true) {
            self.entries.push(entry(None));
        }
        self.entries.push(entry(Some(request.clone())));
    }

    /// Forgets the latest request, which has not reached the unit.
    pub(super) fn withdraw(&mut self) {
        self.entries.pop();
    }

    pub(super) fn record_silence(&mut self, resync: Resync) {
        self.has_lost_frame = true;
        self.needs_barriers = resync == Resync::Echo;
        self.is_responding = false;
    }

    /// Records a response that fits `request`, and returns whether it can be trusted.
    pub(super) fn accept(&mut self, request: &Request, response: &Response, timeout: Duration, now: Duration) -> bool {
        let fits = |entry: &Entry| match &entry.request {
            None => request.span.is_some(),
            Some(other) if response.is_ok() => other.signature() == request.signature(),
            Some(other) => other.function() == request.function(),
        };
        let is_equivalent = |entry: &Entry| {
            now - entry.sent <= timeout * MAX_AGE
                && entry.request.as_ref().is_some_and(|other| other.body() == request.body())
        };
        let is_trusted = self.entries.iter().rev().skip(1).all(|entry| !fits(entry) || is_equivalent(entry));

        if let Some(oldest) = self.entries.iter().position(fits) {
            // Response times vary, hence the margins. Without a loss, only the start is in doubt, and a TCP server
            // that has shown its response time need not miss polls for a whole timeout.
            let first = &self.entries[0];
            let age = now - first.sent;
            let lateness = if self.has_lost_frame || first.request.is_none() || request.is_rtu() {
                (age * 9 / 8).max(first.lateness.unwrap_or_default()).max(timeout)
            } else {
                (age * 4).max(MIN_START_PAUSE).min(timeout)
            };

            self.entries.drain(..=oldest);
            self.entries.iter_mut().for_each(|entry| entry.lateness = Some(lateness));
            self.prolong(now);
        }

        self.has_answered_read |= request.span.is_some();
        self.is_responding = true;
        self.discarded = if is_trusted { 0 } else { self.discarded + 1 };
        is_trusted
    }

    /// Restarts the pause, because a frame has arrived that may be one of several late responses.
    pub(super) fn prolong(&mut self, now: Duration) {
        for entry in &mut self.entries {
            entry.expires = entry.lateness.map_or(entry.horizon, |lateness| entry.horizon.min(now + lateness));
        }
    }

    /// Counts the latest request as a barrier, after its response or its silence has been recorded.
    pub(super) fn record_barrier(&mut self, now: Duration) {
        if self.is_responding {
            self.has_passed_barrier = true;
            self.failed_barriers = 0;
            return;
        }

        // The unit may be busy with the response that the barrier is meant to rule out.
        self.prolong(now);
        self.failed_barriers += 1;
        self.total_failed_barriers = self.total_failed_barriers.wrapping_add(1);
        if self.failed_barriers == MAX_FAILED_BARRIERS[usize::from(self.has_passed_barrier)] {
            self.barriers_from = now + BARRIER_RETRY_INTERVAL;
            self.has_passed_barrier = false;
            self.failed_barriers = 0;
        }
    }
}
