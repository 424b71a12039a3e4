//! Invariants of every pod, checked against the core's actions and the reported status.
//!
//! The first letter of a generated container's name gives its kind: `i` for init, `a` for app and `e` for ephemeral.
//! Some checks are skipped if `unvalidated` is set, because the pod may then have had updates that validation would
//! reject.

use std::collections::{BTreeMap, BTreeSet};

use husk_core::io::{Action, InstanceRef, Outcome, PodUid};
use husk_core::record::Interruption;
use husk_core::selector::Labels;
use husk_core::spec::PodSpec;
use husk_core::status::{ContainerState, ContainerStatus, PodStatus};
use husk_core::time::Instant;

use super::world::World;

/// State of one pod, tracked from the core's actions alone.
#[derive(Debug, Default)]
pub(super) struct TrackedPod {
    pub(super) spec: PodSpec,
    pub(super) labels: Labels,
    pub(super) generation: i64,
    pub(super) gone: bool,
    /// Instances with a `Start` action that have not exited, by container name: the attempt number, and whether the
    /// instance is running yet.
    alive: BTreeMap<String, (u32, bool)>,
    /// Init containers that have completed and sidecars that have started.
    prepared: BTreeSet<String>,
    status: PodStatus,
}

impl TrackedPod {
    pub(super) fn is_alive(&self, instance_ref: &InstanceRef) -> bool {
        self.alive.get(&*instance_ref.container).is_some_and(|(attempt, _)| *attempt == instance_ref.attempt)
    }

    pub(super) fn is_running(&self, instance_ref: &InstanceRef) -> bool {
        self.alive.get(&*instance_ref.container) == Some(&(instance_ref.attempt, true))
    }

    pub(super) fn running_instances(&self, uid: &PodUid) -> Vec<InstanceRef> {
        let running = self.alive.iter().filter(|(_, (_, runs))| *runs);
        let instance = |(name, (attempt, _)): (&String, &(u32, bool))| InstanceRef {
            pod: uid.clone(),
            container: name.as_str().into(),
            attempt: *attempt,
        };
        running.map(instance).collect()
    }

    pub(super) fn start_completed(&mut self, instance_ref: &InstanceRef, succeeded: bool) {
        if !self.is_alive(instance_ref) {
            return;
        }
        let name = instance_ref.container.to_string();
        if succeeded {
            if name.starts_with('i') && self.spec.container(&name).is_some_and(|(_, container)| container.is_sidecar())
            {
                self.prepared.insert(name.clone());
            }
            self.alive.insert(name, (instance_ref.attempt, true));
        } else {
            self.alive.remove(&name);
        }
    }

    /// Records an exit and returns whether the instance was running.
    pub(super) fn record_exit(&mut self, instance_ref: &InstanceRef, outcome: Outcome) -> bool {
        let ran = self.is_running(instance_ref);
        if ran {
            self.alive.remove(&*instance_ref.container);
            if outcome.exit_code() == 0 {
                self.prepared.insert(instance_ref.container.to_string());
            }
        }
        ran
    }

    pub(super) fn record_interruption(&mut self, interruption: Interruption, persisted: bool) {
        self.alive.clear();
        if interruption == Interruption::Reboot {
            self.prepared.clear();
        }
        if persisted {
            // A restored pod emits `Gone` again.
            self.gone = false;
        }
    }
}

impl World {
    pub(super) fn check(&mut self, action: &Action, now: Instant, unvalidated: bool) {
        match action {
            Action::Start { instance } => {
                let Some(tracked) = self.pods.get_mut(&instance.pod) else { panic!("{action:?} for an unknown pod") };
                let name = instance.container.to_string();
                assert!(!tracked.gone, "{name} started after its pod was removed");
                let before = tracked.alive.insert(name.clone(), (instance.attempt, false));
                assert_eq!(before, None, "a second instance of {name}");
                if name.starts_with('a') && !unvalidated {
                    let missing =
                        tracked.spec.init_containers.iter().find(|init| !tracked.prepared.contains(&init.name));
                    assert!(missing.is_none(), "{name} started before {missing:?} completed");
                }
            }
            Action::StatusChanged { pod } => {
                let Some(status) = self.node.status(pod).cloned() else { return };
                let Some(tracked) = self.pods.get_mut(pod) else { panic!("{action:?} for an unknown pod") };
                check_status(tracked, &status, unvalidated);
                assert!(status.start_time.is_none_or(|at| at <= now), "start time is in the future");
                tracked.status = status;
            }
            Action::Persist { pod, .. } => {
                let Some(record) = self.node.record(pod) else { panic!("no record to persist for {pod}") };
                self.stored.insert(pod.clone(), record.to_bytes());
            }
            Action::Forget { pod } => {
                self.stored.remove(pod);
            }
            Action::Gone { pod } => {
                let Some(tracked) = self.pods.get_mut(pod) else { panic!("{action:?} for an unknown pod") };
                assert!(!tracked.gone, "`Gone` emitted twice");
                tracked.gone = true;
            }
            _ => {}
        }
    }

    /// Checks that all pods were removed in time after their deletion, and that nothing leaked.
    pub(super) fn check_final_state(&self, in_time: bool, now: Instant) {
        let left: Vec<_> = self.pods.iter().filter(|(_, tracked)| !tracked.gone).collect();
        assert!(left.is_empty(), "pods not removed: {left:?}");
        assert_eq!(self.node.pods().count(), 0);
        let alive: Vec<_> = self.pods.values().flat_map(|tracked| tracked.alive.keys()).collect();
        assert!(alive.is_empty(), "instances still alive: {alive:?}");
        assert!(self.stored.is_empty(), "records not deleted: {:?}", self.stored.keys());
        assert!(self.node.used().is_empty(), "{:?} was not released", self.node.used());
        assert!(in_time, "termination took until {now:?}");
    }
}

fn check_status(tracked: &TrackedPod, status: &PodStatus, unvalidated: bool) {
    let old = &tracked.status;
    if old.phase.is_terminal() {
        assert_eq!(old.phase, status.phase, "pod left a terminal phase");
    }
    if status.phase.is_terminal() && !unvalidated {
        let running: Vec<_> = tracked.alive.iter().filter(|(_, (_, runs))| *runs).collect();
        assert!(running.is_empty(), "{:?} was reported while {running:?} were running", status.phase);
    }
    for current in containers(status) {
        if current.ready && current.name.starts_with('a') {
            assert!(matches!(current.state, ContainerState::Running { .. }), "ready and not running: {current:?}");
        }
        let Some(previous) = containers(old).find(|previous| previous.name == current.name) else { continue };
        assert!(
            unvalidated || previous.restart_count <= current.restart_count,
            "restart count decreased: {previous:?} {current:?}"
        );
    }
}

fn containers(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    status.init_container_statuses.iter().chain(&status.container_statuses).chain(&status.ephemeral_container_statuses)
}
