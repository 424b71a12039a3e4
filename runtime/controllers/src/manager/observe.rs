//! Updates the index, and queues the objects that a change affects.

use std::collections::BTreeSet;

use husk_api::object::Object;
use husk_api::view;
use serde_json::Value;

use super::Manager;
use super::index::{Deletion, Entry, Link, Parts, Uid};
use super::queue::Role;
use crate::kinds::{self, CLAIM, CRON_JOB, DEPLOYMENT, JOB, POD, STATEFUL_SET};
use crate::{Kind, PodInfo};

impl Manager {
    /// Records that an object was created or changed.
    pub fn observe(&mut self, kind: Kind, object: &Value) {
        let object = view::Object::new(object);
        let meta = object.meta();
        let version = meta.resource_version();
        self.observe_parts(
            kind,
            &Parts { uid: meta.uid(), version, meta, spec: object.spec(), status: object.status() },
        );
    }

    /// Like [`observe`](Self::observe), without decoding the object.
    pub fn observe_stored(&mut self, kind: Kind, object: &Object) {
        let meta = object.meta();
        let version = &object.revision().to_string();
        self.observe_parts(
            kind,
            &Parts { uid: object.uid(), version, meta, spec: object.spec(), status: object.status() },
        );
    }

    /// Records a change of only the status from the object's header, if no controller depends on that status. Otherwise
    /// returns `false`, and the object must be observed.
    pub fn skip_status(&mut self, object: &Object) -> bool {
        !matches!(object.phase(), "Succeeded" | "Failed")
            && self.index.set_bare_version(object.uid(), object.revision())
    }

    fn observe_parts(&mut self, kind: Kind, parts: &Parts<'_>) {
        let uid = Uid::from(parts.uid);
        let owner_kind = |api_version: &str, name: &str| {
            let mut durable = self.served.iter().filter(|served| served.is_durable).map(|served| served.kind);
            durable.find(|kind| kind.name == name && kind.api_version == api_version)
        };
        let mut entry = Entry::new(kind, parts, &owner_kind);
        let mut before = self.index.remove(&uid);
        entry.sequence = before.as_ref().map_or(self.next_sequence, |before| before.sequence);
        self.next_sequence += 1;
        if let Some(before) = &mut before {
            // A pod's version changes with many fields that no controller reads.
            if let (Some(old), Some(new)) = (&mut before.pod, &entry.pod) {
                old.metadata.resource_version.clone_from(&new.metadata.resource_version);
            }
            if before.generation != entry.generation {
                self.backoffs.remove(&(Role::Reconcile, uid.clone()));
            }
        }
        self.changed(&uid, before.as_deref(), Some(&entry));
        let has_new_owners = !entry.owners.is_empty() && before.as_ref().is_none_or(|old| old.owners != entry.owners);
        let has_finished = entry.is_finished_job && before.is_none_or(|before| !before.is_finished_job);
        self.index.insert(&uid, entry);
        self.index.compact(&uid);
        if has_new_owners && self.index.owns_itself(&uid) {
            self.closed_cycles.insert(uid.clone());
        }
        if has_finished {
            self.job_failures.remove(&uid);
            for pod in self.index.children(&uid).map(|(pod, _)| pod.clone()).collect::<Vec<_>>() {
                self.index.compact(&pod);
            }
        }
    }

    /// Records that an object was removed.
    pub fn forget(&mut self, uid: &str) {
        let uid = Uid::from(uid);
        let Some(before) = self.index.remove(&uid) else { return };
        for item in [(Role::Reconcile, uid.clone()), (Role::Collect, uid.clone())] {
            self.deadlines.set(&item, None);
            self.retries.set(&item, None);
            self.backoffs.remove(&item);
        }
        self.clock_set.remove(&uid);
        self.job_failures.remove(&uid);
        self.closed_cycles.remove(&uid);
        if before.kind == POD
            && before.deletion != Deletion::NotRequested
            && let Some(set) = before.controller().filter(|owner| owner.kind == Some(STATEFUL_SET))
        {
            self.delayed_sets.retain(|(uid, _)| *uid != set.uid);
            self.delayed_sets.push((set.uid.clone(), None));
        }
        self.changed(&uid, Some(&before), None);
    }

    /// Forgets the objects of a kind that are missing in a new listing, because their removal was not observed.
    pub fn retain(&mut self, kind: Kind, listed: &BTreeSet<String>) {
        let gone = self.index.all().filter(|(uid, entry)| entry.kind == kind && !listed.contains(&***uid));
        for uid in gone.map(|(uid, _)| uid.clone()).collect::<Vec<_>>() {
            self.forget(&uid);
        }
    }

    /// Queues the work for a change. The object itself is not in the index during this call.
    fn changed(&mut self, uid: &Uid, before: Option<&Entry>, after: Option<&Entry>) {
        let differs = |compare: fn(&Entry, &Entry) -> bool| before.zip(after).is_none_or(|(a, b)| compare(a, b));
        if let Some(entry) = after {
            // A CronJob records the result of its Job before the Job expires.
            if entry.is_expiring_job {
                self.notify_owners(entry);
            }
            if !kinds::children(entry.kind).is_empty() {
                self.queue.push(Role::Reconcile, uid);
            }
            // Any change repeats a collection, because the collector skips an object that has changed meanwhile.
            if !entry.owners.is_empty() || entry.is_tracked || entry.deletion != Deletion::NotRequested {
                self.queue.push(Role::Collect, uid);
            }
            if before.is_none_or(|before| before.pod.as_deref().is_none_or(|pod| failure(pod).is_none())) {
                self.record_pod_failure(entry);
            }
            self.record_job_pod(before, entry);
        }
        if before.is_some_and(|before| before.kind == CRON_JOB) {
            for (job, ..) in self.index.dependents(uid).filter(|(_, job, _)| job.is_expiring_job) {
                self.queue.push(Role::Reconcile, job);
            }
        }
        if differs(|a, b| a.deletion != b.deletion) {
            for (dependent, ..) in self.index.dependents(uid) {
                self.queue.push(Role::Collect, dependent);
            }
        }
        let is_relevant = differs(|a, b| (a.pod.is_none() || a.pod != b.pod) && !is_job_progress(a, b));
        let has_new_offers = differs(|a, b| a.kind == CLAIM || a.offers != b.offers);
        for entry in before.into_iter().chain(after).filter(|_| is_relevant) {
            self.notify_owners(entry);
            for tag in entry.offers.iter().filter(|_| has_new_offers) {
                for (interested, _) in self.index.linked(Link::Wants, *tag) {
                    self.queue.push(Role::Reconcile, interested);
                }
            }
        }
    }

    fn notify_owners(&mut self, entry: &Entry) {
        for reference in &entry.owners {
            let Some(owner) = self.index.get(&reference.uid) else { continue };
            if owner.deletion != Deletion::NotRequested {
                self.queue.push(Role::Collect, &reference.uid);
            }
            if reference.is_controller && kinds::children(owner.kind).contains(&entry.kind) {
                self.queue.push(Role::Reconcile, &reference.uid);
                // A Deployment counts the pods of its ReplicaSets.
                if let Some(deployment) = owner.controller().filter(|owner| owner.kind == Some(DEPLOYMENT)) {
                    self.queue.push(Role::Reconcile, &deployment.uid);
                }
            }
        }
    }

    /// Updates the back-off of an unfinished Job with the change of a pod that the Job has not released.
    fn record_job_pod(&mut self, before: Option<&Entry>, entry: &Entry) {
        if let Some(pod) = entry.pod.as_deref().filter(|_| entry.is_tracked)
            && let Some(owner) = entry.controller()
            && self
                .index
                .get(&owner.uid)
                .is_some_and(|job| job.kind == JOB && !job.is_finished_job && job.can_own(entry))
        {
            self.job_failures.observe(&owner.uid, before.and_then(|before| before.pod.as_deref()), pod);
        }
    }

    /// Counts a pod that has ended although it should run forever. A Job has a back-off of its own.
    fn record_pod_failure(&mut self, entry: &Entry) {
        if let Some(reason) = entry.pod.as_deref().and_then(failure)
            && let Some(owner) = entry.controller()
            && self.index.get(&owner.uid).is_some_and(|owner| owner.kind != JOB)
        {
            let cause = format!("pod {} ({reason})", entry.name);
            self.failed_pods.push((owner.uid.clone(), entry.sequence, cause));
        }
    }
}

/// Returns whether a change leaves a Job active under the same owners. Its CronJob, whose reconciliation reads all its
/// Jobs, does not depend on such a change.
fn is_job_progress(before: &Entry, after: &Entry) -> bool {
    let is_active = |job: &Entry| job.kind == JOB && !job.is_finished_job && job.deletion == Deletion::NotRequested;
    is_active(before) && is_active(after) && before.owners == after.owners && before.offers == after.offers
}

/// Returns the reason why the node has ended a pod, if it has.
fn failure(pod: &PodInfo) -> Option<&str> {
    // A pod that tolerates a `NoExecute` taint for zero seconds is admitted and then deleted at once.
    let tainted = pod.condition("DisruptionTarget").filter(|condition| condition.reason == "DeletionByTaintManager");
    let reason = if pod.reason.is_empty() { &pod.phase } else { &pod.reason };
    let finished = (pod.is_finished() && !pod.is_deleted()).then_some(reason);
    tainted.map(|condition| &condition.reason).or(finished).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_status_of_active_bare_pod_is_skipped() {
        let owner = json!([{"uid": "set", "controller": true}]);
        for (owners, phase, is_skipped) in
            [(None, "Running", true), (None, "Failed", false), (Some(owner), "Running", false)]
        {
            let mut pod = json!({"metadata": {"uid": "a", "ownerReferences": owners}, "status": {"phase": "Pending"}});
            let mut manager = Manager::default();
            manager.observe_stored(POD, &Object::from_value(&pod));
            assert_eq!(manager.index.get("a").unwrap().pod.is_some(), owners.is_some());

            pod["status"]["phase"] = phase.into();
            assert_eq!(manager.skip_status(&Object::from_value(&pod).with_revision(7)), is_skipped);
            assert_eq!(&*manager.index.get("a").unwrap().version == "7", is_skipped);
        }
    }
}
