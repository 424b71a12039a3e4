//! The history of a pod, in a form suitable for rendering.

use std::time::Duration;

use husk_core::Instant;
use husk_core::spec::ProbeKind;
use husk_core::status::{ConditionStatus, Phase};
use jiff::Timestamp;

use crate::change::{Change, Interruption, LaneState, Role};

/// The history of a pod.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Timeline {
    /// `namespace/name`.
    pub pod: String,
    /// `metadata.uid`; empty in a simulation.
    pub uid: String,
    /// The instant that times are measured from.
    pub origin: Instant,
    /// Wall-clock time of `origin`, or `None` in a simulation.
    pub start: Option<Timestamp>,
    /// Time before which only the history implied by the pod's record and status is known.
    pub complete_since: Option<Instant>,
    /// Start of the displayed range.
    pub begin: Instant,
    /// End of the displayed range.
    pub end: Instant,
    /// Time of the last change, if the timeline finished instead of being cut off.
    pub over: Option<Instant>,
    /// Phases, without gaps.
    pub phases: Vec<(Instant, Phase)>,
    /// Condition changes.
    pub conditions: Vec<ConditionChange>,
    /// One for each container, in order of the spec: init containers, then app containers.
    pub lanes: Vec<Lane>,
    /// Recorded events.
    pub events: Vec<Mark>,
    /// Times at which deletion was requested.
    pub deleted: Vec<Instant>,
    /// Time at which the pod was removed.
    pub gone: Option<Instant>,
    /// Agent restarts and node reboots that terminated the pod's containers.
    pub interruptions: Vec<(Instant, Interruption)>,
}

/// A change of a pod condition.
#[derive(Clone, Debug, PartialEq)]
pub struct ConditionChange {
    /// Time of the change.
    pub at: Instant,
    /// `type`.
    pub kind: String,
    /// `status`.
    pub status: ConditionStatus,
    /// `reason`.
    pub reason: String,
    /// `message`.
    pub message: String,
}

/// An event.
#[derive(Clone, Debug, PartialEq)]
pub struct Mark {
    /// Time of the event.
    pub at: Instant,
    /// Name of the container, or `None` if the event concerns the pod.
    pub container: Option<String>,
    /// `type: Warning`.
    pub warning: bool,
    /// `reason`.
    pub reason: String,
    /// `message`.
    pub message: String,
    /// `count`.
    pub count: u32,
}

/// The history of one container.
#[derive(Clone, Debug, PartialEq)]
pub struct Lane {
    /// Name of the container.
    pub name: String,
    /// Role of the container in its pod.
    pub role: Role,
    /// The configured probes.
    pub probe_kinds: Vec<ProbeKind>,
    /// State changes. Each state lasts until the next one starts.
    pub states: Vec<(Instant, LaneState)>,
    /// Probe results.
    pub probes: Vec<Probed>,
    /// Exits of the container's instances.
    pub exits: Vec<Exit>,
    /// Restart count at the end of the timeline.
    pub restarts: u32,
}

/// One probe result, or a run of identical results.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Probed {
    /// Time of the first result.
    pub at: Instant,
    /// Time of the last result.
    pub until: Instant,
    /// Number of results, which are assumed to be evenly spaced.
    pub count: u32,
    /// Kind of probe.
    pub kind: ProbeKind,
    /// Whether the probe succeeded.
    pub ok: bool,
}

/// The exit of a container instance.
#[derive(Clone, Debug, PartialEq)]
pub struct Exit {
    /// Time of the exit.
    pub at: Instant,
    /// Exit code.
    pub code: i32,
    /// Termination reason, such as `OOMKilled`.
    pub reason: String,
}

impl Probed {
    /// Returns the times of the results, thinned out so that they are at least the given duration apart.
    pub fn times(&self, min_gap: Duration) -> impl Iterator<Item = Instant> {
        let span = self.until - self.at;
        let runs = self.count.max(1);
        let gaps = runs - 1;
        let step = if gaps == 0 || min_gap.is_zero() {
            1
        } else {
            let gap = (span / gaps).max(Duration::from_nanos(1));
            u32::try_from(min_gap.as_nanos().div_ceil(gap.as_nanos())).unwrap_or(u32::MAX).clamp(1, runs)
        };
        let at = self.at;
        (0..runs).step_by(step as usize).map(move |n| at + span.mul_f64(f64::from(n) / f64::from(gaps.max(1))))
    }
}

impl Timeline {
    /// Converts changes to spans of start, end and value.
    pub fn spans<'a, T>(&self, changes: &'a [(Instant, T)]) -> Vec<(Instant, Instant, &'a T)> {
        let ends = changes.iter().skip(1).map(|(at, _)| *at).chain([self.end]);
        changes.iter().zip(ends).map(|((from, value), to)| (*from, to, value)).collect()
    }

    /// Returns the time from the origin to the end.
    pub fn duration(&self) -> Duration {
        self.after(self.over.unwrap_or(self.end))
    }

    /// Returns the time from the origin to `at`.
    pub fn after(&self, at: Instant) -> Duration {
        at.saturating_since(self.origin)
    }

    /// Returns the wall-clock time of an instant, if it is known.
    pub fn wall(&self, at: Instant) -> Option<Timestamp> {
        self.start?.checked_add(self.after(at)).ok()
    }

    /// Returns the phase at the end of the timeline.
    pub fn last_phase(&self) -> Phase {
        self.phases.last().map_or(Phase::Pending, |(_, phase)| *phase)
    }

    /// Ends the displayed range at `end`.
    #[must_use]
    pub fn cut(self, end: Instant) -> Self {
        Self { end: end.max(self.begin), ..self }
    }

    /// Marks the timeline as finished at `at`. The displayed range extends slightly beyond it, so that the final states
    /// are visible.
    #[must_use]
    pub fn finished(self, at: Instant) -> Self {
        let margin = (at.saturating_since(self.begin) / 25).max(Duration::from_millis(200));
        Self { end: at + margin, over: Some(at), ..self }
    }

    /// Restricts the timeline to the changes since `begin` and the states in effect at that time.
    #[must_use]
    pub fn since(mut self, begin: Instant) -> Self {
        if begin <= self.begin {
            return self;
        }
        self.begin = begin.min(self.end);
        let begin = self.begin;
        self.phases = changes_from(self.phases, begin);
        self.conditions = conditions_from(self.conditions, begin);
        self.events.retain(|event| event.at >= begin);
        self.deleted.retain(|at| *at >= begin);
        self.interruptions.retain(|(at, _)| *at >= begin);
        for lane in &mut self.lanes {
            lane.states = changes_from(std::mem::take(&mut lane.states), begin);
            lane.exits.retain(|exit| exit.at >= begin);
            lane.probes.retain(|probe| probe.until >= begin);
        }
        self
    }

    /// Adds a change. Changes must be added in chronological order.
    pub(crate) fn add_change(&mut self, at: Instant, change: Change) {
        match change {
            Change::Phase(phase) => push_change(&mut self.phases, at, phase),
            Change::Condition { kind, status, reason, message } => self.conditions.push(ConditionChange {
                at,
                kind: kind.into_owned(),
                status,
                reason: reason.into_owned(),
                message,
            }),
            Change::State { lane, state } => self.update_lane(lane, |lane| push_change(&mut lane.states, at, state)),
            Change::Exit { lane, code, reason } => {
                self.update_lane(lane, |lane| lane.exits.push(Exit { at, code, reason: reason.into_owned() }));
            }
            Change::Probes { lane, kind, ok, count, micros } => {
                let until = at + Duration::from_micros(micros);
                self.update_lane(lane, |lane| lane.probes.push(Probed { at, until, count, kind, ok }));
            }
            Change::Event { container, warning, reason, message, count } => {
                self.events.push(Mark { at, container, warning, reason: reason.into_owned(), message, count });
            }
            Change::Deleted => self.deleted.push(at),
            Change::Gone => self.gone = Some(at),
            Change::Interrupted(value) => self.interruptions.push((at, value)),
        }
    }

    fn update_lane(&mut self, lane: u16, change: impl FnOnce(&mut Lane)) {
        if let Some(lane) = self.lanes.get_mut(usize::from(lane)) {
            change(lane);
        }
    }
}

/// Drops the changes superseded before `begin`, and moves the one in effect to `begin`.
fn changes_from<T>(changes: Vec<(Instant, T)>, begin: Instant) -> Vec<(Instant, T)> {
    let first = changes.partition_point(|(at, _)| *at <= begin).saturating_sub(1);
    changes.into_iter().skip(first).map(|(at, value)| (at.max(begin), value)).collect()
}

/// Drops the condition changes superseded before `begin`, and moves the one in effect for each type to `begin`.
fn conditions_from(changes: Vec<ConditionChange>, begin: Instant) -> Vec<ConditionChange> {
    let split = changes.partition_point(|change| change.at < begin);
    let (before, after) = changes.split_at(split);
    let is_last =
        |(n, change): &(usize, &ConditionChange)| before[n + 1..].iter().all(|later| later.kind != change.kind);
    let last =
        before.iter().enumerate().filter(is_last).map(|(_, change)| ConditionChange { at: begin, ..change.clone() });
    last.chain(after.iter().cloned()).collect()
}

fn push_change<T: PartialEq>(changes: &mut Vec<(Instant, T)>, now: Instant, value: T) {
    match changes.last_mut() {
        Some((_, last)) if *last == value => {}
        // Of several changes at the same instant, only the last is kept.
        Some((at, last)) if *at == now => {
            *last = value;
            if changes.len() > 1 && changes[changes.len() - 2].1 == changes[changes.len() - 1].1 {
                changes.pop();
            }
        }
        _ => changes.push((now, value)),
    }
}
