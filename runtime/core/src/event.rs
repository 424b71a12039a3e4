//! Kubernetes events about pods (NODE-02).

use alloc::collections::VecDeque;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::io::PodUid;
use crate::pod::SyncContext;
use crate::status::CowStr;
use crate::time::Instant;

/// A Kubernetes event about a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The pod that the event is about.
    pub pod: PodUid,
    /// Path of the container, such as `spec.containers{app}`; empty if the event is about the pod.
    pub field_path: String,
    /// Normal or Warning.
    pub kind: EventKind,
    /// Machine-readable reason, such as `BackOff` or `Killing`.
    pub reason: CowStr,
    /// Human-readable message.
    pub message: String,
    /// Number of occurrences in this series, including this one.
    pub count: u32,
    /// Time of the first occurrence in this series.
    pub first_seen: Instant,
    /// Time of the latest occurrence.
    pub last_seen: Instant,
}

impl Event {
    /// Returns the name of the container that the event is about, or `None` if it is about the pod.
    pub fn container(&self) -> Option<&str> {
        let (_, name) = self.field_path.split_once('{')?;
        name.strip_suffix('}')
    }
}

/// `type` of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    /// An informational event.
    Normal,
    /// An event that may need attention.
    Warning,
}

impl EventKind {
    /// Returns the type as written in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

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
