//! Keeps the large ConfigMaps and Secrets of pods in memory, so that containers can restart after the disk has failed.

use std::sync::Arc;
use std::time::Duration;

use husk_api::trial::{KEPT, KEPT_OBJECTS, visit_configuration};
use husk_apiserver::{Object, PODS};
use husk_store::{ObjectKey, Scope, Store};
use husk_util::{idle, next_tick, run_blocking};
use serde_json::Value;
use tokio::sync::watch;

use crate::state::decoded;

/// Interval of scans while the objects change.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);
/// Delay before a failed read is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// Follows the changes of the store, for the lifetime of the agent.
pub(crate) async fn run(store: Arc<Store>, mut version: watch::Receiver<u64>) {
    loop {
        version.mark_unchanged();
        let store = store.clone();
        if store.has_stubs()
            && let Ok(Err(error)) = run_blocking(move || store.keep_in_memory(&referenced_keys(&store))).await
        {
            tracing::warn!(%error, "failed to read an object that a pod refers to");
            idle(tokio::time::sleep(RETRY_DELAY)).await;
            continue;
        }

        idle(next_tick(SCAN_INTERVAL)).await;
        let _ = idle(version.changed()).await;
    }
}

fn referenced_keys(store: &Store) -> Vec<ObjectKey> {
    let mut keys = Vec::new();
    for pod in store.list(Scope { resource: PODS.plural, namespace: None }).objects {
        add_keys(&decoded::view(&pod), &mut keys);
    }
    keys
}

/// Adds the keys under which the objects for a pod's next start may be stored.
fn add_keys(pod: &Object, keys: &mut Vec<ObjectKey>) {
    if matches!(pod.phase(), "Succeeded" | "Failed") {
        return;
    }

    let kept = pod.meta().annotations().get(KEPT);
    let kept: Value = kept.and_then(|json| serde_json::from_slice(json.as_bytes()).ok()).unwrap_or_default();
    visit_configuration(pod.pod_spec(), &mut |resource, name, _| {
        if let Some(id) = kept["objects"][&format!("{resource}/{name}")].as_str() {
            return keys.push(ObjectKey::new(KEPT_OBJECTS, pod.namespace(), id));
        }

        keys.push(ObjectKey::new(resource, pod.namespace(), name));
        if pod.is_replica() {
            keys.push(ObjectKey::new(&format!("{resource}.cluster.husk.dev"), pod.namespace(), name));
        }
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unfinished_pods_need_their_own_versions() {
        let mut keys = Vec::new();
        for phase in ["Running", "Succeeded"] {
            let pod = json!({
                "metadata": {"namespace": "a", "annotations": {KEPT: r#"{"objects": {"secrets/login": "u.7"}}"#}},
                "spec": {"volumes": [{"configMap": {"name": "map"}}, {"secret": {"secretName": "login"}}]},
                "status": {"phase": phase},
            });
            add_keys(&Object::from_value(&pod), &mut keys);
        }
        assert_eq!(keys, [ObjectKey::new("configmaps", "a", "map"), ObjectKey::new(KEPT_OBJECTS, "a", "u.7")]);
    }
}
