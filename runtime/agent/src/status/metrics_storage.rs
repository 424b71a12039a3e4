//! Resource usage as objects of the `metrics.k8s.io` API (RES-13).

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use husk_apiserver::{Expected, Key, NODE_METRICS, POD_METRICS, Page, Scope, Shared, Storage, StorageError, Watch};
use husk_node::stats::usage::{PodResourceUsage, UsageSample, UsageSampler};
use jiff::Timestamp;
use serde_json::{Value, json};

/// Read-only API storage that is backed by the latest resource usage sample.
pub(crate) struct MetricsStorage {
    pub(crate) measures: UsageSampler,
    pub(crate) node_name: String,
}

impl MetricsStorage {
    /// Returns all objects of a resource, sorted by key.
    fn all(&self, resource: &str) -> Vec<(Key, Shared)> {
        let Some(sample) = self.measures.last() else { return Vec::new() };
        if resource == NODE_METRICS.qualified() {
            return self.node(&sample).into_iter().collect();
        }
        let mut pods: Vec<(Key, Shared)> = sample.pods.values().filter_map(|pod| pod_metrics(&sample, pod)).collect();
        pods.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        pods
    }

    fn node(&self, sample: &UsageSample) -> Option<(Key, Shared)> {
        let machine = sample.machine?;
        let metadata = json!({"name": self.node_name, "creationTimestamp": time(sample)});
        let mut object = common_fields(sample, NODE_METRICS.kind, metadata);
        object["usage"] = usage(machine.cores, machine.memory);
        Some((NODE_METRICS.key("", &self.node_name), Arc::new(object)))
    }
}

fn pod_metrics(sample: &UsageSample, pod: &PodResourceUsage) -> Option<(Key, Shared)> {
    let meta = &pod.pod.metadata;
    let (namespace, name) = (meta.namespace.as_deref()?, meta.name.as_deref()?);
    // Like metrics-server, omit a pod that has no running containers.
    if pod.containers.is_empty() {
        return None;
    }
    let mut metadata = json!({"name": name, "namespace": namespace, "creationTimestamp": time(sample)});
    if let Some(labels) = &meta.labels {
        metadata["labels"] = json!(labels);
    }
    let mut object = common_fields(sample, POD_METRICS.kind, metadata);
    let containers = pod
        .containers
        .iter()
        .map(|container| json!({"name": container.name, "usage": usage(container.cores, container.memory.used)}));
    object["containers"] = containers.collect();
    Some((POD_METRICS.key(namespace, name), Arc::new(object)))
}

fn common_fields(sample: &UsageSample, kind: &str, metadata: Value) -> Value {
    json!({
        "kind": kind,
        "apiVersion": POD_METRICS.api_version(),
        "metadata": metadata,
        "timestamp": time(sample),
        "window": window(sample.window),
    })
}

fn time(sample: &UsageSample) -> String {
    let time = Timestamp::try_from(sample.time).unwrap_or_default();
    Timestamp::from_second(time.as_second()).unwrap_or_default().to_string()
}

/// Formats a duration in Go's notation.
fn window(window: Duration) -> String {
    format!("{:.3}s", window.as_secs_f64())
}

fn usage(cores: f64, bytes: u64) -> Value {
    // The units that metrics-server uses.
    json!({"cpu": format!("{}n", (cores * 1e9).round() as u64), "memory": format!("{}Ki", bytes / 1024)})
}

#[async_trait]
impl Storage for MetricsStorage {
    fn revision(&self) -> u64 {
        self.measures.last().map_or(0, |sample| sample.number)
    }

    async fn get(&self, key: &Key) -> Result<Option<Shared>, StorageError> {
        Ok(self.all(&key.resource).into_iter().find_map(|(known, object)| (known == *key).then_some(object)))
    }

    async fn list(&self, scope: &Scope, after: Option<&Key>) -> Result<Page, StorageError> {
        let is_requested = |key: &Key| scope.has(key) && after.is_none_or(|after| key > after);
        let all = self.all(&scope.resource).into_iter();
        let items = all.filter_map(|(key, object)| is_requested(&key).then_some(object)).collect();
        Ok(Page { revision: self.revision(), items })
    }

    async fn put(&self, _: &Key, _: Expected, _: Value) -> Result<Shared, StorageError> {
        Err(read_only_error())
    }

    async fn delete(&self, _: &Key, _: u64) -> Result<Shared, StorageError> {
        Err(read_only_error())
    }

    fn watch(&self, _: Scope, _: u64) -> Result<Watch, StorageError> {
        Err(read_only_error())
    }
}

fn read_only_error() -> StorageError {
    StorageError::Failed("metrics are read-only".into())
}
