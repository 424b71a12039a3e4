//! Serves the stored HorizontalPodAutoscalers as `autoscaling/v1`, which has only a target for the CPU.
//!
//! Other metrics and the behaviour are not shown, and a write keeps them. Upstream moves them into annotations.

use std::sync::Arc;

use async_trait::async_trait;
use husk_api::FieldError;
use k8s_openapi::api::autoscaling::v1::HorizontalPodAutoscaler;
use serde_json::{Value, json};

use super::{AUTOSCALERS, NO_EFFECT, V2, cpu_metric, set_if_missing};
use crate::resource::{Endpoint, NodeInfo, Resource, Strategy};
use crate::resources::ingresses::with_warning;
use crate::resources::network::items;
use crate::resources::typed::{self, put};
use crate::storage::changes::{Change, Feed, Watch};
use crate::storage::{Expected, Key, Page, Scope, Shared, Storage, StorageError};
use crate::types::{Stage, Type, canonicalize};

/// The resource name in the keys and scopes of this version. Nothing is stored under it.
pub(crate) const STORAGE_NAME: &str = "horizontalpodautoscalers.v1.autoscaling";

const TARGET: &str = "targetCPUUtilizationPercentage";
const CURRENT: &str = "currentCPUUtilizationPercentage";

/// HorizontalPodAutoscalers in the version `v1`.
pub(crate) static AUTOSCALERS_V1: Resource = Resource {
    version: "v1",
    strategy: Strategy {
        read: |json| typed::read::<HorizontalPodAutoscaler>(json).map(|object| with_warning(object, NO_EFFECT)),
        default: |autoscaler| set_if_missing(&mut autoscaler["spec"], "minReplicas", 1.into()),
        prepare_create: |autoscaler| autoscaler["status"] = json!({"currentReplicas": 0, "desiredReplicas": 0}),
        validate: |new, node| (V2.strategy.validate)(&to_v2(new.clone(), &Value::Null), node),
        validate_update,
        ..V2.strategy
    },
    lists: &[],
    row: |autoscaler, now| (V2.row)(&to_v2(autoscaler.clone(), &Value::Null), now),
    ..V2
};

fn validate_update(old: &Value, new: &Value, endpoint: Endpoint, node: &NodeInfo) -> Vec<FieldError> {
    let [old, new] = [old, new].map(|autoscaler| to_v2(autoscaler.clone(), &Value::Null));
    (V2.strategy.validate_update)(&old, &new, endpoint, node)
}

/// Returns the CPU utilization in a metric. `part` is `target` in a spec, and `current` in a status.
fn utilization(metric: &Value, part: &str) -> Option<i64> {
    let resource = &metric["resource"];
    resource[part]["averageUtilization"].as_i64().filter(|_| resource["name"] == "cpu")
}

/// Returns `metrics` with the CPU utilization replaced by `cpu`, or null if none remain.
fn with_cpu(metrics: &Value, part: &str, cpu: Option<Value>) -> Value {
    let mut metrics = items(metrics).to_vec();
    let index = metrics.iter().position(|metric| utilization(metric, part).is_some());
    metrics.splice(index.map_or(metrics.len()..metrics.len(), |index| index..index + 1), cpu);
    if metrics.is_empty() { Value::Null } else { metrics.into() }
}

fn take(object: &mut Value, field: &str) -> Value {
    object.as_object_mut().and_then(|object| object.remove(field)).unwrap_or_default()
}

/// Converts an autoscaler to `v2`. The fields that `v1` lacks come from `stored`, which may be null.
pub(crate) fn to_v2(mut autoscaler: Value, stored: &Value) -> Value {
    autoscaler["apiVersion"] = AUTOSCALERS.api_version().into();

    if let Some(spec) = autoscaler.get_mut("spec") {
        let cpu = take(spec, TARGET).as_i64().map(cpu_metric);
        put(spec, "metrics", with_cpu(&stored["spec"]["metrics"], "target", cpu));
        put(spec, "behavior", stored["spec"]["behavior"].clone());
        super::default(&mut autoscaler);
    }

    if let Some(status) = autoscaler.get_mut("status") {
        let cpu = take(status, CURRENT).as_i64().map(
            |percent| json!({"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": percent}}}),
        );
        put(status, "currentMetrics", with_cpu(&stored["status"]["currentMetrics"], "current", cpu));
        put(status, "conditions", stored["status"]["conditions"].clone());
        if status["currentReplicas"] == 0 {
            take(status, "currentReplicas");
        }
    }
    autoscaler
}

pub(crate) fn to_v1(stored: Shared) -> Shared {
    let mut autoscaler = Arc::unwrap_or_clone(stored);
    autoscaler["apiVersion"] = AUTOSCALERS_V1.api_version().into();

    let spec = &mut autoscaler["spec"];
    let target = items(&take(spec, "metrics")).iter().find_map(|metric| utilization(metric, "target"));
    put(spec, TARGET, target.into());
    take(spec, "behavior");

    let status = &mut autoscaler["status"];
    let current = items(&take(status, "currentMetrics")).iter().find_map(|metric| utilization(metric, "current"));
    put(status, CURRENT, current.into());
    take(status, "conditions");
    set_if_missing(status, "currentReplicas", 0.into());
    Arc::new(autoscaler)
}

/// A view of the storage that holds the autoscalers.
pub(crate) struct View(pub(crate) Arc<dyn Storage>);

fn stored_key(key: &Key) -> Key {
    AUTOSCALERS.key(&key.namespace, &key.name)
}

#[async_trait]
impl Storage for View {
    fn revision(&self) -> u64 {
        self.0.revision()
    }

    async fn get(&self, key: &Key) -> Result<Option<Shared>, StorageError> {
        Ok(self.0.get(&stored_key(key)).await?.map(to_v1))
    }

    async fn list(&self, scope: &Scope, after: Option<&Key>) -> Result<Page, StorageError> {
        let page = self.0.list(&AUTOSCALERS.scope(scope.namespace.as_deref()), after.map(stored_key).as_ref()).await?;
        Ok(Page { revision: page.revision, items: page.items.into_iter().map(to_v1).collect() })
    }

    async fn put(&self, key: &Key, expected: Expected, object: Value) -> Result<Shared, StorageError> {
        let key = stored_key(key);
        // If the object changes after this read, it no longer meets `expected`.
        let stored = self.0.get(&key).await?.unwrap_or_default();
        let mut object = to_v2(object, &stored);
        canonicalize(Type::from_resource(&AUTOSCALERS), &mut object, Stage::Stored);
        self.0.put(&key, expected, object).await.map(to_v1)
    }

    async fn delete(&self, key: &Key, revision: u64) -> Result<Shared, StorageError> {
        self.0.delete(&stored_key(key), revision).await.map(to_v1)
    }

    fn watch(&self, scope: Scope, since: u64) -> Result<Watch, StorageError> {
        Ok(Box::new(ViewFeed(self.0.watch(AUTOSCALERS.scope(scope.namespace.as_deref()), since)?)))
    }
}

struct ViewFeed(Watch);

#[async_trait]
impl Feed for ViewFeed {
    async fn next(&mut self) -> Result<Arc<Change>, StorageError> {
        let change = self.0.next().await?;
        let [before, after, removed] =
            [&change.before, &change.after, &change.removed].map(|object| object.clone().map(to_v1));
        let key = AUTOSCALERS_V1.key(&change.key.namespace, &change.key.name);
        Ok(Arc::new(Change { revision: change.revision, key, before, after, removed }))
    }

    fn revision(&self) -> u64 {
        self.0.revision()
    }
}
