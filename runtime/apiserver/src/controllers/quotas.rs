//! The quota controller: keeps `status.hard` and `status.used` of every ResourceQuota up to date.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use futures_util::FutureExt as _;
use husk_util::internal::{idle, progress};

use crate::objects::Objects;
use crate::quota::usage::usage;
use crate::quota::{Quota, count, limited_resources};
use crate::resource::Resource;
use crate::resources::RESOURCE_QUOTAS;
use crate::storage::changes::{Change, Watch};
use crate::storage::{Shared, StorageError};

/// Maximum number of changes that are collected before the statuses are written.
const CHANGES_PER_TURN: usize = 256;

/// Keeps the statuses up to date until the future is dropped. It watches only the kinds that some quota limits.
pub(crate) async fn run_controller(objects: &Objects) -> Result<(), StorageError> {
    loop {
        match follow(objects).await {
            Ok(()) | Err(StorageError::Expired { .. }) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Counts all quotas and follows the objects that they limit. Returns when a quota is added, changed or removed.
async fn follow(objects: &Objects) -> Result<(), StorageError> {
    let watch =
        |resource: &'static Resource| objects.watch_from_now(resource.scope(None)).map(|watch| (resource, watch));
    let mut watches = vec![watch(&RESOURCE_QUOTAS)?];
    let quotas = Quota::list(objects, None).await?;
    for resource in limited_resources(&quotas) {
        watches.push(watch(resource)?);
    }
    let namespaces: BTreeSet<String> = quotas.into_iter().map(|quota| quota.namespace().to_owned()).collect();

    let mut outdated = namespaces.clone();
    loop {
        for namespace in std::mem::take(&mut outdated) {
            refresh(objects, &namespace).await?;
            progress();
        }

        let mut next = Some(idle(next_change(&mut watches)).await);
        let mut remaining = CHANGES_PER_TURN;
        while let Some((resource, change)) = next {
            let change = change?;
            let is_quota = resource.kind == RESOURCE_QUOTAS.kind;
            if is_quota && change.before.as_ref().map(|it| &it["spec"]) != change.after.as_ref().map(|it| &it["spec"]) {
                return Ok(());
            }

            // A client may have overwritten a quota's status.
            let namespace = &change.key.namespace;
            let is_current = namespaces.contains(namespace) && !outdated.contains(namespace);
            if is_current && (is_quota || affects_usage(resource, &change)) {
                outdated.insert(namespace.clone());
            }

            remaining -= 1;
            next = if remaining == 0 { None } else { next_change(&mut watches).now_or_never() };
        }
    }
}

async fn next_change(
    watches: &mut [(&'static Resource, Watch)],
) -> (&'static Resource, Result<Arc<Change>, StorageError>) {
    let mut changes: Vec<_> = watches.iter_mut().map(|(resource, watch)| (*resource, watch.next())).collect();
    poll_fn(move |context| {
        for (resource, change) in &mut changes {
            if let Poll::Ready(change) = change.as_mut().poll(context) {
                return Poll::Ready((*resource, change));
            }
        }
        Poll::Pending
    })
    .await
}

fn affects_usage(resource: &Resource, change: &Change) -> bool {
    let (Some(before), Some(after)) = (&change.before, &change.after) else { return true };
    // The spec decides on the scopes. The usage of a deleted pod also depends on the time at which it is computed.
    let is_deleted = |object: &Shared| !object["metadata"]["deletionTimestamp"].is_null();
    before["spec"] != after["spec"] || is_deleted(after) || usage(resource, before) != usage(resource, after)
}

/// Counts the objects of a namespace, and writes the statuses of its quotas.
async fn refresh(objects: &Objects, namespace: &str) -> Result<(), StorageError> {
    // Without the lock, an older count could overwrite the status that admission has just written.
    let _lock = objects.quota_accounting.lock().await;
    let mut quotas = Quota::list(objects, Some(namespace)).await?;
    for resource in limited_resources(&quotas) {
        count(objects, resource, &mut quotas).await?;
    }

    for quota in &quotas {
        quota.publish(objects).await?;
    }
    Ok(())
}
