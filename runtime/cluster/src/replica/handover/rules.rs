//! Decides which pods are held, and which one succeeds another. It does no I/O and reads no clock.

use std::time::Duration;

use husk_api::duration::ConfigDuration;
use husk_api::replica::{HAND_OVER, HELD, is_replica};
use husk_api::{trial, view};
use serde_json::Value;

use crate::json::{has_finished, is_terminating, uid_of};

/// Default and maximum time for which a held pod waits for a successor to appear.
pub(super) const DEFAULT_PATIENCE: Duration = Duration::from_secs(30);
const MAX_PATIENCE: Duration = Duration::from_secs(86_400);

/// Returns the time for which a pod waits for a successor, or `None` if it does not ask for a hand-over.
///
/// A mistyped value counts as `true`, which is the safer reading.
pub(super) fn patience(pod: &Value) -> Option<Duration> {
    let meta = view::meta(pod);
    let implied = trial::policy(meta).map(|_| "true");
    let value = meta.annotations().get(HAND_OVER).or(implied).filter(|value| *value != "false")?;

    let given = serde_json::from_value::<ConfigDuration>(value.into());
    Some(given.map_or(DEFAULT_PATIENCE, |span| span.0.min(MAX_PATIENCE))).filter(|span| span.as_secs() > 0)
}

/// Returns the patience of a replica that is marked as held.
pub(super) fn held_for(local: &Value) -> Option<Duration> {
    let seconds = view::meta(local).annotations().get(HELD)?.parse().ok()?;
    Some(Duration::from_secs(seconds).min(MAX_PATIENCE))
}

pub(super) fn is_held(local: &Value) -> bool {
    is_live_replica(local) && held_for(local).is_some()
}

/// Returns whether the deletion of `remote` may be part of a rollout, and its replica is worth keeping.
///
/// An eviction, and a deletion with a shorter grace period than the pod's own, are not.
pub(super) fn may_hold(remote: &Value, local: &Value, is_prepared: bool) -> bool {
    is_ordinary_deletion(remote) && patience(remote).is_some() && is_worth_holding(local, is_prepared)
}

/// Returns whether the pod of a workload is being deleted in the way that a rollout deletes it.
pub(super) fn is_ordinary_deletion(remote: &Value) -> bool {
    let deleted = view::Pod::new(remote);

    is_terminating(remote)
        && !has_finished(remote)
        && workload(remote).is_some()
        && deleted.meta().deletion_grace_period_seconds() >= deleted.spec().termination_grace_period_seconds()
        && deleted.status().condition("DisruptionTarget").is_none_or(|target| target.status() != "True")
}

/// Returns whether a replica of a workload runs, or is about to.
pub(super) fn is_worth_holding(local: &Value, is_prepared: bool) -> bool {
    // After a reboot, a pod is pending again while its init containers run.
    let status = view::Pod::new(local).status();
    let has_run = status.container_statuses().any(|it| it.last_state().terminated().is_set());

    is_live_replica(local) && workload(local).is_some() && (is_prepared || status.phase() == "Running" || has_run)
}

/// Returns whether a pod is being evicted through the API, as by `kubectl drain`.
pub(super) fn is_drained(remote: &Value) -> bool {
    let target = view::Pod::new(remote).status().condition("DisruptionTarget").unwrap_or_default();
    is_terminating(remote) && target.status() == "True" && target.reason() == "EvictionByEvictionAPI"
}

/// Returns whether a pod of the cluster can take the place of a replica.
pub(super) fn is_successor(local: &Value, remote: &Value) -> bool {
    is_other_of_same_workload(local, remote) && !is_terminating(remote) && !has_finished(remote)
}

/// Returns whether another replica already does the work of this one, so that the device needs no hand-over.
pub(super) fn is_sibling(local: &Value, other: &Value) -> bool {
    is_other_of_same_workload(local, other)
        && is_live_replica(other)
        && !is_held(other)
        && view::Pod::new(other).status().phase() == "Running"
}

pub(super) fn is_live_replica(local: &Value) -> bool {
    is_replica(local) && !is_terminating(local) && !has_finished(local)
}

pub(super) fn is_other_of_same_workload(pod: &Value, other: &Value) -> bool {
    uid_of(pod) != uid_of(other) && workload(pod).is_some_and(|own| workload(other) == Some(own))
}

/// Returns the namespace, the kind and the name that the pods of one workload share across its versions.
fn workload(pod: &Value) -> Option<[&str; 3]> {
    let pod = view::Pod::new(pod);
    let [kind, name] = trial::workload(pod.meta(), pod.spec()).filter(|[kind, _]| *kind != "Pod")?;
    Some([pod.meta().namespace(), kind, name])
}

#[cfg(test)]
mod tests {
    use husk_api::replica::ANNOTATION;
    use serde_json::json;

    use super::*;

    fn pod(uid: &str, kind: &str, owner: &str) -> Value {
        json!({
            "metadata": {
                "namespace": "plant", "name": uid, "uid": uid, "labels": {"pod-template-hash": uid},
                "annotations": {HAND_OVER: "true", ANNOTATION: "true"},
                "ownerReferences": [{"kind": kind, "name": owner, "controller": true}],
            },
            "spec": {"restartPolicy": "Always", "terminationGracePeriodSeconds": 30},
            "status": {"phase": "Running"},
        })
    }

    fn deleted(mut pod: Value, seconds: i64) -> Value {
        pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        pod["metadata"]["deletionGracePeriodSeconds"] = seconds.into();
        pod
    }

    #[test]
    fn only_an_ordinary_deletion_of_a_working_pod_is_held() {
        let local = pod("a", "DaemonSet", "meter");
        let changed = |mut pod: Value, pointer: &str, value: Value| {
            *pod.pointer_mut(pointer).expect("a field") = value;
            pod
        };
        let remote = deleted(local.clone(), 30);
        assert!(may_hold(&remote, &local, false));

        let evicted = json!({"conditions": [{"type": "DisruptionTarget", "status": "True"}]});
        for remote in [
            local.clone(),
            deleted(local.clone(), 1),
            changed(remote.clone(), "/status", evicted),
            changed(remote.clone(), "/metadata/annotations", json!({})),
            changed(remote.clone(), "/metadata/ownerReferences", json!([])),
            changed(remote.clone(), "/spec/restartPolicy", "Never".into()),
        ] {
            assert!(!may_hold(&remote, &local, true), "{remote}");
        }

        let pending = changed(local, "/status/phase", "Pending".into());
        assert_eq!([false, true].map(|is_prepared| may_hold(&remote, &pending, is_prepared)), [false, true]);
    }

    #[test]
    fn successor_belongs_to_the_same_workload() {
        assert!(is_successor(&pod("a", "DaemonSet", "meter"), &pod("b", "DaemonSet", "meter")));
        assert!(is_successor(&pod("a1", "ReplicaSet", "web-a1"), &pod("b2", "ReplicaSet", "web-b2")));

        assert!(!is_successor(&pod("a", "DaemonSet", "meter"), &pod("b", "DaemonSet", "other")));
        assert!(!is_successor(&pod("a", "DaemonSet", "meter"), &deleted(pod("b", "DaemonSet", "meter"), 30)));
        assert!(!is_successor(&pod("db-0", "StatefulSet", "db"), &pod("db-1", "StatefulSet", "db")));
    }

    #[test]
    fn renamed_workload_succeeds_its_former_name() {
        let mut renamed = pod("b", "DaemonSet", "gauge");
        renamed["metadata"]["annotations"][trial::WORKLOAD] = "meter".into();
        assert!(is_successor(&pod("a", "DaemonSet", "meter"), &renamed));
    }

    #[test]
    fn annotation_gives_the_patience() {
        let seconds =
            |value: &str| patience(&json!({"metadata": {"annotations": {HAND_OVER: value}}})).map(|it| it.as_secs());
        let values = ["true", "yes", "2m", "9000h", "false", "0s"];
        assert_eq!(values.map(seconds), [Some(30), Some(30), Some(120), Some(86_400), None, None]);
    }
}
