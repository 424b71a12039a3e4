//! Records which instances of containers have run with a value that a Secret no longer has.
//!
//! `husk diagnose` knows only the current values, so it cannot redact the output of those instances.

use husk_api::view;
use husk_apiserver::static_pod_uid;
use husk_store::{Batch, ObjectKey, Scope, Store};
use serde_json::{Value, json};

/// Prefix of the facts, which `NAMESPACE/POD/SECRET` follows.
const PREFIX: &str = "pod.changed-secret.";

/// Returns whether a value of the Secret `old` is absent from `new`.
pub(super) fn loses_value(old: &Value, new: &Value) -> bool {
    old["data"].as_object().into_iter().flatten().any(|(key, value)| new["data"][key] != *value)
}

/// Adds a fact to `batch` for each pod that may have used a Secret, and drops the facts of the pods that are gone.
pub(super) fn record(store: &Store, mut batch: Batch, namespace: &str, secret: &str) -> Batch {
    for (name, _) in store.facts(PREFIX) {
        let mut parts = name[PREFIX.len()..].split('/');
        let key = ObjectKey::new("pods", parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        if store.object(&key).is_none() {
            batch = batch.drop_fact(&name);
        }
    }

    // A search of the text spares parsing every pod. The reader of the facts checks that the name is a reference.
    let quoted = format!("\"{secret}\"");
    for pod in store.list(Scope { resource: "pods", namespace: Some(namespace) }).objects {
        let Some(status) = pod.status.as_ref().filter(|_| String::from_utf8_lossy(&pod.body).contains(&quoted)) else {
            continue;
        };

        let status = String::from_utf8_lossy(status);
        let instances =
            Vec::from_iter(status.split("\"containerID\":\"").skip(1).filter_map(|it| it.split('"').next()));
        if !instances.is_empty() {
            // A static pod keeps running when its mirror pod is replaced.
            let object: Value = serde_json::from_slice(&pod.body).unwrap_or_default();
            let uid = static_pod_uid(view::meta(&object)).unwrap_or(&pod.uid);

            let name = format!("{namespace}/{}", pod.key.name());
            let fact = json!({"uid": uid, "secret": secret, "instances": instances});
            batch = batch.fact(&format!("{PREFIX}{name}/{secret}"), fact.to_string().into());
        }
    }
    batch
}

/// Returns the facts as a JSON array.
pub(crate) fn to_json(store: &Store) -> String {
    let facts = store.facts(PREFIX);
    Value::Array(facts.iter().filter_map(|(_, fact)| serde_json::from_slice(fact).ok()).collect()).to_string()
}
