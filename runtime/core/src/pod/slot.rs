//! The state of one container of a pod: its current instance, pending action and back-off.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::probing::ProbeTask;
use crate::backoff::Backoff;
use crate::runtime::StopReason;
use crate::spec::ContainerKind;
use crate::status::CowStr;
use crate::time::Instant;

/// One container of a pod.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Slot {
    pub(super) kind: ContainerKind,
    /// Index in the spec's list for this kind of container.
    pub(super) index: usize,
    pub(super) name: Arc<str>,
    pub(super) state: SlotState,
    /// Why the container is not being started, and when it is retried.
    pub(super) hold: Option<Hold>,
    /// Restart count of the next instance.
    pub(super) restarts: u32,
    /// Hash of the definition that the newest instance was started with.
    pub(super) started_hash: Option<u64>,
    /// When the newest instance exited, if the exit counts for the back-off.
    pub(super) last_exit: Option<Instant>,
    pub(super) backoff: Backoff,
    pub(super) image_backoff: Backoff,
    pub(super) probes: Vec<ProbeTask>,
    /// When the startup probe of the current instance succeeded.
    pub(super) started_up: Option<Instant>,
    next_attempt: u32,
}

/// The pending action or running instance of a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum SlotState {
    /// No action is pending and nothing is running.
    #[default]
    Idle,
    /// The image was requested at `since`.
    Pulling { attempt: u32, since: Instant },
    /// Being started from the definition with this hash. `unwanted` is set if a kill was requested before the start
    /// completed.
    Starting { attempt: u32, image_id: String, hash: u64, unwanted: Option<StopReason> },
    /// An instance is running.
    Live(Live),
    /// The image is absent and has been downloading since `fetched_since`. This variant must stay last, because records
    /// encode variants by index.
    Fetching { attempt: u32, since: Instant, fetched_since: Instant },
}

/// A pending image request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pulling {
    pub(super) attempt: u32,
    /// When the image was requested.
    pub(super) since: Instant,
    /// When the download started, if one was needed.
    pub(super) fetched_since: Option<Instant>,
}

/// A running instance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Live {
    pub(super) attempt: u32,
    pub(super) post_start: HookRun,
    pub(super) stop: Option<Stop>,
}

/// The progress of a lifecycle hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum HookRun {
    /// The hook has finished, or there is none.
    Over,
    /// A `sleep`, which the core times itself.
    Sleeping { until: Instant },
    /// The driver is running the hook.
    Running,
}

/// An instance that is being stopped.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Stop {
    pub(super) reason: StopReason,
    /// End of its grace period.
    pub(super) deadline: Instant,
    pub(super) pre_stop: HookRun,
    /// Slots that must be down before this instance is sent its stop signal.
    pub(super) waits_for: Vec<usize>,
    pub(super) step: StopStep,
}

/// The progress of a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum StopStep {
    /// The `preStop` hook is running.
    PreStop,
    /// Waiting for other containers to exit.
    Turn,
    /// The stop signal was sent, and KILL follows at `kill_at`.
    Signalled { kill_at: Instant },
    /// KILL was requested.
    Killed,
}

/// The reason why a container is not being started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hold {
    pub(super) reason: CowStr,
    pub(super) message: String,
    /// When the start is retried.
    pub(super) retry_at: Option<Instant>,
    /// The time at which the reason changes, with the new reason and message.
    pub(super) then: Option<(Instant, CowStr, String)>,
}

impl Slot {
    pub(super) fn new(kind: ContainerKind, index: usize, name: &str) -> Self {
        Self {
            kind,
            index,
            name: name.into(),
            state: SlotState::Idle,
            hold: None,
            restarts: 0,
            started_hash: None,
            last_exit: None,
            backoff: Backoff::default(),
            image_backoff: Backoff::default(),
            probes: Vec::new(),
            started_up: None,
            next_attempt: 0,
        }
    }

    pub(super) fn take_attempt(&mut self) -> u32 {
        let attempt = self.next_attempt;
        self.next_attempt = self.next_attempt.wrapping_add(1);
        attempt
    }

    pub(super) fn live(&self) -> Option<&Live> {
        match &self.state {
            SlotState::Live(live) => Some(live),
            _ => None,
        }
    }

    pub(super) fn live_mut(&mut self) -> Option<&mut Live> {
        match &mut self.state {
            SlotState::Live(live) => Some(live),
            _ => None,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        matches!(self.state, SlotState::Idle)
    }

    pub(super) fn is_live(&self) -> bool {
        self.live().is_some()
    }

    /// Returns the running instance of `attempt`, or `None` if the attempt is stale.
    pub(super) fn current(&mut self, attempt: u32) -> Option<&mut Live> {
        self.live_mut().filter(|live| live.attempt == attempt)
    }

    /// Returns the pending image request, if any.
    pub(super) fn pulling(&self) -> Option<Pulling> {
        match self.state {
            SlotState::Pulling { attempt, since } => Some(Pulling { attempt, since, fetched_since: None }),
            SlotState::Fetching { attempt, since, fetched_since } => {
                Some(Pulling { attempt, since, fetched_since: Some(fetched_since) })
            }
            _ => None,
        }
    }

    /// Returns true if `attempt` is current: it is running or waiting for its image.
    pub(super) fn is_current_attempt(&self, attempt: u32) -> bool {
        self.awaits_image(attempt) || self.live().is_some_and(|live| live.attempt == attempt)
    }

    /// Returns true if `attempt` is waiting for its image.
    pub(super) fn awaits_image(&self, attempt: u32) -> bool {
        self.pulling().is_some_and(|pulling| pulling.attempt == attempt)
    }

    /// Resets the back-offs. Called when the container's definition changes.
    pub(super) fn reset_backoff(&mut self) {
        self.hold = None;
        self.last_exit = None;
        self.backoff.reset();
        self.image_backoff.reset();
    }

    /// Returns the field path for events, such as `spec.containers{app}`.
    pub(super) fn field_path(&self) -> String {
        let list = match self.kind {
            ContainerKind::Init => "initContainers",
            ContainerKind::App => "containers",
            ContainerKind::Ephemeral => "ephemeralContainers",
        };
        format!("spec.{list}{{{}}}", self.name)
    }
}

impl Live {
    /// Returns the next deadline of this instance. If it `waits` for other containers, only the end of its grace period
    /// applies.
    pub(super) fn next_wake(&self, waits: bool) -> Option<Instant> {
        let hook = self.post_start.wake();
        let stop = self.stop.as_ref().and_then(|stop| match stop.step {
            StopStep::PreStop if !waits => {
                Some(stop.pre_stop.wake().map_or(stop.deadline, |until| until.min(stop.deadline)))
            }
            StopStep::PreStop | StopStep::Turn => Some(stop.deadline),
            StopStep::Signalled { kill_at } => Some(kill_at),
            StopStep::Killed => None,
        });
        match (hook, stop) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        }
    }
}

impl Stop {
    /// Creates a stop without a grace period, for which KILL has been requested.
    pub(super) fn killed(reason: StopReason, now: Instant) -> Self {
        Self { reason, deadline: now, pre_stop: HookRun::Over, waits_for: Vec::new(), step: StopStep::Killed }
    }

    /// Returns true if the grace period is over at `now`, and the `preStop` hook is not.
    pub(super) fn hook_overran(&self, now: Instant) -> bool {
        let is_unfinished = match self.pre_stop {
            HookRun::Over => false,
            HookRun::Sleeping { until } => until > now,
            HookRun::Running => true,
        };
        is_unfinished && now >= self.deadline
    }
}

impl HookRun {
    pub(super) fn wake(self) -> Option<Instant> {
        match self {
            Self::Sleeping { until } => Some(until),
            Self::Over | Self::Running => None,
        }
    }
}
