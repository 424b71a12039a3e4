//! The changes that a timeline records.

use husk_core::spec::{ContainerKind, ContainerSpec, ProbeKind};
use husk_core::status::{ConditionStatus, CowStr, Phase};
use serde::{Deserialize, Serialize};

use crate::words;

/// One recorded change. `lane` is the index of a container in the timeline. Fields serialized with `words` store
/// well-known strings as an index into a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    Phase(Phase),
    Condition {
        #[serde(with = "words")]
        kind: CowStr,
        status: ConditionStatus,
        #[serde(with = "words")]
        reason: CowStr,
        message: String,
    },
    State {
        lane: u16,
        state: LaneState,
    },
    Exit {
        lane: u16,
        code: i32,
        #[serde(with = "words")]
        reason: CowStr,
    },
    /// `count` identical probe results, spread evenly over `micros` microseconds from the time of the change.
    Probes {
        lane: u16,
        kind: ProbeKind,
        ok: bool,
        count: u32,
        micros: u64,
    },
    Event {
        container: Option<String>,
        warning: bool,
        #[serde(with = "words")]
        reason: CowStr,
        message: String,
        count: u32,
    },
    Deleted,
    Gone,
    Interrupted(Interruption),
}

/// An external event that terminated all container instances of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Interruption {
    /// The agent restarted.
    AgentRestarted,
    /// The node rebooted.
    NodeRebooted,
}

impl Interruption {
    /// Returns the reason that appears in a container's `lastState`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::AgentRestarted => "AgentRestarted",
            Self::NodeRebooted => "NodeRebooted",
        }
    }

    /// Returns a human-readable description.
    pub const fn description(self) -> &'static str {
        match self {
            Self::AgentRestarted => "agent restarted",
            Self::NodeRebooted => "node rebooted",
        }
    }
}

/// The role of a container in its pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// An init container, which runs to completion before the next starts.
    Init,
    /// An init container that keeps running.
    Sidecar,
    /// A regular container.
    App,
    /// An ephemeral container, added for debugging.
    Ephemeral,
}

impl Role {
    /// Returns the display name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Init => "init",
            Self::Sidecar => "sidecar",
            Self::App => "app",
            Self::Ephemeral => "ephemeral",
        }
    }

    pub(crate) fn from_spec(kind: ContainerKind, container: &ContainerSpec) -> Self {
        match kind {
            ContainerKind::Init if container.is_sidecar() => Self::Sidecar,
            ContainerKind::Init => Self::Init,
            ContainerKind::App => Self::App,
            ContainerKind::Ephemeral => Self::Ephemeral,
        }
    }
}

/// The state of a container in a timeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LaneState {
    /// Waiting to start, with the reason.
    Waiting(#[serde(with = "words")] CowStr),
    /// Its image is being pulled.
    Pulling,
    /// Backing off before another attempt, with the reason.
    BackOff(#[serde(with = "words")] CowStr),
    /// Being started, or running its postStart hook.
    Starting,
    /// Running but not ready.
    Running,
    /// Running and ready.
    Ready,
    /// Being terminated.
    Stopping,
    /// Exited with code 0, with the reason.
    Succeeded(#[serde(with = "words")] CowStr),
    /// Exited with an error, with the exit code and the reason.
    Failed(i32, #[serde(with = "words")] CowStr),
}

impl LaneState {
    /// Returns the name of the state for tables.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Waiting(_) => "waiting",
            Self::Pulling => "pulling",
            Self::BackOff(_) => "back-off",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Ready => "ready",
            Self::Stopping => "stopping",
            Self::Succeeded(_) | Self::Failed(..) => "exited",
        }
    }

    /// Returns the reason and the exit code, if the state has them.
    pub fn detail(&self) -> String {
        match self {
            Self::Waiting(reason) | Self::BackOff(reason) => reason.to_string(),
            Self::Succeeded(reason) => format!("0 {reason}"),
            Self::Failed(code, reason) => format!("{code} {reason}"),
            Self::Pulling | Self::Starting | Self::Running | Self::Ready | Self::Stopping => String::new(),
        }
    }

    /// Parses a state from its name and detail.
    pub(crate) fn read(name: &str, detail: &str) -> Option<Self> {
        let reason = || detail.to_owned().into();
        Some(match name {
            "waiting" => Self::Waiting(reason()),
            "pulling" => Self::Pulling,
            "back-off" => Self::BackOff(reason()),
            "starting" => Self::Starting,
            "running" => Self::Running,
            "ready" => Self::Ready,
            "stopping" => Self::Stopping,
            "exited" => {
                let (code, reason) = detail.split_once(' ')?;
                let (code, reason) = (code.parse().ok()?, reason.to_owned().into());
                if code == 0 { Self::Succeeded(reason) } else { Self::Failed(code, reason) }
            }
            _ => return None,
        })
    }
}
