//! Records the events of `husk_core` as `Event` objects. A series (the repeated occurrences of
//! one event) is stored as one object with a count.

use std::sync::PoisonError;
use std::time;

use husk_core::Instant;
use husk_core::event::{Event, EventKind};
use husk_util::task::BoxFuture;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;

use crate::metadata::now;
use crate::objects::Objects;
use crate::objects::event_correlator::{EventFields, Verdict, hash};
use crate::resources::{EVENTS, NAMESPACES};
use crate::storage::{Key, StorageError};

/// Wall-clock times of an event series.
#[derive(Clone, Copy, Debug)]
pub struct EventTimes {
    /// Time of the first occurrence.
    pub first: Timestamp,
    /// Time of the latest occurrence.
    pub last: Timestamp,
}

/// The object that an event refers to.
#[derive(Clone, Copy, Debug)]
pub enum Involved<'a> {
    /// A pod, given as its object or at least its identifying metadata.
    Pod(&'a Value),
    /// The node. As upstream, its events are in the namespace `default` and use its name as the UID.
    Node,
}

impl<'a> Involved<'a> {
    fn reference(self, node: &'a str) -> Reference<'a> {
        match self {
            Self::Pod(pod) => Reference::from_object("Pod", pod),
            Self::Node => Reference::new("Node", None, node, node),
        }
    }
}

/// An event's `involvedObject`. The fields are in the order of their keys, as canonical JSON requires.
#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Reference<'a> {
    api_version: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    field_path: &'a str,
    kind: &'a str,
    name: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource_version: Option<&'a str>,
    uid: Option<&'a str>,
}

impl<'a> Reference<'a> {
    fn new(kind: &'a str, namespace: Option<&'a str>, name: &'a str, uid: &'a str) -> Self {
        Self { api_version: "v1", kind, name: Some(name), namespace, uid: Some(uid), ..Self::default() }
    }

    fn from_object(kind: &'a str, object: &'a Value) -> Self {
        let [name, namespace, resource_version, uid] =
            ["name", "namespace", "resourceVersion", "uid"].map(|field| object["metadata"][field].as_str());
        let api_version = object["apiVersion"].as_str().unwrap_or("v1");
        Self { api_version, field_path: "", kind, name, namespace, resource_version, uid }
    }
}

impl Objects {
    /// Records a pod event whose occurrences the node has already counted. Creates or updates its series.
    pub async fn record_event(
        &self,
        pod: &Value,
        event: &Event,
        times: EventTimes,
        node: &str,
    ) -> Result<(), StorageError> {
        self.record(Involved::Pod(pod).reference(node), event, times, node, Some(event.count)).await
    }

    /// Like [`record_event`](Self::record_event), for the pod with this key and the UID in the event.
    pub async fn record_pod_event(
        &self,
        key: &Key,
        event: &Event,
        times: EventTimes,
        node: &str,
    ) -> Result<(), StorageError> {
        let about = Reference::new("Pod", Some(&key.namespace), &key.name, &event.pod.0);
        self.record(about, event, times, node, Some(event.count)).await
    }

    /// Records one occurrence of an event. Creates its series or increments the count.
    pub async fn record_occurrence(
        &self,
        about: Involved<'_>,
        node: &str,
        kind: EventKind,
        reason: &'static str,
        message: &str,
    ) -> Result<(), StorageError> {
        self.record_now(about.reference(node), node, kind, reason, message).await
    }

    /// Records one occurrence of a warning about a Service, given as its object or at least its identifying metadata.
    pub async fn record_service_warning(
        &self,
        service: &Value,
        node: &str,
        reason: &'static str,
        message: &str,
    ) -> Result<(), StorageError> {
        self.record_now(Reference::from_object("Service", service), node, EventKind::Warning, reason, message).await
    }

    /// Records one occurrence of an event about an object of any kind, given as at least its `apiVersion` and its
    /// identifying metadata.
    pub async fn record_about(
        &self,
        object_kind: &'static str,
        object: &Value,
        node: &str,
        kind: EventKind,
        reason: &'static str,
        message: &str,
    ) -> Result<(), StorageError> {
        self.record_now(Reference::from_object(object_kind, object), node, kind, reason, message).await
    }

    async fn record_now(
        &self,
        about: Reference<'_>,
        node: &str,
        kind: EventKind,
        reason: &'static str,
        message: &str,
    ) -> Result<(), StorageError> {
        let event = Event {
            pod: node.into(),
            field_path: String::new(),
            kind,
            reason: reason.into(),
            message: message.into(),
            count: 1,
            first_seen: Instant::ZERO,
            last_seen: Instant::ZERO,
        };
        let now = now();
        self.record(about, &event, EventTimes { first: now, last: now }, node, None).await
    }

    /// Passes an event through the correlator and stores it. No series is created in a terminating or deleted
    /// namespace.
    fn record<'a>(
        &'a self,
        about: Reference<'a>,
        event: &'a Event,
        times: EventTimes,
        node: &'a str,
        count: Option<u32>,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async move {
            let kind = about.kind;
            let uid = about.uid.unwrap_or_default();
            let type_and_reason = [event.kind.as_str(), &*event.reason];
            let compared =
                EventFields { object: &[component(kind, event), kind, uid], type_and_reason, message: &event.message };
            let verdict = self
                .correlator
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .correlate(time::Instant::now(), compared);

            let combined;
            let (series, event, count) = match verdict {
                Verdict::Dropped => return Ok(()),
                Verdict::Own => {
                    let series = hash([uid, &event.field_path, type_and_reason[0], type_and_reason[1], &event.message]);
                    (series, event, count)
                }
                Verdict::Combined => {
                    let message = format!("(combined from similar events): {}", event.message);
                    combined = Event { message, count: 1, ..event.clone() };
                    (hash([uid, type_and_reason[0], type_and_reason[1]]), &combined, None)
                }
            };
            self.write_event(about, node, series, event, times, count).await
        })
    }

    /// Mirrors an event series from another node. This operation is idempotent.
    pub async fn copy_event(
        &self,
        about: Involved<'_>,
        event: &Event,
        times: EventTimes,
        node: &str,
    ) -> Result<(), StorageError> {
        let series = hash([&*event.pod.0, &event.field_path, &event.reason, &event.message]);
        self.write_event(about.reference(node), node, series, event, times, Some(event.count)).await
    }

    /// Creates or updates the object of a series. `count` is the total number of occurrences, or `None` to add one.
    async fn write_event(
        &self,
        about: Reference<'_>,
        node: &str,
        series: u64,
        event: &Event,
        times: EventTimes,
        count: Option<u32>,
    ) -> Result<(), StorageError> {
        let name = format!("{}.{series:016x}", about.name.unwrap_or_default());
        let key = EVENTS.key(about.namespace.unwrap_or(husk_api::DEFAULT_NAMESPACE), &name);
        let mut repeat = |series: &mut Value| repeat_series(series, event, times.last, count);
        if self.modify(&key, &mut repeat).await?.is_some() {
            return Ok(());
        }

        if about.kind != "Node" {
            let namespace = self.read(&NAMESPACES.key("", &key.namespace)).await?;
            if namespace.is_none_or(|namespace| namespace.is_terminating()) {
                return Ok(());
            }
        }

        self.collect_old_events().await?;
        let json = new_series(&key, about, event, times, node);
        match self.storage(&key.resource).create_encoded(&key, json.as_bytes()).await {
            // The same series was created concurrently.
            Err(StorageError::Conflict) => Ok(()),
            result => result,
        }
    }
}

/// Updates the object of a series, and returns whether it has changed.
fn repeat_series(series: &mut Value, event: &Event, time: Timestamp, count: Option<u32>) -> bool {
    let count = count.map_or(series["count"].as_i64().unwrap_or(0) + 1, i64::from);
    let fields: [(&str, Value); 3] = [
        ("count", count.into()),
        ("message", event.message.as_str().into()),
        ("lastTimestamp", time.to_string().into()),
    ];

    let mut has_changed = false;
    for (field, value) in fields {
        has_changed |= series[field] != value;
        series[field] = value;
    }
    has_changed
}

/// Returns the canonical JSON of a new series. Each pod start has several, so no tree is built.
fn new_series(key: &Key, about: Reference<'_>, event: &Event, times: EventTimes, node: &str) -> String {
    // Serializing strings cannot fail.
    let quoted = |text: &str| serde_json::to_string(text).unwrap_or_default();
    let involved = serde_json::to_string(&Reference { field_path: &event.field_path, ..about }).unwrap_or_default();
    format!(
        concat!(
            r#"{{"apiVersion":"v1","count":{count},"firstTimestamp":"{first}","involvedObject":{involved},"#,
            r#""kind":"Event","lastTimestamp":"{last}","message":{message},"#,
            r#""metadata":{{"creationTimestamp":"{first}","name":{name},"namespace":{namespace},"uid":"{uid}"}},"#,
            r#""reason":{reason},"reportingComponent":"{component}","reportingInstance":{node},"#,
            r#""source":{{"component":"{component}","host":{node}}},"type":"{kind}"}}"#,
        ),
        count = event.count,
        first = times.first,
        involved = involved,
        last = times.last,
        message = quoted(&event.message),
        name = quoted(&key.name),
        namespace = quoted(&key.namespace),
        uid = uuid::Uuid::new_v4(),
        reason = quoted(&event.reason),
        component = component(about.kind, event),
        node = quoted(node),
        kind = event.kind.as_str(),
    )
}

/// Returns the component that the event is attributed to.
fn component(kind: &str, event: &Event) -> &'static str {
    match (kind, &*event.reason) {
        (_, "Scheduled" | "FailedScheduling" | "Preempted") => "default-scheduler",
        (_, "OwnerRefInvalidNamespace") => "garbage-collector-controller",
        ("CronJob", _) => "cronjob-controller",
        ("DaemonSet", _) => "daemonset-controller",
        ("Deployment", _) => "deployment-controller",
        ("Job", _) => "job-controller",
        ("PersistentVolume" | "PersistentVolumeClaim", _) => "persistentvolume-controller",
        ("ReplicaSet", _) => "replicaset-controller",
        ("ReplicationController", _) => "replication-controller",
        ("StatefulSet", _) => "statefulset-controller",
        _ => "kubelet",
    }
}
