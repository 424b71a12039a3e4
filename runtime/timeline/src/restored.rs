//! Reconstruction of a timeline from a pod's persisted record after the agent starts.

use husk_core::Instant;
use husk_core::reasons::INITIALIZED;
use husk_core::record::{Interruption as After, PodRecord};
use husk_core::status::{ConditionStatus, ContainerState, ContainerStatus, Phase, Terminated};

use crate::change::{Change, Interruption, LaneState};
use crate::recorder::{Recorder, SavedTimeline, containers, terminated_state};

impl Recorder {
    /// Creates a recorder for a restored pod. It starts with the history that the record implies, followed by the
    /// restart or reboot, if any.
    pub fn restored(now: Instant, record: &PodRecord, after: After, bytes: usize) -> Self {
        Self::resumed(now, record, after, bytes, None)
    }

    /// Like [`restored`](Self::restored), but continues a saved timeline. The record supplies the changes since the save.
    pub fn resumed(now: Instant, record: &PodRecord, after: After, bytes: usize, saved: Option<SavedTimeline>) -> Self {
        let status = record.status();
        let conditions = status.conditions.iter();
        let first_seen =
            conditions.filter_map(|condition| condition.last_transition_time).chain(status.start_time).min();
        let mut recorder = Self::bounded(
            first_seen.unwrap_or_else(|| record.saved_at()).min(now),
            record.meta(),
            record.spec(),
            bytes,
        );
        // Push in chronological order, because the log discards entries from its front.
        let mut changes = recorder.recorded_changes(record);
        let saved = saved.and_then(|saved| recorder.load(saved));
        let is_unsaved = |at: Instant| saved.is_none_or(|(saved_at, _)| at > saved_at);
        changes.retain(|(at, _)| is_unsaved(*at));
        changes.sort_by_key(|(at, _)| *at);
        changes.iter().for_each(|(at, change)| recorder.log.push(*at, change));
        let mut events: Vec<_> = record.events().filter(|event| is_unsaved(event.last_seen)).collect();
        events.sort_by_key(|event| event.last_seen);
        events.into_iter().for_each(|event| recorder.event(event.last_seen, event));
        // The record's changes precede the time without power.
        if let (Some((saved_at, wall)), Some(runs)) = (saved, recorder.log.runs_mut()) {
            runs.end_run(saved_at, wall, now);
        }
        recorder.adopt_status(record.status());
        recorder.log.set_complete_since(now);
        let interruption = match after {
            After::Handover => return recorder,
            After::AgentRestart => Interruption::AgentRestarted,
            After::Reboot => Interruption::NodeRebooted,
        };
        recorder.log.push(now, &Change::Interrupted(interruption));
        recorder
    }

    /// Returns the changes that the record implies, in no particular order.
    fn recorded_changes(&self, record: &PodRecord) -> Vec<(Instant, Change)> {
        let status = record.status();
        let start_time_of = |container: &ContainerStatus| match &container.state {
            ContainerState::Running { started_at } => Some(*started_at),
            ContainerState::Terminated(end) => end.started_at,
            ContainerState::Waiting { .. } => None,
        };
        let apps = status.container_statuses.iter();
        let starts =
            apps.flat_map(|c| [start_time_of(c), c.last_state.as_ref().and_then(|end| end.started_at)]).flatten();
        let initialized = status.conditions.iter().find(|c| c.kind == INITIALIZED && c.status == ConditionStatus::True);
        let initialized = initialized.and_then(|condition| condition.last_transition_time);
        let running_since = starts.chain(initialized).min().unwrap_or(self.origin);
        let mut changes = vec![(self.origin, Change::Phase(Phase::Pending))];
        if status.phase != Phase::Pending {
            changes.push((
                if status.phase.is_terminal() { record.saved_at() } else { running_since },
                Change::Phase(status.phase),
            ));
        }
        for condition in &status.conditions {
            let change = Change::Condition {
                kind: condition.kind.clone(),
                status: condition.status,
                reason: condition.reason.clone(),
                message: condition.message.clone(),
            };
            changes.push((condition.last_transition_time.unwrap_or(self.origin), change));
        }
        if let Some(deletion) = record.deletion() {
            let grace = std::time::Duration::from_secs(deletion.grace_seconds.unsigned_abs());
            let requested_at = Instant::ZERO + deletion.timestamp.since_epoch().saturating_sub(grace);
            changes.push((requested_at, Change::Deleted));
        }
        for container in containers(status) {
            let Some(lane) = self.lane(&container.name) else { continue };
            let mut state = |at: Instant, state: LaneState| changes.push((at, Change::State { lane, state }));
            let mut end = |end: &Terminated| {
                let finished = end.finished_at.unwrap_or(self.origin);
                state(end.started_at.unwrap_or(finished), LaneState::Running);
                state(finished, terminated_state(end));
            };
            if let Some(last) = &container.last_state {
                end(last);
            }
            match &container.state {
                ContainerState::Terminated(last) => end(last),
                ContainerState::Running { started_at } => {
                    state(*started_at, if container.ready { LaneState::Ready } else { LaneState::Running });
                }
                ContainerState::Waiting { reason, .. } if container.last_state.is_none() => {
                    state(self.origin, LaneState::Waiting(reason.clone()));
                }
                ContainerState::Waiting { .. } => {}
            }
            let ends = [
                container.last_state.as_ref(),
                match &container.state {
                    ContainerState::Terminated(end) => Some(end),
                    _ => None,
                },
            ];
            for end in ends.into_iter().flatten() {
                let change = Change::Exit { lane, code: end.exit_code, reason: end.reason.clone() };
                changes.push((end.finished_at.unwrap_or(self.origin), change));
            }
        }
        changes
    }
}
