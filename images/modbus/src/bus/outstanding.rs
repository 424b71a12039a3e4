//! Decides whether an RTU response belongs to the latest request.
//!
//! An RTU response contains neither a transaction ID nor an address, so a late one looks like the response to any
//! request with the same function and length. A unit responds in order, however. Each response therefore settles the
//! oldest request that it fits and all before it, and is used only if every request that it fits is the same read.
//!
//! After a successful retry, a second response may still be on its way. Requests that it would fit wait for as long
//! as the first may have been delayed, unless a response of another shape settles it sooner. A *barrier* is a request
//! that is sent only to get such a response.

use std::time::Duration;

use super::Response;
use super::frame::Request;

/// Time after which no response is expected any more, in timeouts of the request.
const HORIZON: u32 = 30;

/// The same for a write to a unit that has responded to no read, so that no read can settle it.
const WRITE_ONLY_HORIZON: u32 = 3;

/// Number of consecutive unanswered barriers after which they are suspended.
const MAX_IGNORED_BARRIERS: u32 = 3;

/// Interval at which barriers are tried on a unit that has never responded to one.
const BARRIER_RETRY_INTERVAL: Duration = Duration::from_secs(3600);

struct Entry {
    /// The request, or `None` for any read that the previous container may have sent.
    request: Option<Request>,
    sent: Duration,
    horizon: Duration,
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
    has_lost_frame: bool,
    has_answered_barrier: bool,
    ignored_barriers: u32,
    barriers_from: Duration,
}

impl Outstanding {
    /// Returns the time before which the request must not be sent.
    pub(super) fn blocked_until(&self, request: &Request) -> Duration {
        // A read may go to a silent unit, because its response can be discarded. A write cannot be repeated.
        let blocks = |entry: &&Entry| {
            (entry.lateness.is_some() || request.span.is_none())
                && entry.request.as_ref().is_some_and(|other| other.signature() == request.signature())
        };
        self.entries.iter().filter(blocks).map(|entry| entry.expires).max().unwrap_or_default()
    }

    /// Returns whether a barrier is worth sending. A bus without losses never gets one.
    pub(super) fn wants_barrier(&self, now: Duration) -> bool {
        self.has_lost_frame && now >= self.barriers_from
    }

    pub(super) fn record_request(&mut self, request: &Request, timeout: Duration, now: Duration) {
        let is_read = request.span.is_some();
        let horizon = now + timeout * if is_read || self.has_answered_read { HORIZON } else { WRITE_ONLY_HORIZON };
        let entry = |request| Entry { request, sent: now, horizon, expires: horizon, lateness: None };

        self.entries.retain(|entry| now < entry.expires);
        if is_read && !std::mem::replace(&mut self.has_sent_read, true) {
            self.entries.push(entry(None));
        }
        self.entries.push(entry(Some(request.clone())));
    }

    pub(super) fn record_silence(&mut self) {
        self.has_lost_frame = true;
    }

    /// Records a response that fits `request`, and returns whether it can be trusted.
    pub(super) fn accept(&mut self, request: &Request, response: &Response, timeout: Duration, now: Duration) -> bool {
        let fits = |entry: &Entry| match &entry.request {
            None => request.span.is_some(),
            Some(other) if response.is_ok() => other.signature() == request.signature(),
            Some(other) => other.function() == request.function(),
        };
        let is_same = |entry: &Entry| entry.request.as_ref().is_some_and(|other| other.bytes == request.bytes);
        let is_trusted = self.entries.iter().all(|entry| !fits(entry) || is_same(entry));

        if let Some(oldest) = self.entries.iter().position(fits) {
            // Response times vary, hence the margin.
            let lateness =
                ((now - self.entries[0].sent) * 9 / 8).max(self.entries[0].lateness.unwrap_or_default()).max(timeout);
            self.entries.drain(..=oldest);
            self.entries.iter_mut().for_each(|entry| entry.lateness = Some(lateness));
            self.prolong(now);
        }

        self.has_answered_read |= request.span.is_some();
        is_trusted
    }

    /// Restarts the wait, because a frame has arrived that may be one of several late responses.
    pub(super) fn prolong(&mut self, now: Duration) {
        for entry in &mut self.entries {
            entry.expires = entry.lateness.map_or(entry.horizon, |lateness| entry.horizon.min(now + lateness));
        }
    }

    pub(super) fn record_barrier(&mut self, response: &Response, now: Duration) {
        if response.as_ref().err().is_none_or(|failure| failure.is_from_device()) {
            self.has_answered_barrier = true;
            self.ignored_barriers = 0;
            return;
        }

        // The unit may be busy with the response that the barrier is meant to rule out.
        self.prolong(now);
        self.ignored_barriers += 1;
        if self.ignored_barriers == MAX_IGNORED_BARRIERS {
            let waits = self.entries.iter().filter(|entry| entry.lateness.is_some()).map(|entry| entry.expires);
            let end_of_wait = waits.max().unwrap_or(now);
            self.barriers_from = if self.has_answered_barrier { end_of_wait } else { now + BARRIER_RETRY_INTERVAL };
            self.ignored_barriers = 0;
        }
    }
}
