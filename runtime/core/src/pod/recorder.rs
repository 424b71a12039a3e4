//! The event series of one pod.

use alloc::collections::VecDeque;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::SyncContext;
use crate::event::{Event, EventKind};
use crate::ids::PodUid;
use crate::status::CowStr;

/// Aggregates identical events of one pod into series.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Recorder {
    /// Ordered from least to most recently seen.
    series: VecDeque<Event>,
}

impl Recorder {
    /// Returns the latest event of each series.
    pub(crate) fn events(&self) -> impl Iterator<Item = &Event> {
        self.series.iter()
    }

    /// Records an occurrence and returns the event to publish: a new one, or an existing one with its count
    /// incremented.
    pub(crate) fn record(
        &mut self,
        pod: &PodUid,
        context: &SyncContext<'_>,
        field_path: String,
        kind: EventKind,
        reason: CowStr,
        message: String,
    ) -> Event {
        let now = context.now;
        let is_same_series = |event: &Event| {
            event.reason == reason && event.kind == kind && event.field_path == field_path && event.message == message
        };
        let event = match self.series.iter().position(is_same_series).and_then(|index| self.series.remove(index)) {
            Some(event) => Event { count: event.count.saturating_add(1), last_seen: now, ..event },
            None => {
                Event { pod: pod.clone(), field_path, kind, reason, message, count: 1, first_seen: now, last_seen: now }
            }
        };
        if self.series.len() >= context.config.event_series {
            self.series.pop_front();
        }
        self.series.push_back(event.clone());
        event
    }
}
