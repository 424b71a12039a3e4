//! Recording of one pod's changes.

mod saved;

use husk_core::event::{Event, EventKind};
use husk_core::io::ProbeOutcome;
use husk_core::spec::{PodMeta, PodSpec, ProbeKind};
use husk_core::status::{ConditionStatus, ContainerState, ContainerStatus, CowStr, Phase, PodStatus, Terminated};
use husk_core::{Action, Input, Instant};
use jiff::Timestamp;

pub use self::saved::SavedTimeline;
use crate::USAGE;
use crate::change::{Change, LaneState, Role};
use crate::log::Log;
use crate::runs::{Runs, truncate_to_micros};
use crate::stretches::Stretches;
use crate::timeline::{Lane, Timeline};

/// Probe kinds, in the order in which they become active.
const PROBES: [ProbeKind; 3] = [ProbeKind::Startup, ProbeKind::Liveness, ProbeKind::Readiness];
/// Maximum number of containers recorded. No real pod reaches it.
const MAX_LANES: usize = u16::MAX as usize;
/// Maximum length of a message in a bounded recorder. Longer ones are truncated.
const MAX_MESSAGE_LENGTH: usize = 512;

/// Records the timeline of one pod.
#[derive(Clone, Debug)]
pub struct Recorder {
    /// `namespace/name`.
    name: Box<str>,
    pub(crate) origin: Instant,
    lanes: Vec<LaneTracker>,
    phase: Option<Phase>,
    conditions: Vec<(CowStr, ConditionStatus)>,
    stretches: Stretches,
    pub(crate) log: Log,
    gone: Option<Instant>,
    is_bounded: bool,
}

/// The current state of a container, including pending actions that its status does not show. Each container has one
/// row in the timeline, called its lane.
#[derive(Clone, Debug)]
struct LaneTracker {
    name: Box<str>,
    state: Option<LaneState>,
    last_exit: Option<Instant>,
    restarts: u32,
    role: Role,
    /// Whether the container has each of the probes in `PROBES`.
    probes: [bool; 3],
    is_pulling: bool,
    is_starting: bool,
    is_stopping: bool,
    /// The lane of the container that was at this lane's position in the last status, which is in another order.
    status_lane: u16,
}

impl Recorder {
    /// Creates a recorder without a size limit.
    pub fn new(origin: Instant, meta: &PodMeta, spec: &PodSpec) -> Self {
        Self::with_limit(origin, meta, spec, None)
    }

    /// Creates a recorder that keeps the most recent changes in about `bytes` bytes. A run of identical probe results
    /// takes one entry.
    pub fn bounded(origin: Instant, meta: &PodMeta, spec: &PodSpec, bytes: usize) -> Self {
        Self::with_limit(origin, meta, spec, Some(bytes))
    }

    fn with_limit(origin: Instant, meta: &PodMeta, spec: &PodSpec, limit: Option<usize>) -> Self {
        let namespace = if meta.namespace.is_empty() { "default" } else { &meta.namespace };
        let mut recorder = Self {
            name: format!("{namespace}/{}", meta.name).into(),
            origin: truncate_to_micros(origin),
            lanes: Vec::new(),
            phase: None,
            conditions: Vec::new(),
            stretches: Stretches::default(),
            log: Log::bounded(limit),
            gone: None,
            is_bounded: limit.is_some(),
        };
        recorder.add_lanes(spec);
        recorder
    }

    /// Returns the pod's `namespace/name`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the time at which the pod was first seen.
    pub const fn origin(&self) -> Instant {
        self.origin
    }

    /// Returns the time at which the pod was removed, if it was.
    pub const fn gone(&self) -> Option<Instant> {
        self.gone
    }

    /// Returns the approximate memory use in bytes.
    pub fn size(&self) -> usize {
        let lanes =
            self.lanes.capacity() * size_of::<LaneTracker>() + self.lanes.iter().map(|l| l.name.len()).sum::<usize>();
        let conditions = self.conditions.capacity() * size_of::<(CowStr, ConditionStatus)>();
        size_of::<Self>() + self.name.len() + lanes + conditions + self.stretches.size() + self.log.size()
    }

    /// Releases spare capacity. Call this when no more changes are expected.
    pub fn shrink(&mut self) {
        self.log.shrink();
    }

    /// Returns the timeline recorded up to `now`.
    pub fn timeline(&self, now: Instant) -> Timeline {
        self.render(now, &Runs::default())
    }

    /// Returns the timeline recorded up to `now`, whose wall-clock time is `wall`. It includes the time for which the
    /// node was off after the timeline was saved.
    pub fn timeline_at(&self, now: Instant, wall: Timestamp) -> Timeline {
        let mut runs = self.log.runs();
        runs.add_reading(now, wall);
        let age = runs.display(self.log.time_of(now)).saturating_since(self.origin);
        Timeline { start: wall.checked_sub(age).ok(), ..self.render(now, &runs) }
    }

    fn render(&self, now: Instant, runs: &Runs) -> Timeline {
        let lane = |lane: &LaneTracker| Lane {
            name: lane.name.to_string(),
            role: lane.role,
            probe_kinds: PROBES.into_iter().zip(lane.probes).filter(|(_, has)| *has).map(|(kind, _)| kind).collect(),
            states: Vec::new(),
            probes: Vec::new(),
            exits: Vec::new(),
            restarts: lane.restarts,
        };
        let mut timeline = Timeline {
            pod: self.name.to_string(),
            origin: self.origin,
            begin: self.origin,
            complete_since: self.log.complete_since().map(|at| runs.display(at)),
            lanes: self.lanes.iter().map(lane).collect(),
            ..Timeline::default()
        };
        self.changes().into_iter().for_each(|(at, change)| timeline.add_change(runs.display(at), change));
        match self.gone {
            Some(gone) => timeline.finished(runs.display(gone)),
            None => timeline.cut(runs.display(self.log.time_of(now))),
        }
    }

    /// Returns all changes in chronological order, including the open runs of probe results.
    fn changes(&self) -> Vec<(Instant, Change)> {
        let mut changes = self.log.changes();
        changes.extend(self.stretches.open().map(|(at, change)| (self.log.time_of(at), change)));
        changes.sort_by_key(|(at, _)| *at);
        changes
    }

    fn mark_gone(&mut self, now: Instant) {
        self.gone = Some(self.log.time_of(now));
        self.log.push(now, &Change::Gone);
    }

    /// Records an input to the core.
    pub fn input(&mut self, now: Instant, input: &Input) {
        match input {
            Input::Applied { spec, .. } => self.add_lanes(spec),
            Input::ImageReady { instance, .. } | Input::ImageFailed { instance, .. } => {
                self.change_lane(&instance.container, |lane| lane.is_pulling = false);
            }
            Input::StartFailed { instance, .. } => {
                self.change_lane(&instance.container, |lane| lane.is_starting = false);
            }
            Input::Exited { instance, .. } => {
                self.change_lane(&instance.container, |lane| (lane.is_starting, lane.is_stopping) = (false, false));
                let ended = self.lane(&instance.container).map(|lane| self.stretches.close(lane));
                ended.into_iter().flatten().for_each(|(at, change)| self.log.push(at, &change));
            }
            Input::ProbeResult { instance, kind, result, .. } => {
                let ok = matches!(result, ProbeOutcome::Success | ProbeOutcome::Warning);
                if let Some(lane) = self.lane(&instance.container) {
                    self.record_probe_result(now, lane, *kind, ok);
                }
            }
            Input::DeleteRequested { .. } => self.log.push(now, &Change::Deleted),
            _ => {}
        }
    }

    /// Records an action of the core. Returns whether the action may have changed the state of a container.
    pub fn action(&mut self, now: Instant, action: &Action) -> bool {
        match action {
            Action::PullImage { instance } => {
                self.change_lane(&instance.container, |lane| lane.is_pulling = true);
            }
            Action::Start { instance } => self.change_lane(&instance.container, |lane| lane.is_starting = true),
            Action::Signal { instance, .. } | Action::Kill { instance } => {
                self.change_lane(&instance.container, |lane| lane.is_stopping = true);
            }
            Action::Record { event } => {
                // Stopping starts here, because preStop precedes the signal and a `sleep` hook produces no action.
                if event.reason == "Killing"
                    && let Some(container) = event.container()
                {
                    self.change_lane(container, |lane| lane.is_stopping = true);
                }
                self.event(now, event);
            }
            Action::Gone { .. } => {
                self.mark_gone(now);
                return false;
            }
            Action::StatusChanged { .. } => {}
            _ => return false,
        }
        true
    }

    /// Records the pod's status, after all actions of an instant have been recorded.
    pub fn settled(&mut self, now: Instant, status: &PodStatus) {
        if self.phase.replace(status.phase) != Some(status.phase) {
            self.log.push(now, &Change::Phase(status.phase));
        }
        for condition in &status.conditions {
            let existing = self.conditions.iter_mut().find(|(kind, _)| *kind == condition.kind);
            match existing {
                Some((_, status)) if *status == condition.status => continue,
                Some((_, status)) => *status = condition.status,
                None => {
                    self.conditions.reserve_exact(1);
                    self.conditions.push((condition.kind.clone(), condition.status));
                }
            }
            let change = Change::Condition {
                kind: condition.kind.clone(),
                status: condition.status,
                reason: condition.reason.clone(),
                message: self.truncate(&condition.message),
            };
            self.log.push(now, &change);
        }
        for (position, container) in containers(status).enumerate() {
            let Some(lane) = self.lane_in_status(position, &container.name) else { continue };
            self.observe_container(now, lane, container);
        }
    }

    /// Returns the lane of the container at a position of the status. Only a changed position takes a search.
    fn lane_in_status(&mut self, position: usize, name: &str) -> Option<u16> {
        let known = self.lanes.get(position).map(|lane| lane.status_lane);
        let is_current = |number: &u16| self.lanes.get(usize::from(*number)).is_some_and(|lane| *lane.name == *name);
        let number = known.filter(is_current).or_else(|| self.lane(name))?;

        if let Some(lane) = self.lanes.get_mut(position) {
            lane.status_lane = number;
        }
        Some(number)
    }

    /// Adopts a status as the current state without logging changes, because they are already in the log.
    pub(crate) fn adopt_status(&mut self, status: &PodStatus) {
        self.phase = Some(status.phase);
        self.conditions =
            status.conditions.iter().map(|condition| (condition.kind.clone(), condition.status)).collect();
        for container in containers(status) {
            let Some(lane) = self.lanes.iter_mut().find(|lane| *lane.name == *container.name) else { continue };
            lane.restarts = container.restart_count;
            lane.state = Some(lane.state_of(container));
            lane.last_exit = last_termination(container).and_then(|end| end.finished_at);
        }
    }

    /// Adds a lane for each new container. Ephemeral containers can be added to a running pod.
    fn add_lanes(&mut self, spec: &PodSpec) {
        for (kind, container) in spec.all_containers() {
            if self.lanes.len() < MAX_LANES && self.lane(&container.name).is_none() {
                let probes = PROBES.map(|kind| container.probe(kind).is_some());
                self.lanes.push(LaneTracker::new(&container.name, Role::from_spec(kind, container), probes));
            }
        }
        self.lanes.shrink_to_fit();
    }

    pub(crate) fn event(&mut self, now: Instant, event: &Event) {
        let change = Change::Event {
            container: event.container().map(str::to_owned),
            warning: event.kind == EventKind::Warning,
            reason: event.reason.clone(),
            message: self.truncate(&event.message),
            count: event.count,
        };
        self.log.push(now, &change);
    }

    /// Records the memory and the fuel of a container that has exited.
    ///
    /// The entry is an event, because earlier releases discard a saved timeline that has a new kind of change.
    pub fn usage(&mut self, now: Instant, container: &str, message: String) {
        let container = Some(container.to_owned());
        self.log.push(now, &Change::Event { container, warning: false, reason: USAGE.into(), message, count: 1 });
    }

    fn record_probe_result(&mut self, now: Instant, lane: u16, kind: ProbeKind, ok: bool) {
        let written = match self.is_bounded {
            true => self.stretches.add_result(now, lane, kind, ok),
            false => Some((now, Change::Probes { lane, kind, ok, count: 1, micros: 0 })),
        };
        if let Some((at, change)) = written {
            self.log.push(at, &change);
        }
    }

    fn observe_container(&mut self, now: Instant, number: u16, container: &ContainerStatus) {
        let Some(lane) = self.lanes.get_mut(usize::from(number)) else { return };
        if matches!(container.state, ContainerState::Running { .. }) {
            lane.is_starting = false;
        }
        lane.restarts = container.restart_count;
        let state = lane.state_of(container);
        if lane.state.as_ref() != Some(&state) {
            lane.state = Some(state.clone());
            self.log.push(now, &Change::State { lane: number, state });
        }
        // The latest exit is in either the state or the last state. Record each exit only once.
        if let Some(end) = last_termination(container) {
            let at = end.finished_at.unwrap_or(now);
            if lane.last_exit.is_none_or(|last| last < at) {
                lane.last_exit = Some(at);
                let change = Change::Exit { lane: number, code: end.exit_code, reason: end.reason.clone() };
                self.log.push(at, &change);
            }
        }
    }

    pub(crate) fn lane(&self, name: &str) -> Option<u16> {
        #[cfg(test)]
        tests::SEARCHES.set(tests::SEARCHES.get() + 1);
        let index = self.lanes.iter().position(|lane| *lane.name == *name)?;
        u16::try_from(index).ok()
    }

    fn change_lane(&mut self, name: &str, change: impl FnOnce(&mut LaneTracker)) {
        if let Some(lane) = self.lanes.iter_mut().find(|lane| *lane.name == *name) {
            change(lane);
        }
    }

    fn truncate(&self, message: &str) -> String {
        if !self.is_bounded || message.len() <= MAX_MESSAGE_LENGTH {
            return message.to_owned();
        }
        let end = (0..=MAX_MESSAGE_LENGTH).rev().find(|end| message.is_char_boundary(*end)).unwrap_or(0);
        format!("{}…", &message[..end])
    }
}

impl LaneTracker {
    fn new(name: &str, role: Role, probes: [bool; 3]) -> Self {
        Self {
            name: name.into(),
            state: None,
            last_exit: None,
            restarts: 0,
            role,
            probes,
            is_pulling: false,
            is_starting: false,
            is_stopping: false,
            status_lane: 0,
        }
    }

    fn state_of(&self, container: &ContainerStatus) -> LaneState {
        match &container.state {
            ContainerState::Waiting { reason, .. } if reason.ends_with("BackOff") || reason.starts_with("Err") => {
                LaneState::BackOff(reason.clone())
            }
            ContainerState::Waiting { .. } if self.is_pulling => LaneState::Pulling,
            ContainerState::Waiting { .. } if self.is_starting => LaneState::Starting,
            ContainerState::Waiting { reason, .. } => LaneState::Waiting(reason.clone()),
            ContainerState::Running { .. } if self.is_stopping => LaneState::Stopping,
            ContainerState::Running { .. } if container.ready => LaneState::Ready,
            ContainerState::Running { .. } => LaneState::Running,
            ContainerState::Terminated(end) => terminated_state(end),
        }
    }
}

/// Returns the lane state of a terminated container.
pub(crate) fn terminated_state(end: &Terminated) -> LaneState {
    match end.exit_code {
        0 => LaneState::Succeeded(end.reason.clone()),
        code => LaneState::Failed(code, end.reason.clone()),
    }
}

/// Returns the statuses of all containers.
pub(crate) fn containers(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    let lists = [&status.init_container_statuses, &status.container_statuses, &status.ephemeral_container_statuses];
    lists.into_iter().flatten()
}

fn last_termination(container: &ContainerStatus) -> Option<&Terminated> {
    match &container.state {
        ContainerState::Terminated(end) => Some(end),
        _ => container.last_state.as_ref(),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use husk_core::spec::ContainerSpec;

    use super::*;

    thread_local! {
        /// Number of searches for a lane on this thread.
        pub(super) static SEARCHES: Cell<u32> = const { Cell::new(0) };
    }

    #[test]
    fn later_statuses_search_for_no_lane() {
        let containers = ["c", "a", "b"].map(|name| ContainerSpec { name: name.into(), ..ContainerSpec::default() });
        let spec = PodSpec { containers: containers.into(), ..PodSpec::default() };
        let mut recorder = Recorder::new(Instant::ZERO, &PodMeta::default(), &spec);

        let statuses = ["a", "b", "c"].map(|name| ContainerStatus { name: name.into(), ..ContainerStatus::default() });
        let mut status = PodStatus { container_statuses: statuses.into(), ..PodStatus::default() };
        recorder.settled(Instant::ZERO, &status);

        SEARCHES.set(0);
        status.container_statuses[0].restart_count = 1;
        recorder.settled(Instant::ZERO, &status);
        assert_eq!(SEARCHES.get(), 0);
        assert_eq!(Vec::from_iter(recorder.lanes.iter().map(|lane| lane.restarts)), [0, 1, 0]);
    }
}
