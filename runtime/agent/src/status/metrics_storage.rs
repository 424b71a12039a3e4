//! Resource usage as objects of the `metrics.k8s.io` API (RES-13).

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use husk_apiserver::{
    Expected, Key, NODE_METRICS, Object, Objects, POD_METRICS, Scope, Shared, Snapshot, Storage, StorageError, Watch,
};
use husk_node::stats::usage::UsageSampler;
use jiff::Timestamp;
use serde_json::{Value, json};

/// The measurements of a node.
pub(crate) trait MetricsSource: Send + Sync {
    /// Returns a number that increases with each sample.
    fn revision(&self) -> u64;

    /// Returns the metrics of the node and of its pods in the latest sample.
    fn report(&self) -> Option<Report>;
}

/// Adds the resources of `metrics.k8s.io` to an API's objects.
pub(crate) fn with_metrics(objects: Objects, source: Box<dyn MetricsSource>) -> Objects {
    let storage = Arc::new(MetricsStorage(source));
    objects.with(&NODE_METRICS.qualified(), storage.clone()).with(&POD_METRICS.qualified(), storage)
}

/// The measurements of the agent's own node.
pub(crate) struct NodeMetrics {
    pub(crate) measures: UsageSampler,
    pub(crate) node_name: String,
}

impl MetricsSource for NodeMetrics {
    fn revision(&self) -> u64 {
        self.measures.last().map_or(0, |sample| sample.number)
    }

    fn report(&self) -> Option<Report> {
        let sample = self.measures.last()?;
        let mut report = Report::new(sample.time, sample.window);
        if let Some(machine) = sample.machine {
            report.add_node(&self.node_name, usage(machine.cores, machine.memory));
        }

        for pod in sample.pods.values() {
            let meta = &pod.pod.metadata;
            let Some((namespace, name)) = meta.namespace.as_deref().zip(meta.name.as_deref()) else { continue };
            let containers =
                pod.containers.iter().map(|it| json!({"name": it.name, "usage": usage(it.cores, it.memory.used)}));
            report.add_pod(namespace, name, json!(meta.labels), containers.collect());
        }
        Some(report)
    }
}

/// The objects of one sample.
pub(crate) struct Report {
    time: String,
    window: String,
    objects: Vec<(Key, Shared)>,
}

impl Report {
    pub(crate) fn new(time: SystemTime, length: Duration) -> Self {
        let second = Timestamp::try_from(time).unwrap_or_default().as_second();
        let time = Timestamp::from_second(second).unwrap_or_default().to_string();
        Self { time, window: window(length), objects: Vec::new() }
    }

    pub(crate) fn add_node(&mut self, name: &str, usage: Value) {
        let mut object = self.common_fields(NODE_METRICS.kind, name);
        object["usage"] = usage;
        self.objects.push((NODE_METRICS.key("", name), Arc::new(object)));
    }

    pub(crate) fn add_pod(&mut self, namespace: &str, name: &str, labels: Value, containers: Vec<Value>) {
        // Like metrics-server, omit a pod that has no running containers.
        if containers.is_empty() {
            return;
        }

        let mut object = self.common_fields(POD_METRICS.kind, name);
        object["metadata"]["namespace"] = namespace.into();
        if !labels.is_null() {
            object["metadata"]["labels"] = labels;
        }
        object["containers"] = Value::Array(containers);
        self.objects.push((POD_METRICS.key(namespace, name), Arc::new(object)));
    }

    fn common_fields(&self, kind: &str, name: &str) -> Value {
        json!({
            "kind": kind,
            "apiVersion": POD_METRICS.api_version(),
            "metadata": {"name": name, "creationTimestamp": self.time},
            "timestamp": self.time,
            "window": self.window,
        })
    }
}

/// Read-only API storage that is backed by the latest resource usage sample.
struct MetricsStorage(Box<dyn MetricsSource>);

impl MetricsStorage {
    /// Returns all objects of a resource, sorted by key.
    fn all(&self, resource: &str) -> Vec<(Key, Shared)> {
        let mut objects = self.0.report().map(|report| report.objects).unwrap_or_default();
        objects.retain(|(key, _)| *key.resource == *resource);
        objects.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        objects
    }
}

/// Formats a duration in Go's notation.
fn window(window: Duration) -> String {
    format!("{:.3}s", window.as_secs_f64())
}

pub(crate) fn usage(cores: f64, bytes: u64) -> Value {
    // The units that metrics-server uses.
    json!({"cpu": format!("{}n", (cores * 1e9).round() as u64), "memory": format!("{}Ki", bytes / 1024)})
}

#[async_trait]
impl Storage for MetricsStorage {
    fn revision(&self) -> u64 {
        self.0.revision()
    }

    async fn read(&self, key: &Key) -> Result<Option<Object>, StorageError> {
        Ok(self
            .all(&key.resource)
            .into_iter()
            .find_map(|(known, object)| (known == *key).then(|| Object::from_value(&object))))
    }

    async fn snapshot(&self, scope: &Scope, after: Option<&Key>) -> Result<Snapshot, StorageError> {
        let is_requested = |key: &Key| scope.has(key) && after.is_none_or(|after| key > after);
        let all = self.all(&scope.resource).into_iter();
        let items = Vec::from_iter(all.filter_map(|(key, object)| is_requested(&key).then_some(object)));
        Ok(Snapshot::new(
            self.revision(),
            items.len(),
            Arc::new(move |index: usize| Ok(Object::from_value(&items[index]))),
        ))
    }

    async fn write(&self, _: &Key, _: Expected, _: Value) -> Result<Object, StorageError> {
        Err(read_only_error())
    }

    async fn erase(&self, _: &Key, _: u64) -> Result<Object, StorageError> {
        Err(read_only_error())
    }

    fn watch(&self, _: Scope, _: u64) -> Result<Watch, StorageError> {
        Err(read_only_error())
    }
}

fn read_only_error() -> StorageError {
    StorageError::Failed("metrics are read-only".into())
}
