//! Rates each change of a pod record by the harm of losing it.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use husk_core::io::PodUid;
use husk_core::reasons::BUILT_IN_CONDITIONS;
use husk_core::record::PodRecord;
use husk_core::spec::RestartPolicy;
use husk_core::status::{ConditionStatus, ContainerState};
use husk_node::JOB_NAME_LABEL;

/// The importance of a change of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Importance {
    /// A first start, a completion, or a change by a client. It is written whatever the budget.
    Milestone,
    /// A restart or a change of readiness, for example. It is written as the budget allows.
    Ordinary,
    /// A step of a Job's pod that the kubelet would repeat. It joins the next write.
    Derived,
}

/// The state of each pod at its last change.
#[derive(Default)]
pub(super) struct Milestones(HashMap<PodUid, Summary>);

#[derive(Clone, Copy, Default)]
struct Summary {
    /// Hash of the milestones, or `None` before the first.
    reached: Option<u64>,
    /// Hash of the IDs of the current and the previous instances.
    instances: u64,
    is_finished_job: bool,
}

impl Milestones {
    /// Compares a record with its predecessor.
    pub(super) fn update(&mut self, record: &PodRecord) -> Importance {
        let is_job = !record.meta().is_static && record.meta().labels.contains_key(JOB_NAME_LABEL);
        let now = Summary { is_finished_job: is_job && record.status().phase.is_terminal(), ..Summary::new(record) };
        let before = self.0.insert(record.uid().clone(), now).unwrap_or_default();

        if before.is_finished_job {
            Importance::Derived
        } else if before.reached != now.reached {
            Importance::Milestone
        } else if is_job && (now.reached.is_none() || before.instances == now.instances) {
            Importance::Derived
        } else {
            Importance::Ordinary
        }
    }

    /// Forgets a pod, and returns the importance of removing its record.
    pub(super) fn remove(&mut self, pod: &PodUid) -> Importance {
        match self.0.remove(pod) {
            Some(Summary { is_finished_job: true, .. }) => Importance::Derived,
            _ => Importance::Milestone,
        }
    }
}

impl Summary {
    fn new(record: &PodRecord) -> Self {
        let status = record.status();
        let mut reached = DefaultHasher::new();
        let mut instances = DefaultHasher::new();
        let mut has_any = record.is_ending();
        (record.meta().generation, record.is_deleting(), record.ended_by_node()).hash(&mut reached);

        for condition in status.conditions.iter().filter(|condition| !BUILT_IN_CONDITIONS.contains(&&*condition.kind)) {
            has_any = true;
            (&condition.kind, condition.status == ConditionStatus::True).hash(&mut reached);
        }

        let may_complete = record.spec().restart_policy != RestartPolicy::Always;
        let all = [&status.init_container_statuses, &status.container_statuses, &status.ephemeral_container_statuses];
        for container in all.into_iter().flatten() {
            let has_started = !container.container_id.is_empty() || container.last_state.is_some();
            // A container in a crash loop is terminated too, between its runs.
            let has_ended = matches!(&container.state, ContainerState::Terminated(end)
                if container.restart_count == 0 || record.is_ending() || (may_complete && end.exit_code == 0));
            has_any |= has_started;
            (has_started, has_ended).hash(&mut reached);
            (&container.container_id, container.last_state.as_ref().map(|last| &last.container_id))
                .hash(&mut instances);
        }
        Self { reached: has_any.then(|| reached.finish()), instances: instances.finish(), is_finished_job: false }
    }
}
