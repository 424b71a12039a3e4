//! Computes the status of a PodDisruptionBudget: how many of its pods may be evicted now (DISR-02).

use std::collections::BTreeMap;

use husk_api::view;
use husk_core::pdb::{Budget, BudgetError, BudgetStatus, BudgetedPod, Share, budget_status, condition_reason};
use husk_core::selector::Selector;
use serde_json::{Map, Value, json};

use crate::metadata::{instant, now, object_labels, timestamp};
use crate::objects::Objects;
use crate::resource::Resource;
use crate::resources::PODS;
use crate::resources::workloads::{DEPLOYMENTS, REPLICA_SETS, REPLICATION_CONTROLLERS, STATEFUL_SETS};
use crate::storage::{Expected, Key, Object, Shared, StorageError, parsed, revision_of};

/// Maximum number of attempts to write a status when the budget is modified concurrently.
const ATTEMPTS: usize = 16;

/// The controllers whose `spec.replicas` gives a budget its expected number of pods.
pub(crate) static SCALABLE: [&Resource; 4] = [&DEPLOYMENTS, &REPLICA_SETS, &STATEFUL_SETS, &REPLICATION_CONTROLLERS];

/// The workloads that set the scale of pods, by the UID of the pods' controller.
type Workloads = BTreeMap<String, Object>;

/// Returns a budget's pod selector. An empty selector matches all pods of the namespace, and an invalid one matches
/// none.
pub(crate) fn selector(budget: &Value) -> Selector {
    let written = view::PodDisruptionBudget::new(budget).spec().selector();
    husk_api::selector(written).unwrap_or_else(|_| Selector::nothing())
}

/// Returns whether the pod's `Ready` condition is true.
pub(crate) fn is_ready(status: view::PodStatus<'_>) -> bool {
    status.conditions().any(|it| it.type_() == "Ready" && it.status() == "True")
}

/// Recomputes and stores a budget's status. Returns the budget if its status changed and it selects no pod.
pub(crate) async fn refresh(objects: &Objects, key: &Key) -> Result<Option<Shared>, StorageError> {
    let storage = objects.storage(&key.resource);
    for _ in 0..ATTEMPTS {
        let Some(current) = storage.read(key).await?.map(parsed) else { return Ok(None) };
        // Read the pods after the budget, so that a concurrent eviction causes a conflict instead of being overwritten.
        let mut pods = objects.read_all(&PODS.scope(Some(&key.namespace))).await?;
        let selector = selector(&current);
        pods.retain(|pod| selector.matches(&object_labels(pod)));
        let selects_nothing = pods.is_empty();
        pods.retain(|pod| !matches!(pod.phase(), "Succeeded" | "Failed"));
        let workloads = workloads(objects, &key.namespace, &pods).await?;
        let mut budget = (*current).clone();
        budget["status"] = compute_status(&current, &pods, &workloads);
        if budget["status"] == current["status"] {
            return Ok(None);
        }
        match storage.write(key, Expected::Revision(revision_of(&current)), budget).await {
            Err(StorageError::Conflict) => tokio::task::yield_now().await,
            other => return other.map(|budget| selects_nothing.then(|| parsed(budget))),
        }
    }
    Err(StorageError::Failed(format!("too many conflicting updates of {}", key.name)))
}

/// Looks up the workloads that set the scale of the pods. For a ReplicaSet of a Deployment, that is the Deployment.
async fn workloads(objects: &Objects, namespace: &str, pods: &[Object]) -> Result<Workloads, StorageError> {
    let mut workloads = Workloads::new();
    for pod in pods {
        let Some(owner) = pod.meta().controller().filter(|owner| !workloads.contains_key(owner.uid())) else {
            continue;
        };
        let Some(workload) = scalable_owner(objects, namespace, owner).await? else { continue };

        let parent = workload.meta().controller().unwrap_or_default();
        let has_deployment = workload.kind() == REPLICA_SETS.kind && parent.kind() == DEPLOYMENTS.kind;
        let deployment = if has_deployment { scalable_owner(objects, namespace, parent).await? } else { None };
        workloads.insert(owner.uid().into(), deployment.unwrap_or(workload));
    }
    Ok(workloads)
}

/// Returns the object that an owner reference identifies, if it exists and has a scale.
async fn scalable_owner(
    objects: &Objects,
    namespace: &str,
    owner: view::OwnerReference<'_>,
) -> Result<Option<Object>, StorageError> {
    let Some(resource) = SCALABLE.iter().find(|resource| owner.kind() == resource.kind) else { return Ok(None) };
    let found = objects.read(&resource.key(namespace, owner.name())).await?;
    Ok(found.filter(|found| found.uid() == owner.uid()))
}

/// Computes the status of a budget from the pods that it selects.
fn compute_status(budget: &Value, pods: &[Object], workloads: &Workloads) -> Value {
    let disrupted = view::PodDisruptionBudget::new(budget).status().disrupted_pods();
    // The ReplicaSets of one Deployment count as one owner.
    let scaled_by =
        |owner: view::OwnerReference<'_>| workloads.get(owner.uid()).map_or(owner.uid(), Object::uid).to_owned();
    let scale = |owner: &str| {
        let workload = workloads.values().find(|workload| workload.uid() == owner)?;
        workload.spec().get("replicas").as_i64()?.try_into().ok()
    };
    let count = |pod: &Object| BudgetedPod {
        name: pod.name().into(),
        owner: pod.meta().controller().map(scaled_by),
        ready: is_ready(pod.pod_status()),
        deleting: pod.is_terminating(),
        evicted_at: disrupted.get(pod.name()).and_then(|time| time?.parse().ok()).map(instant),
    };

    let counted: Vec<BudgetedPod> = pods.iter().map(count).collect();
    let status = budget_spec(budget).and_then(|budget| budget_status(budget, &counted, scale, instant(now())));
    status_json(budget, &status)
}

fn budget_spec(budget: &Value) -> Result<Budget, BudgetError> {
    let read = |value: &Value| Share::parse(&value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    match (&budget["spec"]["maxUnavailable"], &budget["spec"]["minAvailable"]) {
        (Value::Null, Value::Null) => Ok(Budget::MinAvailable(Share::Count(1))),
        (Value::Null, min) => read(min).map(Budget::MinAvailable),
        (max, _) => read(max).map(Budget::MaxUnavailable),
    }
}

fn status_json(budget: &Value, status: &Result<BudgetStatus, BudgetError>) -> Value {
    let reason = condition_reason(status);
    let message = status.as_ref().err().map(ToString::to_string).unwrap_or_default();
    let numbers = status.clone().unwrap_or_default();
    let condition_status = if numbers.disruptions_allowed > 0 { "True" } else { "False" };
    let before = view::PodDisruptionBudget::new(budget).status().conditions().first();
    let since = before.last_transition_time().filter(|_| before.status() == condition_status);
    let disrupted: Map<String, Value> =
        numbers.disrupted_pods.iter().map(|(name, at)| (name.clone(), timestamp(*at).to_string().into())).collect();
    let mut status = json!({
        "expectedPods": numbers.expected_pods,
        "desiredHealthy": numbers.desired_healthy,
        "currentHealthy": numbers.current_healthy,
        "disruptionsAllowed": numbers.disruptions_allowed,
        "observedGeneration": view::meta(budget).generation(),
        "conditions": [{
            "type": "DisruptionAllowed",
            "status": condition_status,
            "reason": reason,
            "message": message,
            "observedGeneration": view::meta(budget).generation(),
            "lastTransitionTime": since.map_or_else(|| now().to_string(), str::to_owned),
        }],
    });
    if !disrupted.is_empty() {
        status["disruptedPods"] = disrupted.into();
    }
    status
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use async_trait::async_trait;

    use super::*;
    use crate::resources::BUDGETS;
    use crate::storage::changes::Watch;
    use crate::storage::memory::Memory;
    use crate::storage::{Scope, Snapshot, Storage};

    /// Storage that evicts a pod and decrements the budget during the first listing of pods.
    struct Evicting(Memory, AtomicBool);

    #[async_trait]
    impl Storage for Evicting {
        fn revision(&self) -> u64 {
            self.0.revision()
        }

        async fn read(&self, key: &Key) -> Result<Option<Object>, StorageError> {
            self.0.read(key).await
        }

        async fn snapshot(&self, scope: &Scope, after: Option<&Key>) -> Result<Snapshot, StorageError> {
            let page = self.0.snapshot(scope, after).await?;
            if *scope.resource == *"pods" && !self.1.swap(true, Ordering::Relaxed) {
                for (key, field, value) in [
                    (PODS.key("default", "a"), "/metadata/deletionTimestamp", json!("2030-01-01T00:00:00Z")),
                    (BUDGETS.key("default", "b"), "/status/disruptionsAllowed", json!(0)),
                ] {
                    let current = self.0.read(&key).await?.expect("the object exists");
                    let mut object = current.to_value();
                    *object.pointer_mut(field).expect("a field") = value;
                    self.0.write(&key, Expected::Revision(current.revision()), object).await?;
                }
            }
            Ok(page)
        }

        async fn write(&self, key: &Key, expected: Expected, object: Value) -> Result<Object, StorageError> {
            self.0.write(key, expected, object).await
        }

        async fn erase(&self, key: &Key, revision: u64) -> Result<Object, StorageError> {
            self.0.erase(key, revision).await
        }

        fn watch(&self, scope: Scope, since: u64) -> Result<Watch, StorageError> {
            self.0.watch(scope, since)
        }
    }

    #[tokio::test]
    async fn refresh_does_not_undo_concurrent_eviction() {
        let objects = Objects::new(Arc::new(Evicting(Memory::default(), AtomicBool::new(false))));
        for name in ["a", "c"] {
            let pod = json!({
                "metadata": {"name": name, "namespace": "default", "deletionTimestamp": null},
                "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
            });
            objects.create(&PODS.key("default", name), pod).await.expect("the write succeeds");
        }
        let key = BUDGETS.key("default", "b");
        let budget = json!({
            "metadata": {"name": "b", "namespace": "default"},
            "spec": {"minAvailable": 1, "selector": {}},
            "status": {"disruptionsAllowed": 1},
        });
        objects.create(&key, budget).await.expect("the write succeeds");
        refresh(&objects, &key).await.expect("the write succeeds");
        let status = objects.get(&key).await.expect("memory").expect("a budget")["status"].clone();
        assert_eq!((&status["currentHealthy"], &status["disruptionsAllowed"]), (&json!(1), &json!(0)));
    }
}
