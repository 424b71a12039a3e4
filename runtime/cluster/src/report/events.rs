//! Forwards the events of the Node, of the cluster's pods and of static pods, through a bounded queue.

use std::sync::Arc;
use std::time::Duration;

use husk_api::view;
use husk_apiserver::{Object, PODS, Scope, StorageError};
use husk_util::idle;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::metered::EventFilter;
use crate::backoff::pause;
use crate::context::Context;
use crate::json::{Name, collection_path, name_of, now, object_path, pick, text, uid_of};
use crate::{Backoff, Error, Patch, mirror};

/// Pause after each event, which corresponds to the kubelet's `eventRecordQPS` of 50.
const PAUSE: Duration = Duration::from_millis(20);
/// Delay before the node's events are listed again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Reasons that often occur within one second, in their usual order.
const SEQUENCE: [&str; 6] = ["Starting", "Pulling", "Compiling", "Pulled", "Created", "Started"];

/// Returns a warning event about a pod that has no replica.
pub(crate) fn warning(pod: &Value, node_name: &str, reason: &str, message: &str) -> Value {
    let ((namespace, name), now) = (name_of(pod), now());
    let event_name = format!("{}.{:x}", uid_of(pod), jiff::Timestamp::now().as_nanosecond());
    json!({
        "metadata": {"namespace": namespace, "name": event_name},
        "involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": namespace, "name": name, "uid": uid_of(pod)},
        "type": "Warning", "reason": reason, "message": message, "count": 1,
        "source": {"component": "kubelet", "host": node_name},
        "reportingComponent": "kubelet", "reportingInstance": node_name,
        "firstTimestamp": now, "lastTimestamp": now,
    })
}

/// Queues the node's events that concern the cluster. Never returns.
pub(crate) async fn collect(context: Arc<Context>) {
    loop {
        if let Err(error) = follow(&context).await {
            tracing::debug!(%error, "listing the node's events again");
        }
        pause(RETRY_DELAY).await;
    }
}

async fn follow(context: &Context) -> Result<(), StorageError> {
    let scope = Scope { resource: "events".into(), namespace: None };
    let snapshot = context.objects().snapshot(&scope).await?;
    let mut changes = context.objects().watch(scope, snapshot.revision)?;

    let mut events = snapshot.into_vec()?;
    events.sort_by(|a, b| a.field("lastTimestamp").as_str().cmp(&b.field("lastTimestamp").as_str()));
    for event in events {
        offer(context, &event).await?;
    }

    loop {
        if let Some(event) = idle(changes.next_update()).await?.after {
            offer(context, &event).await?;
        }
    }
}

async fn offer(context: &Context, event: &Object) -> Result<(), StorageError> {
    let about: view::ObjectReference<'_> = event.field("involvedObject").view();
    let source: view::EventSource<'_> = event.field("source").view();
    let is_forwarded = match about.kind() {
        // The node's scheduler and controllers have counterparts in the cluster.
        _ if source.component() != "kubelet" => false,
        "Node" => true,
        "Pod" => {
            let pod = context.objects().read(&PODS.key(about.namespace(), about.name())).await?;
            pod.is_some_and(|pod| pod.is_replica() || mirror::is_static(pod.meta()))
        }
        _ => false,
    };
    if is_forwarded {
        context.events.push(event.to_value().into());
    }
    Ok(())
}

/// Sends the queued events. Never returns.
pub(crate) async fn send(context: Arc<Context>) {
    let (mut queue, mut backoff) = (context.events.0.subscribe(), Backoff::default());
    let mut filter = EventFilter::default();
    context.client.ready().await;
    loop {
        let next = idle(queue.wait_for(|queue| !queue.is_empty())).await.ok().and_then(|queue| queue.front().cloned());
        let Some(event) = next else { return };
        let is_admitted = filter.admits(&event, Instant::now());
        if is_admitted || !context.config.is_metered() {
            match post(&context, &event).await {
                Err(error) if error.is_transient() => {
                    pause(backoff.delay_after(&error)).await;
                    continue;
                }
                Err(error) => tracing::debug!(%error, reason = text(&event["reason"]), "the cluster rejected an event"),
                Ok(()) => backoff.reset(),
            }
            if is_admitted {
                filter.sent(&event, Instant::now());
            }
        }

        // A newer state of the series stays queued.
        context.events.0.send_modify(|queue| queue.retain(|queued| !Arc::ptr_eq(queued, &event)));
        pause(PAUSE).await;
    }
}

/// Returns the name of an event in the cluster. It is the same after a restart of the agent, so that the series continues.
///
/// kubectl lists the events of one second by name, so the rank of the reason precedes the hash that ends the local name.
pub(super) fn cluster_name(event: &Value) -> Name {
    let (namespace, mut name) = name_of(event);
    let rank = SEQUENCE.iter().position(|reason| event["reason"] == *reason).unwrap_or(SEQUENCE.len());
    name.insert_str(name.rfind('.').map_or(0, |dot| dot + 1), &rank.to_string());
    (namespace, name)
}

/// Creates or updates the series of an event.
async fn post(context: &Context, event: &Value) -> Result<(), Error> {
    let (client, name) = (context.client.metadata_only(), cluster_name(event));
    let (path, update) = (object_path("events", &name), pick(event, &["count", "message", "lastTimestamp"]));
    if event["count"] != 1 {
        match client.patch(&path, Patch::Merge, &update).await {
            Err(error) if error.is_not_found() => {}
            patched => return patched.map(drop),
        }
    }
    let mut object = event.clone();
    object["metadata"] = json!({"namespace": name.0, "name": name.1});
    match client.create(&collection_path("events", &name.0), &object).await {
        Err(error) if error.is_conflict() => client.patch(&path, Patch::Merge, &update).await.map(drop),
        created => created.map(drop),
    }
}
