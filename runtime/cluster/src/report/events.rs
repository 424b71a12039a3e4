//! Forwards the events of the Node, of the cluster's pods and of static pods, through a bounded queue.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use husk_api::replica::is_replica;
use husk_apiserver::{PODS, Scope, Shared, StorageError};
use husk_util::internal::idle;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::backoff::pause;
use crate::replica::Context;
use crate::replica::json::{Name, collection_path, name_of, now, object_path, pick, text, uid_of};
use crate::{Backoff, Error, Patch, mirror};

/// Maximum number of event series that wait to be sent.
pub(super) const MAX_QUEUED: usize = 256;
/// Pause after each event, which corresponds to the kubelet's `eventRecordQPS` of 50.
const PAUSE: Duration = Duration::from_millis(20);
/// Delay before the node's events are listed again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Reasons that often occur within one second, in their usual order.
const SEQUENCE: [&str; 6] = ["Starting", "Pulling", "Compiling", "Pulled", "Created", "Started"];

/// The events that have not been sent, oldest first.
#[derive(Default)]
pub(crate) struct EventQueue(pub(super) watch::Sender<VecDeque<Shared>>);

impl EventQueue {
    /// Queues an event, or replaces an earlier state of its series. A full queue drops its oldest normal event or, if it
    /// has none, its oldest warning.
    pub(crate) fn push(&self, event: Shared) {
        self.0.send_modify(|queue| {
            let is_same = |other: &Shared| other["metadata"]["name"] == event["metadata"]["name"];
            match queue.iter().position(is_same) {
                Some(index) => queue[index] = event,
                None => queue.push_back(event),
            }
            if queue.len() > MAX_QUEUED {
                queue.remove(queue.iter().position(|event| event["type"] != "Warning").unwrap_or(0));
            }
        });
    }
}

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
    let mut page = context.objects().list(&scope).await?;
    let mut changes = context.objects().watch(scope, page.revision)?;
    page.items.sort_by(|a, b| text(&a["lastTimestamp"]).cmp(text(&b["lastTimestamp"])));
    for event in page.items {
        offer(context, event).await?;
    }
    loop {
        let change = idle(changes.next()).await?;
        if let Some(event) = &change.after {
            offer(context, event.clone()).await?;
        }
    }
}

async fn offer(context: &Context, event: Shared) -> Result<(), StorageError> {
    let about = &event["involvedObject"];
    let is_forwarded = match text(&about["kind"]) {
        // The node's scheduler and controllers have counterparts in the cluster.
        _ if event["source"]["component"] != "kubelet" => false,
        "Node" => true,
        "Pod" => {
            let pod = context.objects().get(&PODS.key(text(&about["namespace"]), text(&about["name"]))).await?;
            pod.is_some_and(|pod| is_replica(&pod) || mirror::is_static(&pod))
        }
        _ => false,
    };
    if is_forwarded {
        context.events.push(event);
    }
    Ok(())
}

/// Sends the queued events. Never returns.
pub(crate) async fn send(context: Arc<Context>) {
    let (mut queue, mut backoff) = (context.events.0.subscribe(), Backoff::default());
    context.client.ready().await;
    loop {
        let next = idle(queue.wait_for(|queue| !queue.is_empty())).await.ok().and_then(|queue| queue.front().cloned());
        let Some(event) = next else { return };
        match post(&context, &event).await {
            Err(error) if error.is_transient() => {
                pause(backoff.delay_after(&error)).await;
                continue;
            }
            Err(error) => tracing::debug!(%error, reason = text(&event["reason"]), "the cluster rejected an event"),
            Ok(()) => backoff.reset(),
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
