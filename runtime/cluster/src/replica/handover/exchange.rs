//! Replaces a held replica with its prepared successor.
//!
//! One write records the exchange. The steps after it use only the node's store, so a slow link adds no downtime, and
//! they resume after a power cut without the cluster.

use std::sync::Arc;
use std::time::Duration;

use husk_apiserver::{Key, PODS, Scope, Shared, StorageError};
use husk_util::internal::idle;
use serde_json::{Value, json};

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
    let name = name_of(&replica);
    let mut record = copies::empty_copy(&name);
    record["held"] = json!({"name": name_of(held).1, "uid": uid_of(held)});
    record["replica"] = replica;

    match context.objects().insert(&key(&name), record).await {
        Ok(_) | Err(StorageError::Conflict) => context.exchanges.notify_one(),
        Err(error) => return Err(store_error(error)),
    }
    Ok(())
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
        match complete_all(&context).await {
            Ok(()) => idle(context.exchanges.notified()).await,
            Err(error) => {
                tracing::debug!(%error, "cannot hand a pod over; retrying");
                pause(RETRY_DELAY).await;
            }
        }
    }
}

async fn complete_all(context: &Context) -> Result<(), StorageError> {
    let mut changes = context.watch_local(&PODS)?;
    loop {
        let mut is_complete = true;
        for record in records(context).await? {
            is_complete &= advance(context, &record).await?;
        }
        if is_complete {
            return Ok(());
        }

        tokio::select! {
            change = idle(changes.next_key()) => drop(change?),
            () = context.exchanges.notified() => {}
        }
    }
}

/// Stops the held replica, and creates its successor once it has ended. Returns whether the exchange is complete.
async fn advance(context: &Context, record: &Value) -> Result<bool, StorageError> {
    let objects = context.objects();
    let name = name_of(record);
    let old_key = PODS.key(&name.0, text(&record["held"]["name"]));
    let old_uid = text(&record["held"]["uid"]);

    let mut stop = |pod: &mut Value| {
        let seconds = own_grace_period(pod);
        uid_of(pod) == old_uid && !is_terminating(pod) && mark_deleted(pod, seconds)
    };
    match objects.modify(&old_key, &mut stop).await?.filter(|old| old.uid() == old_uid) {
        Some(old) if !has_ended(&old.to_value()) => return Ok(false),
        Some(_) if old_key.name == name.1 => objects.remove(&old_key, old_uid).await?,
        _ => {}
    }

    match objects.insert(&PODS.key(&name.0, &name.1), record["replica"].clone()).await {
        Ok(_) | Err(StorageError::Conflict) => objects.remove(&key(&name), uid_of(record)).await.map(|()| true),
        Err(error) => Err(error),
    }
}

async fn records(context: &Context) -> Result<Vec<Shared>, StorageError> {
    Ok(context.objects().list(&Scope { resource: EXCHANGES.into(), namespace: None }).await?.items)
}

fn key((namespace, name): &Name) -> Key {
    Key::new(EXCHANGES, namespace, name)
}
