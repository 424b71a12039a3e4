//! The back-off of the reads that a device rejects or ignores while it responds to others.

use std::time::Duration;

use super::Failure;
use super::plan::Span;

/// Maximum number of times that a back-off doubles.
const MAX_DOUBLINGS: u32 = 5;
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// The base of the back-off after an exception, which occupies the bus only briefly.
const EXCEPTION_BACKOFF: Duration = Duration::from_secs(1);

struct Fault {
    span: Span,
    failure: Failure,
    doublings: u32,
    until: Duration,
}

#[derive(Default)]
pub(super) struct Faults(Vec<Fault>);

impl Faults {
    /// Returns the failure of a read that must not be sent yet.
    pub(super) fn active(&self, span: Span, now: Duration) -> Option<&Failure> {
        self.0.iter().find(|fault| fault.span == span && now < fault.until).map(|fault| &fault.failure)
    }

    /// Returns whether the device ignored the latest attempt at this read.
    pub(super) fn is_silent(&self, span: Span) -> bool {
        self.0.iter().any(|fault| fault.span == span && !fault.failure.is_from_device())
    }

    /// Returns whether the span is part of a read that has failed.
    pub(super) fn covers(&self, span: Span) -> bool {
        self.0.iter().any(|fault| fault.span.contains(span))
    }

    /// Starts or prolongs the back-off of a read. Returns whether this is its first failure.
    pub(super) fn record(&mut self, span: Span, failure: &Failure, timeout: Duration, now: Duration) -> bool {
        let previous = self.0.iter().position(|fault| fault.span == span).map(|index| self.0.swap_remove(index));
        let doublings = previous.map_or(1, |fault| (fault.doublings + 1).min(MAX_DOUBLINGS));

        // The share of the bus that silent reads take must not grow with their number.
        let silent = 1 + self.0.iter().filter(|fault| !fault.failure.is_from_device()).count() as u32;
        let base = if failure.is_from_device() { EXCEPTION_BACKOFF } else { 2 * timeout * silent };
        let until = now + (base * (1 << doublings)).min(MAX_BACKOFF);

        self.0.push(Fault { span, failure: failure.clone(), doublings, until });
        doublings == 1
    }

    /// Forgets the failures of a read and of its parts.
    pub(super) fn clear(&mut self, span: Span) {
        self.0.retain(|fault| !span.contains(fault.span));
    }
}
