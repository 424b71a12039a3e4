//! The queue of pods that wait with no running container, and each workload's share of it.
//!
//! A pod that waits costs the node memory, since the control plane runs in the same process. A controller whose pod is
//! refused creates it later. Sharing by workload keeps a stuck CronJob from blocking the rollout of a service.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use husk_core::shortage::{CacheLimits, Places, Supply};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use crate::workload::{Tally, Workload};

/// Number of Jobs without a pod that take the memory of one waiting pod.
const JOBS_PER_POD: usize = 8;

/// The queue of pods. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Backlog(Arc<Mutex<Option<Queue>>>);

/// The state of a pending pod.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pending {
    /// None of its containers runs.
    Queued,
    /// A container runs, and may be waiting for the pod's peers.
    Initializing,
}

#[derive(Debug)]
struct Queue {
    queued: Tally,
    /// The queued and the initializing pods.
    pending: Tally,
    places: Places,
    /// The places for standalone Jobs and Pods, one of which may be about to free the disk.
    places_without_disk: Places,
    /// Number of further Jobs that are accepted although their pods have no place yet.
    spare_jobs: usize,
}

impl Backlog {
    /// Returns the reason for which a new Pod or Job is refused, if it is.
    pub fn refusal(&self, object: &Value) -> Option<String> {
        let mut queue = self.lock();
        let queue = queue.as_mut()?;
        let workload = Workload::from_object(object);
        let places = if workload.is_standalone() { queue.places_without_disk } else { queue.places };

        let is_accepted = match (object["kind"] == "Job", workload.is_standalone()) {
            (false, _) => queue.queued.admits(&workload, places.count),
            // The runs of a CronJob do not wait for each other, so one that hangs in an init container is stuck too.
            (true, false) => queue.pending.admits(&workload, places.count),
            // A client does not repeat its request, so the Job waits in place of its pods.
            (true, true) => queue.queued.admits(&workload, places.count) || queue.take_job(),
        };
        (!is_accepted).then(|| {
            format!(
                "the node is low on {} for further pods while earlier ones are pending; see their events, or delete them",
                places.resource.name()
            )
        })
    }

    /// Replaces the queue with the pods that are `pending`, on a node with these supplies.
    pub(crate) fn update(
        &self,
        pending: &[(&ObjectMeta, Pending)],
        limits: &CacheLimits,
        supplies: &[Supply],
        disk: &[Supply],
    ) {
        let count = pending.iter().filter(|(_, state)| *state == Pending::Queued).count();
        let places_without_disk = Places::beside(count, limits).within(supplies);
        let mut new = Queue {
            queued: Tally::default(),
            pending: Tally::default(),
            places: places_without_disk.within(disk),
            places_without_disk,
            spare_jobs: JOBS_PER_POD * limits.waiting_pods,
        };

        let mut has_waiting_jobs = false;
        for (meta, state) in pending {
            let workload = Workload::from_meta(meta);
            new.pending.add(&workload);
            if *state == Pending::Queued {
                new.queued.add(&workload);
                has_waiting_jobs |=
                    workload.is_standalone() && !new.queued.admits(&workload, places_without_disk.count);
            }
        }

        // The spare Jobs are renewed only when the queue moves, so that a script cannot fill the store with stuck ones.
        let mut queue = self.lock();
        if let Some(old) = queue.as_ref().filter(|_| has_waiting_jobs) {
            new.spare_jobs = old.spare_jobs;
        }
        *queue = Some(new);
    }

    fn lock(&self) -> MutexGuard<'_, Option<Queue>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    /// Takes one of the spare Jobs, and returns whether there was one.
    fn take_job(&mut self) -> bool {
        let has_spare = self.spare_jobs > 0;
        self.spare_jobs -= usize::from(has_spare);
        has_spare
    }
}

#[cfg(test)]
mod tests {
    use husk_core::eviction::Observation;
    use husk_core::shortage::Shared;
    use serde_json::json;

    use super::*;

    /// Number of pods that one workload can have waiting on a node with 96 MiB.
    const SHARE: usize = 64;

    fn object(kind: &str, namespace: &str, owner_kind: &str, owner: &str) -> Value {
        let owner = json!({"apiVersion": "v1", "kind": owner_kind, "name": owner, "uid": "1"});
        let owners = if owner_kind.is_empty() { json!([]) } else { json!([owner]) };
        json!({"kind": kind, "metadata": {"namespace": namespace, "ownerReferences": owners}})
    }

    fn pod_of_job(name: &str) -> Value {
        object("Pod", "plant", "Job", name)
    }

    fn update(backlog: &Backlog, pods: &[Value], state: Pending, disk: &[Supply]) {
        let meta = |pod: &Value| serde_json::from_value(pod["metadata"].clone()).expect("metadata");
        let metas: Vec<ObjectMeta> = pods.iter().map(meta).collect();
        let pending: Vec<_> = metas.iter().map(|meta| (meta, state)).collect();
        backlog.update(&pending, &CacheLimits::for_memory(96 << 20), &[], disk);
    }

    fn refusals<const N: usize>(pods: &[Value], state: Pending, disk: &[Supply], new: &[Value; N]) -> [bool; N] {
        let backlog = Backlog::default();
        update(&backlog, pods, state, disk);
        new.each_ref().map(|object| backlog.refusal(object).is_some())
    }

    #[test]
    fn only_the_stuck_workload_is_refused() {
        let run = pod_of_job("report-29000000");
        let new = [
            object("Job", "plant", "CronJob", "report"),
            run.clone(),
            object("Pod", "plant", "ReplicaSet", "meter-1"),
            object("Job", "office", "CronJob", "report"),
        ];

        for (runs, state, expected) in [
            (SHARE - 1, Pending::Queued, [false, false, false, false]),
            (SHARE, Pending::Queued, [true, true, false, false]),
            (10 * SHARE, Pending::Queued, [true, true, false, false]),
            // The pods of one run may wait for each other, but no further run starts.
            (10 * SHARE, Pending::Initializing, [true, false, false, false]),
        ] {
            assert_eq!(refusals(&vec![run.clone(); runs], state, &[], &new), expected, "{runs}");
        }
    }

    #[test]
    fn stuck_job_leaves_places_to_its_namespace() {
        let new = [pod_of_job("stuck"), pod_of_job("import"), object("Pod", "plant", "", "")];
        assert_eq!(refusals(&vec![new[0].clone(); SHARE], Pending::Queued, &[], &new), [true, false, false]);
    }

    #[test]
    fn full_disk_spares_standalone_jobs() {
        let disk = [Supply::new(Shared::Disk, Observation { available: 0, capacity: 1 << 30 })];
        let new = [pod_of_job("report-29000000"), pod_of_job("clean-up")];
        let pods: Vec<_> = new.iter().cycle().take(16).cloned().collect();

        assert_eq!(refusals(&pods, Pending::Queued, &disk, &new), [true, false]);
    }

    #[test]
    fn many_jobs_wait_in_place_of_their_pods() {
        let backlog = Backlog::default();
        let job = object("Job", "plant", "", "");
        let mut pods = Vec::new();
        let mut accepted = 0;
        for number in 0..1000 {
            let pod = pod_of_job(&format!("import-{number}"));
            accepted += usize::from(backlog.refusal(&job).is_none());
            pods.extend(backlog.refusal(&pod).is_none().then_some(pod));
            update(&backlog, &pods, Pending::Queued, &[]);
        }

        assert!((SHARE..2 * SHARE).contains(&pods.len()), "{}", pods.len());
        assert_eq!(accepted, pods.len() + JOBS_PER_POD * SHARE);
        assert_eq!(backlog.refusal(&object("Job", "office", "", "")), None);

        update(&backlog, &pods[1..], Pending::Queued, &[]);
        assert_eq!(backlog.refusal(&job), None);
    }
}
