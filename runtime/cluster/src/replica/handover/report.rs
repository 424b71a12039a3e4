//! Lists the held and restored replicas in an annotation of the Node, because the cluster has no pods for them.

use std::sync::Arc;
use std::time::Duration;

use husk_api::internal::trial::{self, HELD_PODS, RESTORED};
use husk_apiserver::PODS;
use husk_apiserver::internal::Object;
use husk_util::internal::idle;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::backoff::{pause, sleep_until};
use crate::context::{Context, store_error};
use crate::{Backoff, Error, Patch, node};

/// Time after which a held pod is listed. An ordinary hand-over is shorter, and so causes no traffic.
const DELAY: Duration = Duration::from_secs(20);
/// Minimum interval between two patches. It grows while the list keeps changing.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(20);

/// Keeps the annotation up to date. Never returns.
pub(in crate::replica) async fn run(context: Arc<Context>) {
    let mut backoff = Backoff::new(MIN_INTERVAL, MAX_INTERVAL);
    let mut due = None;

    loop {
        let started = Instant::now();
        if let Err(error) = send_next(&context, &mut due).await {
            tracing::debug!(%error, "cannot report the held pods; retrying");
        }

        if started.elapsed() > MIN_INTERVAL {
            backoff.reset();
        }
        pause(backoff.next_delay()).await;
    }
}

/// Waits until the annotation is wrong, and corrects it. `due` is the time from which held pods are listed.
async fn send_next(context: &Context, due: &mut Option<Instant>) -> Result<(), Error> {
    let mut changes = context.watch_local(&PODS).map_err(store_error)?;
    let mut annotations = context.annotations.subscribe();

    loop {
        let mut pods = context.objects().read_all(&PODS.scope(None)).await.map_err(store_error)?;
        pods.retain(|pod| trial::is_held(pod.meta()) && !pod.is_terminating());
        *due = due.or(Some(Instant::now() + DELAY)).filter(|_| !pods.is_empty());

        let known = annotations.borrow_and_update().as_ref().map(|all| all[HELD_PODS].clone());
        let is_urgent =
            known.as_ref().is_some_and(Value::is_string) || pods.iter().any(|it| trial::is_restored(it.meta()));
        let wake = due.filter(|due| !is_urgent && Instant::now() < *due);
        let wanted =
            if pods.is_empty() { Value::Null } else { Value::from_iter(pods.iter().map(entry)).to_string().into() };

        if wake.is_none() && known.is_some_and(|known| known != wanted) {
            let patch = json!({"metadata": {"annotations": {HELD_PODS: wanted}}});
            let path = node::path(&context.config.node_name);
            return context.client.metadata_only().patch(&path, Patch::Merge, &patch).await.map(drop);
        }

        loop {
            tokio::select! {
                change = idle(changes.next_update()) => {
                    let change = change.map_err(store_error)?;
                    if change.before.iter().chain(&change.after).any(|pod| trial::is_held(pod.meta())) {
                        break;
                    }
                }
                Ok(()) = annotations.changed() => break,
                () = sleep_until(wake) => break,
            }
        }
    }
}

fn entry(pod: &Object) -> Value {
    let meta = pod.meta();
    let [kind, name] = trial::owner(meta).unwrap_or_default();
    let images = Value::from_iter(pod.pod_spec().containers().map(|container| container.image()));
    let state = if trial::is_restored(meta) { "Restored" } else { "Held" };

    json!({
        "namespace": pod.namespace(), "kind": kind, "name": name, "pod": pod.name(), "revision": trial::version(meta),
        "images": images, "state": state, "ready": trial::is_ready(pod.pod_status()),
        "message": meta.annotations().get(RESTORED).unwrap_or_default(),
    })
}
