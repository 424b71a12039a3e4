//! Records the events of `husk_core` as `Event` objects. A series (the repeated occurrences of
//! one event) is stored as one object with a count.

use std::sync::PoisonError;
use std::time;

use husk_core::Instant;
use husk_core::event::{Event, EventKind};
use jiff::Timestamp;
use serde_json::{Value, json};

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

impl Involved<'_> {
    /// Returns the kind and an object with the identifying metadata.
    fn reference(self, node: &str) -> (&'static str, Value) {
        match self {
            Self::Pod(pod) => ("Pod", pod.clone()),
            Self::Node => ("Node", json!({"metadata": {"name": node, "uid": node}})),
        }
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
        self.record_now(("Service", service.clone()), node, EventKind::Warning, reason, message).await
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
        self.record_now((object_kind, object.clone()), node, kind, reason, message).await
    }

    async fn record_now(
        &self,
        about: (&'static str, Value),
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
    async fn record(
        &self,
        (kind, involved): (&'static str, Value),
        event: &Event,
        times: EventTimes,
        node: &str,
        count: Option<u32>,
    ) -> Result<(), StorageError> {
        let text = |field: &str| involved["metadata"][field].as_str().unwrap_or_default();
        let (uid, type_and_reason) = (text("uid"), [event.kind.as_str(), &*event.reason]);
        let compared =
            EventFields { object: &[component(kind, event), kind, uid], type_and_reason, message: &event.message };
        let verdict =
            self.correlator.lock().unwrap_or_else(PoisonError::into_inner).correlate(time::Instant::now(), compared);
        let (series, event, count) = match verdict {
            Verdict::Dropped => return Ok(()),
            Verdict::Own => {
                let series = hash([uid, &event.field_path, type_and_reason[0], type_and_reason[1], &event.message]);
                (series, event.clone(), count)
            }
            Verdict::Combined => {
                let message = format!("(combined from similar events): {}", event.message);
                (
                    hash([uid, type_and_reason[0], type_and_reason[1]]),
                    Event { message, count: 1, ..event.clone() },
                    None,
                )
            }
        };
        self.write_event((kind, &involved, node), series, &event, times, count).await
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
        let (kind, involved) = about.reference(node);
        self.write_event((kind, &involved, node), series, event, times, Some(event.count)).await
    }

    /// Creates or updates the object of a series. `count` is the total number of occurrences, or `None` to add one.
    async fn write_event(
        &self,
        (kind, involved, node): (&'static str, &Value, &str),
        series: u64,
        event: &Event,
        times: EventTimes,
        count: Option<u32>,
    ) -> Result<(), StorageError> {
        let name = format!("{}.{series:016x}", involved["metadata"]["name"].as_str().unwrap_or_default());
        let namespace = involved["metadata"]["namespace"].as_str().unwrap_or(husk_api::DEFAULT_NAMESPACE);
        let key = EVENTS.key(namespace, &name);
        let counted = self.update(&key, |object| {
            let (known, before) = (object.clone(), object["count"].as_i64().unwrap_or(0));
            object["count"] = count.map_or(before + 1, i64::from).into();
            object["message"] = event.message.as_str().into();
            object["lastTimestamp"] = times.last.to_string().into();
            *object != known
        });
        if counted.await?.is_some() {
            return Ok(());
        }
        if kind != "Node" {
            let namespace = self.get(&NAMESPACES.key("", namespace)).await?;
            if namespace.is_none_or(|namespace| !namespace["metadata"]["deletionTimestamp"].is_null()) {
                return Ok(());
            }
        }
        self.create_series(&key, object(kind, involved, event, times, node, &name)).await
    }

    async fn create_series(&self, key: &Key, event: Value) -> Result<(), StorageError> {
        match self.create(key, event).await {
            // A conflict means that the same series was created concurrently.
            Ok(_) | Err(StorageError::Conflict) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

fn object(kind: &str, about: &Value, event: &Event, times: EventTimes, node: &str, name: &str) -> Value {
    let (component, api_version) = (component(kind, event), about["apiVersion"].as_str().unwrap_or("v1"));
    let about = &about["metadata"];
    let namespace = about["namespace"].as_str().unwrap_or(husk_api::DEFAULT_NAMESPACE);
    let mut object = json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {
            "name": name,
            "namespace": namespace,
            "uid": uuid::Uuid::new_v4().to_string(),
            "creationTimestamp": times.first.to_string(),
        },
        "involvedObject": {
            "kind": kind,
            "name": about["name"],
            "uid": about["uid"],
            "apiVersion": api_version,
        },
        "reason": event.reason,
        "message": event.message,
        "source": {"component": component, "host": node},
        "reportingComponent": component,
        "reportingInstance": node,
        "firstTimestamp": times.first.to_string(),
        "lastTimestamp": times.last.to_string(),
        "count": event.count,
        "type": event.kind.as_str(),
    });
    for field in ["namespace", "resourceVersion"] {
        if about[field].is_string() {
            object["involvedObject"][field] = about[field].clone();
        }
    }
    if !event.field_path.is_empty() {
        object["involvedObject"]["fieldPath"] = event.field_path.as_str().into();
    }
    object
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
