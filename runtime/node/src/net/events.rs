//! Rate limiting of a pod's network events and of its guests' warnings. A guest or a client can cause any number of faults.

use std::fmt;
use std::time::Duration;

use husk_core::Instant;
use husk_core::event::{Event, EventKind};
use husk_core::io::PodUid;

/// Number of different messages per reason that are reported in one period.
const SERIES_PER_REASON: usize = 3;
/// Minimum interval between two events of a series.
const PERIOD: Duration = Duration::from_secs(60);

/// The reason of the events that guests raise. The event correlator does not limit them again.
const GUEST_REASON: &str = "ContainerWarning";
/// Number of different messages of a pod's guests, and the time for which each keeps its place unless it is repeated.
const GUEST_SERIES: (usize, Duration) = (20, Duration::from_mins(6));

/// The recent warnings of one pod.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    /// The series, each with the time at which it was last published.
    series: Vec<(Event, Instant)>,
}

impl Warnings {
    /// Counts an occurrence, and returns the event if it is to be published now.
    pub(super) fn record(
        &mut self,
        pod: &PodUid,
        now: Instant,
        reason: &'static str,
        message: fmt::Arguments<'_>,
    ) -> Option<Event> {
        let message = message.to_string();
        let is_due = |published: Instant| now.saturating_since(published) >= PERIOD;
        if let Some((event, published)) =
            self.series.iter_mut().find(|(event, _)| event.reason == reason && event.message == message)
        {
            (event.count, event.last_seen) = (event.count.saturating_add(1), now);
            return is_due(*published).then(|| {
                *published = now;
                event.clone()
            });
        }

        let (places, lifetime) = if reason == GUEST_REASON { GUEST_SERIES } else { (SERIES_PER_REASON, PERIOD) };
        if self.series.iter().filter(|(event, _)| event.reason == reason).count() >= places {
            let stale = (self.series.iter()).position(|(event, published)| {
                event.reason == reason && now.saturating_since(*published) >= lifetime
            })?;
            self.series.remove(stale);
        }
        let event = Event {
            pod: pod.clone(),
            field_path: String::new(),
            kind: EventKind::Warning,
            reason: reason.into(),
            message,
            count: 1,
            first_seen: now,
            last_seen: now,
        };
        self.series.push((event.clone(), now));
        Some(event)
    }
}
