//! Kubernetes events about pods (NODE-02).

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::ids::PodUid;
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
