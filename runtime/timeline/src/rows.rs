//! A timeline as a list of rows, one per change.

use husk_core::Instant;
use husk_core::status::ConditionStatus;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::moment;
use crate::timeline::Timeline;

/// One change in a timeline.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Row {
    /// Seconds since the start.
    pub seconds: f64,
    /// Wall-clock time of the change.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "moment")]
    pub time: Option<Timestamp>,
    /// Time of the change on the timeline's clock.
    #[serde(skip)]
    pub at: Instant,
    /// Name of the container, or `None` if the change concerns the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<String>,
    /// Category of the change.
    pub kind: Kind,
    /// Phase, condition, state or reason.
    pub what: String,
    /// Additional information, such as a message.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// Whether the row is a warning event.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub warning: bool,
}

/// Category of a change. Rows with the same time are sorted in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The agent restarted or the node rebooted.
    Node,
    /// The pod's deletion was requested or completed.
    Pod,
    /// An event was recorded.
    Event,
    /// A container changed its state.
    State,
    /// A condition changed its status.
    Condition,
    /// The pod changed its phase.
    Phase,
}

/// Returns the rows of a timeline in chronological order.
pub fn rows(timeline: &Timeline) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut push = |at: Instant, container: Option<&str>, kind, what: &str, detail: String, warning| {
        let container = container.map(str::to_owned);
        let (seconds, time) = (timeline.after(at).as_secs_f64(), timeline.wall(at));
        rows.push(Row { seconds, time, at, container, kind, what: what.into(), detail, warning });
    };
    for (at, interruption) in &timeline.interruptions {
        push(*at, None, Kind::Node, interruption.as_str(), String::new(), false);
    }
    for at in &timeline.deleted {
        push(*at, None, Kind::Pod, "delete", String::new(), false);
    }
    if let Some(at) = timeline.gone {
        push(at, None, Kind::Pod, "gone", String::new(), false);
    }
    for event in &timeline.events {
        let times = if event.count > 1 { format!(" (x{})", event.count) } else { String::new() };
        let detail = format!("{}{times}", event.message);
        push(event.at, event.container.as_deref(), Kind::Event, &event.reason, detail, event.warning);
    }
    for lane in &timeline.lanes {
        for (at, state) in &lane.states {
            push(*at, Some(&lane.name), Kind::State, state.as_str(), state.detail(), false);
        }
    }
    for change in &timeline.conditions {
        let what = format!("{}={}", change.kind, status_name(change.status));
        let detail = match (change.reason.as_str(), change.message.as_str()) {
            (reason, "") => reason.to_owned(),
            (reason, message) => format!("{reason}: {message}"),
        };
        push(change.at, None, Kind::Condition, &what, detail, false);
    }
    for (at, phase) in &timeline.phases {
        push(*at, None, Kind::Phase, phase.as_str(), String::new(), false);
    }
    rows.sort_by_key(|row| (row.at, row.kind));
    rows
}

const fn status_name(status: ConditionStatus) -> &'static str {
    match status {
        ConditionStatus::True => "True",
        ConditionStatus::False => "False",
        ConditionStatus::Unknown => "Unknown",
    }
}
