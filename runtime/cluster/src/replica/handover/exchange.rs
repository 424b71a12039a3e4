//! Replaces a held replica with its prepared successor, or a failed replica with the last good version.
//!
//! One write records the exchange. The steps after it use only the node's store, so a slow link adds no downtime, and
//! they resume after a power cut without the cluster.

use std::sync::Arc;
use std::time::Duration;

use husk_api::replica::HELD;
use husk_api::{trial, view};
use husk_apiserver::{Key, Object, Objects, PODS, Scope, Shared, StorageError};
use husk_util::idle;
use serde_json::{Value, json};

use super::rules::{DEFAULT_PATIENCE, is_live_replica, is_other_of_same_workload, patience};
use crate::Error;
use crate::backoff::pause;
use crate::context::{Context, store_error};
use crate::json::{Name, is_terminating, name_of, text, uid_of};
use crate::replica::copies;
use crate::replica::plan::{has_ended, own_grace_period};
use crate::replica::steps::mark_deleted;

/// The resource of the records, which have the names of the successors. The API does not serve it.
const EXCHANGES: &str = "exchanges.cluster.husk.dev";
/// Delay after a failure of the store.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Records that `replica` replaces `held`.
pub(in crate::replica) async fn begin(context: &Context, held: &Value, replica: Value) -> Result<(), Error> {
    record(context.objects(), held, replica).await.map_err(store_error)
}

/// Replaces a replica with another version of its workload, also offline. The new one is held from the start, because the
/// cluster may have no pod for it.
///
/// # Errors
/// Fails if the store rejects the record of the exchange, or while another replica is exchanged for the same pod.
pub async fn restore_replica(objects: &Objects, old: &Value, mut new: Value) -> Result<(), StorageError> {
    let pending = objects.read(&key(&name_of(&new))).await?;
    if pending.is_some_and(|pending| pending.field("held").get("uid").as_str() != Some(uid_of(old))) {
        return Err(StorageError::Conflict);
    }

    let seconds = patience(&new).unwrap_or(DEFAULT_PATIENCE).as_secs();
    new["metadata"]["annotations"][HELD] = seconds.to_string().into();

    let is_restored = trial::is_restored(view::meta(&new));
    for volume in new["spec"].get_mut("volumes").and_then(Value::as_array_mut).into_iter().flatten() {
        // Its claim was deleted with the original pod.
        if is_restored && volume["ephemeral"].is_object() {
            *volume = json!({"name": volume["name"], "emptyDir": {}});
        }
    }
    (PODS.strategy.prepare_create)(&mut new);
    record(objects, old, new).await
}

async fn record(objects: &Objects, held: &Value, replica: Value) -> Result<(), StorageError> {
    let name = name_of(&replica);
    let mut record = copies::empty_copy(&name);
    record["held"] = json!({"name": name_of(held).1, "uid": uid_of(held)});
    record["replica"] = replica;

    match objects.insert(&key(&name), record).await {
        Ok(_) | Err(StorageError::Conflict) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns whether a recorded exchange is about to create the replica with this name.
pub(super) async fn is_due(context: &Context, name: &Name) -> Result<bool, Error> {
    Ok(context.objects().read(&key(name)).await.map_err(store_error)?.is_some())
}

/// Returns the replicas that the recorded exchanges are about to create.
pub(in crate::replica) async fn successors(context: &Context) -> Result<Vec<Value>, StorageError> {
    Ok(records(context).await?.iter().map(|record| record["replica"].clone()).collect())
}

/// Removes all records, because the node has left its cluster.
pub(in crate::replica) async fn cancel_all(context: &Context) -> Result<(), StorageError> {
    for record in records(context).await? {
        context.objects().remove(&key(&name_of(&record)), uid_of(&record)).await?;
    }
    Ok(())
}

/// Carries out the recorded exchanges. Never returns.
pub(in crate::replica) async fn run(context: Arc<Context>) {
    loop {
        if let Err(error) = complete_all(&context).await {
            tracing::debug!(%error, "cannot hand a pod over; retrying");
            pause(RETRY_DELAY).await;
        }
    }
}

/// Advances all exchanges, and waits for a change that may advance them further.
async fn complete_all(context: &Context) -> Result<(), StorageError> {
    let mut pods = context.watch_local(&PODS)?;
    let mut exchanges = context.objects().watch_from_now(scope())?;

    let mut is_complete = true;
    for record in records(context).await? {
        is_complete &= advance(context, &record).await?;
    }

    tokio::select! {
        change = idle(exchanges.next_key()) => change.map(drop),
        change = pods.next_key(), if !is_complete => change.map(drop),
    }
}

/// Stops the old replica, and creates the new one once it has ended. Returns whether the exchange is complete.
async fn advance(context: &Context, record: &Value) -> Result<bool, StorageError> {
    let objects = context.objects();
    let name = name_of(record);
    let new = &record["replica"];
    let new_key = PODS.key(&name.0, &name.1);
    let is_restoration = trial::is_restored(view::meta(new));

    let mut is_clear = true;
    let mut is_needed = true;
    let mut replicas = objects.read_all(&PODS.scope(None)).await?;
    replicas.retain(|pod| pod.is_replica() && pod.namespace() == name.0);
    // A pod that returns from a comparison may still be stored from its previous run.
    replicas.retain(|pod| pod.uid() != uid_of(new) || pod.is_terminating());
    for pod in Vec::from_iter(replicas.iter().map(Object::to_value)) {
        let is_related = is_other_of_same_workload(new, &pod);
        let has_name = name_of(&pod) == name;
        // The held replica may have failed its trial, and been replaced, while its successor was being recorded.
        let is_old = uid_of(&pod) == text(&record["held"]["uid"])
            || uid_of(&pod) == uid_of(new)
            || (is_related && !is_restoration && trial::is_restored(view::meta(&pod)))
            || (is_related && (has_name || is_restoration) && is_terminating(&pod));

        if !is_old {
            is_needed &= !(is_restoration && is_related && is_live_replica(&pod));
        } else if !has_ended(&pod) {
            stop(objects, &pod).await?;
            is_clear = false;
        } else if has_name {
            objects.remove(&new_key, uid_of(&pod)).await?;
        }
    }
    if !is_clear {
        return Ok(false);
    }

    if is_needed {
        match objects.insert(&new_key, new.clone()).await {
            Ok(_) | Err(StorageError::Conflict) => {}
            Err(error) => return Err(error),
        }
    }
    objects.remove(&key(&name), uid_of(record)).await.map(|()| true)
}

/// Begins the termination of a replica, with its own grace period.
pub(super) async fn stop(objects: &Objects, replica: &Value) -> Result<(), StorageError> {
    let (namespace, name) = name_of(replica);
    let seconds = own_grace_period(replica);

    let mut mark =
        |pod: &mut Value| uid_of(pod) == uid_of(replica) && !is_terminating(pod) && mark_deleted(pod, seconds);
    objects.modify(&PODS.key(&namespace, &name), &mut mark).await.map(drop)
}

fn scope() -> Scope {
    Scope { resource: EXCHANGES.into(), namespace: None }
}

async fn records(context: &Context) -> Result<Vec<Shared>, StorageError> {
    Ok(context.objects().list(&scope()).await?.items)
}

fn key((namespace, name): &Name) -> Key {
    Key::new(EXCHANGES, namespace, name)
}
