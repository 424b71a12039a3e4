//! The script of one container: its image pulls, starts, runs, probes and hooks.

use anyhow::{Result, bail};
use husk_core::duration::HumanDuration;
use husk_core::io::{Outcome, ProbeOutcome, Trap};
use husk_core::spec::ProbeKind;
use serde::{Deserialize, Serialize};

use super::is_default;

/// Simulated behaviour of one container.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Script {
    /// Behaviour of image pulls.
    #[serde(skip_serializing_if = "is_default")]
    pub image: ImageScript,
    /// Behaviour of starts.
    #[serde(skip_serializing_if = "is_default")]
    pub start: StartScript,
    /// Behaviour of each attempt. The last entry also applies to all later attempts.
    #[serde(skip_serializing_if = "is_default")]
    pub runs: Vec<Run>,
    /// Reaction to the stop signal.
    #[serde(skip_serializing_if = "is_default")]
    pub on_stop: StopScript,
    /// Behaviour of the probes.
    #[serde(skip_serializing_if = "is_default")]
    pub probes: Probes,
    /// Behaviour of the lifecycle hooks.
    #[serde(skip_serializing_if = "is_default")]
    pub hooks: Hooks,
    /// Behaviour of in-place resizes.
    #[serde(skip_serializing_if = "is_default")]
    pub resize: ResizeScript,
}

/// Behaviour of image pulls.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ImageScript {
    /// Duration of each attempt.
    pub takes: HumanDuration,
    /// Number of attempts that fail before one succeeds.
    pub fails: u32,
    /// Reason reported for a failure, such as `InvalidImageName`.
    pub reason: String,
    /// Message reported for a failure.
    pub message: String,
}

impl Default for ImageScript {
    fn default() -> Self {
        let (reason, message) = ("ErrImagePull".into(), "image not found".into());
        Self { takes: HumanDuration::millis(500), fails: 0, reason, message }
    }
}

/// Behaviour of container starts.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct StartScript {
    /// Duration of each attempt.
    pub takes: HumanDuration,
    /// Number of attempts that fail before one succeeds.
    pub fails: u32,
    /// Reason reported for a failure, such as `CreateContainerConfigError`.
    pub reason: String,
    /// Message reported for a failure.
    pub message: String,
}

impl Default for StartScript {
    fn default() -> Self {
        let (reason, message) = ("RunContainerError".into(), "the module has no entry".into());
        Self { takes: HumanDuration::millis(50), fails: 0, reason, message }
    }
}

/// Behaviour of in-place resizes.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ResizeScript {
    /// Duration of each resize.
    #[serde(skip_serializing_if = "is_default")]
    pub takes: HumanDuration,
    /// Number of attempts that fail before one succeeds.
    #[serde(skip_serializing_if = "is_default")]
    pub fails: u32,
}

/// Behaviour of one instance: how long it runs and how it exits.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Run {
    /// Run time. If omitted, the instance runs until it is stopped.
    #[serde(rename = "for", skip_serializing_if = "is_default")]
    pub duration: Option<HumanDuration>,
    /// Exit code. Defaults to 0.
    #[serde(skip_serializing_if = "is_default")]
    pub exit: Option<i32>,
    /// Trap that ends the instance instead of an exit code.
    #[serde(skip_serializing_if = "is_default")]
    pub trap: Option<TrapName>,
    /// Termination message.
    #[serde(skip_serializing_if = "is_default")]
    pub message: String,
}

impl Run {
    /// Returns the outcome when the instance exits by itself.
    pub fn outcome(&self) -> Outcome {
        match self.trap {
            Some(trap) => Outcome::Trap(trap.into()),
            None => Outcome::Code(self.exit.unwrap_or(0)),
        }
    }
}

/// Cause of a trap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum TrapName {
    /// Exit code 134.
    Unreachable,
    /// Exit code 136.
    Arithmetic,
    /// Exit code 139.
    Fault,
    /// Exit code 137, OOMKilled.
    OutOfMemory,
    /// Exit code 152.
    OutOfFuel,
}

impl From<TrapName> for Trap {
    fn from(name: TrapName) -> Self {
        match name {
            TrapName::Unreachable => Self::Unreachable,
            TrapName::Arithmetic => Self::Arithmetic,
            TrapName::Fault => Self::Fault,
            TrapName::OutOfMemory => Self::OutOfMemory,
            TrapName::OutOfFuel => Self::OutOfFuel,
        }
    }
}

/// A container's reaction to its stop signal.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct StopScript {
    /// Whether the signal is ignored, so that only SIGKILL ends the container.
    #[serde(skip_serializing_if = "is_default")]
    pub ignores: bool,
    /// Time that the signal handler takes before the container exits. If omitted, there is no handler and it exits
    /// immediately.
    #[serde(skip_serializing_if = "is_default")]
    pub takes: Option<HumanDuration>,
    /// Exit code. Defaults to 0 if the signal is handled.
    #[serde(skip_serializing_if = "is_default")]
    pub exit: Option<i32>,
}

/// The probes of a container.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Probes {
    /// `livenessProbe`.
    #[serde(skip_serializing_if = "is_default")]
    pub liveness: ProbeScript,
    /// `readinessProbe`.
    #[serde(skip_serializing_if = "is_default")]
    pub readiness: ProbeScript,
    /// `startupProbe`.
    #[serde(skip_serializing_if = "is_default")]
    pub startup: ProbeScript,
}

impl Probes {
    /// Returns the script for a kind of probe.
    pub fn of(&self, kind: ProbeKind) -> &ProbeScript {
        match kind {
            ProbeKind::Liveness => &self.liveness,
            ProbeKind::Readiness => &self.readiness,
            ProbeKind::Startup => &self.startup,
        }
    }
}

/// Behaviour of a probe.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ProbeScript {
    /// Duration of each run. Exceeding the probe's timeout is a failure.
    #[serde(skip_serializing_if = "is_default")]
    pub takes: Option<HumanDuration>,
    /// Time windows in which the probe fails. It succeeds at all other times.
    #[serde(skip_serializing_if = "is_default")]
    pub fails: Vec<Window>,
    /// Message reported for a failure.
    #[serde(skip_serializing_if = "is_default")]
    pub message: Option<String>,
}

/// A time window, relative to the start of the simulation or of the container's instance.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Window {
    /// Start, inclusive. Defaults to 0.
    #[serde(skip_serializing_if = "is_default")]
    pub from: HumanDuration,
    /// End, exclusive. If omitted, the window never ends.
    #[serde(skip_serializing_if = "is_default")]
    pub to: Option<HumanDuration>,
    /// Reference point for `from` and `to`.
    #[serde(skip_serializing_if = "is_default")]
    pub since: Clock,
    /// Restricts the window to one attempt (0 is the first).
    #[serde(skip_serializing_if = "is_default")]
    pub attempt: Option<u32>,
    /// Probe result within the window. Defaults to failure.
    #[serde(skip_serializing_if = "is_default")]
    pub says: Option<ProbeOutcome>,
}

/// Reference point of a time window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Clock {
    /// The beginning of the simulation.
    #[default]
    Beginning,
    /// The start of the container's instance.
    Start,
}

/// The hooks of a container.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Hooks {
    /// `lifecycle.postStart`.
    #[serde(skip_serializing_if = "is_default")]
    pub post_start: HookScript,
    /// `lifecycle.preStop`.
    #[serde(skip_serializing_if = "is_default")]
    pub pre_stop: HookScript,
}

/// Behaviour of a lifecycle hook.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct HookScript {
    /// Duration of the hook.
    #[serde(skip_serializing_if = "is_default")]
    pub takes: HumanDuration,
    /// If set, the hook fails with this message.
    #[serde(skip_serializing_if = "is_default")]
    pub fails: Option<String>,
}

impl Script {
    pub(super) fn check(&self) -> Result<()> {
        for (n, run) in self.runs.iter().enumerate() {
            if run.exit.is_some() && run.trap.is_some() {
                bail!("runs[{n}]: an instance ends by `exit` or by `trap`: remove one of them");
            }
            if run.duration.is_none() && (run.exit.is_some() || run.trap.is_some()) {
                bail!("runs[{n}]: set `for` to how long it runs before it exits (for: 0s exits immediately)");
            }
            if let Some(code) = run.exit.filter(|code| !(0..=255).contains(code)) {
                bail!("runs[{n}].exit: {code} is not an exit code: give one from 0 to 255");
            }
        }
        if self.on_stop.ignores && (self.on_stop.takes.is_some() || self.on_stop.exit.is_some()) {
            bail!("onStop: a container that `ignores` the signal has no `takes` or `exit`: remove them");
        }
        for kind in ProbeKind::ALL {
            for window in &self.probes.of(kind).fails {
                if window.to.is_some_and(|to| to <= window.from) {
                    bail!("probes.{}.fails: `to` must be later than `from`", kind.as_str().to_lowercase());
                }
            }
        }
        Ok(())
    }

    /// Returns the behaviour of the given attempt.
    pub fn run(&self, attempt: u32) -> Run {
        let n = usize::try_from(attempt).unwrap_or(usize::MAX).min(self.runs.len().saturating_sub(1));
        self.runs.get(n).cloned().unwrap_or_default()
    }
}
