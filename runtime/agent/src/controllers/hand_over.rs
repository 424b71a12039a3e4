//! Postpones the deletions with which a rollout would stop a workload, until the new version is prepared.

use std::time::Duration;

use husk_api::{node_marks, trial, view};
use husk_apiserver::{Key, Object, Objects, PODS, StorageError};
use husk_controllers::{Plan, Task, Write};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::trials::{Preparation, Preparer, Stage, read_owner, record_key};

/// Limits of the interval at which a postponed deletion is planned again.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_secs(3);

/// The rollouts that wait for a preparation.
pub(super) struct HandOvers {
    preparer: Preparer,
    waiting: Vec<HandOver>,
}

struct HandOver {
    /// The uid of the controller of the old pods.
    owner: String,
    key: Key,
    preparation: Preparation,
    since: Instant,
    reported: Stage,
}

impl HandOvers {
    pub(super) fn new(preparer: Preparer) -> Self {
        Self { preparer, waiting: Vec::new() }
    }

    /// Ends all preparations, because a removal may have been missed. The next plans start the needed ones again.
    pub(super) fn clear(&mut self) {
        self.waiting.clear();
    }

    /// Ends the preparations for a controller that has been removed.
    pub(super) fn forget(&mut self, owner: &str) {
        self.waiting.retain(|it| it.owner != owner);
    }

    /// Removes from a plan the deletions of pods whose successors cannot start yet.
    pub(super) async fn postpone(
        &mut self,
        objects: &Objects,
        task: &Task,
        plan: &mut Plan,
    ) -> Result<(), StorageError> {
        if task.is_collection() || !matches!(task.target.kind.name, "DaemonSet" | "ReplicaSet" | "StatefulSet") {
            return Ok(());
        }

        let mut postponed = Vec::new();
        for write in std::mem::take(&mut plan.writes) {
            if let Write::Delete { target, .. } = &write
                && target.kind.name == "Pod"
                && let Some(pod) = objects.read(&PODS.key(&target.namespace, &target.name)).await?
                && let Some(key) = record_key(pod.meta(), pod.pod_spec())
                && let Some(successor) = successor(objects, &pod, &key).await?
                && !self.is_prepared(&task.target.uid, &key, successor, plan)
            {
                postponed.push(key);
            } else {
                plan.writes.push(write);
            }
        }

        self.waiting.retain(|it| it.owner != task.target.uid || postponed.contains(&it.key));
        Ok(())
    }

    fn is_prepared(&mut self, owner: &str, key: &Key, pod: Value, plan: &mut Plan) -> bool {
        self.waiting.retain(|it| it.key != *key || it.preparation.pod == pod);
        let position = self.waiting.iter().position(|it| it.key == *key).unwrap_or_else(|| {
            self.waiting.push(HandOver {
                owner: owner.into(),
                key: key.clone(),
                preparation: self.preparer.start(key.clone(), pod, None),
                since: Instant::now(),
                reported: Stage::Running,
            });
            self.waiting.len() - 1
        });

        let hand_over = &mut self.waiting[position];
        let stage = hand_over.preparation.stage();
        if let Stage::Failed(cause) = &stage
            && stage != hand_over.reported
        {
            plan.warning("PreparationFailed", format!("{cause}; the old pod keeps running"));
        }
        hand_over.reported = stage;

        let interval = (hand_over.since.elapsed() / 4).clamp(MIN_INTERVAL, MAX_INTERVAL);
        plan.wake(Timestamp::now().checked_add(interval).unwrap_or(Timestamp::MAX));
        hand_over.reported == Stage::Ready
    }
}

/// Returns the pod that must be prepared before this one is deleted.
async fn successor(objects: &Objects, pod: &Object, key: &Key) -> Result<Option<Value>, StorageError> {
    let Some(owner) = read_owner(objects, pod.meta()).await? else { return Ok(None) };
    let mut next = owner.field("spec").get("template").to_value();

    // After a reboot, a pod is pending again while its init containers run.
    let has_run = pod.pod_status().container_statuses().any(|it| it.last_state().terminated().is_set());
    let is_running = pod.phase() == "Running" || (pod.phase() == "Pending" && has_run);
    if !is_running || !trial::has_hand_over(pod.meta(), view::meta(&next)) || !is_replaced(objects, pod, &owner).await?
    {
        return Ok(None);
    }

    let has_taken_over = |other: &Object| {
        trial::version(other.meta()) != trial::version(pod.meta())
            && trial::is_ready(other.pod_status())
            && !other.is_terminating()
            && record_key(other.meta(), other.pod_spec()).as_ref() == Some(key)
    };
    if objects.read_all(&PODS.scope(None)).await?.iter().any(has_taken_over) {
        return Ok(None);
    }

    node_marks::reset(&mut next, &Value::Null);
    next["metadata"]["namespace"] = pod.namespace().into();
    next["metadata"]["name"] = owner.name().into();
    next["spec"]["nodeName"] = pod.pod_spec().node_name().into();
    for volume in next["spec"].get_mut("volumes").and_then(Value::as_array_mut).into_iter().flatten() {
        // A claim may be created or bound only once the pod exists.
        let is_provided = match volume["persistentVolumeClaim"]["claimName"].as_str() {
            Some(_) if owner.field("spec").get("volumeClaimTemplates").is_set() => true,
            Some(name) => objects.read(&Key::new("persistentvolumeclaims", pod.namespace(), name)).await?.is_some(),
            None => volume["ephemeral"].is_object(),
        };
        if is_provided {
            *volume = json!({"name": volume["name"], "emptyDir": {}});
        }
    }

    let Ok(mut next) = husk_api::from_json::<husk_api::k8s::Pod>(&next) else { return Ok(None) };
    husk_api::default_pod(&mut next);
    Ok(serde_json::to_value(&next).ok())
}

/// Returns whether the deletion of a pod is part of a rollout, and not of scaling down.
async fn is_replaced(objects: &Objects, pod: &Object, owner: &Object) -> Result<bool, StorageError> {
    let replicas = |object: &Object| object.field("spec").get("replicas").as_i64().unwrap_or(1);
    let controller = pod.meta().controller().unwrap_or_default();

    Ok(match controller.kind() {
        "DaemonSet" => owner.field("status").get("desiredNumberScheduled").as_i64() != Some(0),
        "StatefulSet" => {
            let first = owner.field("spec").get("ordinals").get("start").as_i64().unwrap_or(0);
            let ordinal = pod.name().rsplit('-').next().and_then(|ordinal| ordinal.parse().ok());
            ordinal.is_some_and(|ordinal| (first..first + replicas(owner)).contains(&ordinal))
        }
        _ => {
            let set = objects.read(&Key::new("replicasets.apps", pod.namespace(), controller.name())).await?;
            replicas(owner) > 0 && set.is_some_and(|set| replicas(&set) == 0)
        }
    })
}
