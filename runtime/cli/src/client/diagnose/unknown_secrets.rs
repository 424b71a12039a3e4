//! Finds the pods whose output cannot be redacted, because the node's API does not list a Secret that they have used.

use std::collections::{BTreeMap, BTreeSet};

use husk_api::internal::trial::KEPT;
use husk_api::replica::is_replica;
use serde_json::Value;

use super::redactor::REDACTED;
use crate::client::containers::LISTS;
use crate::client::output::text;
use crate::client::resources::items;

/// The reasons of the events whose messages quote the output of a probe or a hook.
const QUOTING_EVENTS: &[&str] = &["FailedPostStartHook", "FailedPreStopHook", "ProbeWarning", "Unhealthy"];

/// The name of an unknown Secret for each such pod, by `namespace/name`.
pub(super) type UnknownSecrets = BTreeMap<String, String>;

/// Returns the pods in a list that have run with a Secret that is not in `secrets`, and removes their termination
/// messages. Such a Secret was deleted, cannot be decrypted, is a cluster's and hidden by a local one, or is an earlier
/// version that the node keeps for a held or restored pod.
pub(super) fn find(pods: &mut Value, secrets: &Value) -> UnknownSecrets {
    let mut found = UnknownSecrets::new();
    for pod in pods["items"].as_array_mut().into_iter().flatten().filter(|pod| has_run(pod)) {
        let (metadata, mut names) = (&pod["metadata"], Vec::new());
        collect_references(&pod["spec"], &mut names);
        let kept: Value = serde_json::from_slice(text(&metadata["annotations"][KEPT]).as_bytes()).unwrap_or_default();
        let is_listed = |name: &str| {
            let pinned = kept["objects"][&format!("secrets/{name}")].as_str();
            items(&secrets["items"]).iter().any(|secret| {
                let own = &secret["metadata"];
                own["name"] == name
                    && own["namespace"] == metadata["namespace"]
                    && is_replica(secret) == is_replica(pod)
                    && pinned.is_none_or(|id| id == format!("{}.{}", text(&own["uid"]), text(&own["resourceVersion"])))
            })
        };
        if let Some(name) = names.into_iter().find(|name| !is_listed(name)) {
            found.insert(qualified_name(pod), name.to_owned());
            remove_termination_messages(&mut pod["status"]);
        }
    }
    found
}

/// Removes the output of probes and hooks from the events of the pods in `unknown`, and from those of deleted pods,
/// whose Secrets may have been deleted with them.
pub(super) fn remove_quotes(events: &mut Value, pods: &Value, unknown: &UnknownSecrets) {
    let known = items(&pods["items"]).iter().filter(|pod| !unknown.contains_key(&qualified_name(pod)));
    let known: BTreeSet<&str> = known.map(|pod| text(&pod["metadata"]["uid"])).collect();
    for event in events["items"].as_array_mut().into_iter().flatten() {
        if QUOTING_EVENTS.contains(&text(&event["reason"])) && !known.contains(text(&event["involvedObject"]["uid"])) {
            event["message"] = REDACTED.into();
        }
    }
}

/// Returns the `namespace/name` of a pod.
pub(super) fn qualified_name(pod: &Value) -> String {
    format!("{}/{}", text(&pod["metadata"]["namespace"]), text(&pod["metadata"]["name"]))
}

fn has_run(pod: &Value) -> bool {
    let mut statuses = LISTS.iter().flat_map(|(_, list)| items(&pod["status"][list]));
    statuses.any(|status| status["state"]["waiting"].is_null() || status["lastState"]["terminated"].is_object())
}

/// Adds the names of the Secrets that a part of a pod's spec gives to containers.
fn collect_references<'a>(value: &'a Value, names: &mut Vec<&'a str>) {
    for (key, field) in value.as_object().into_iter().flatten() {
        if matches!(key.as_str(), "secret" | "secretRef" | "secretKeyRef") {
            names.extend(field["name"].as_str().or(field["secretName"].as_str()));
        }
        collect_references(field, names);
    }
    items(value).iter().for_each(|item| collect_references(item, names));
}

fn remove_termination_messages(value: &mut Value) {
    if let Some(message) = value.pointer_mut("/terminated/message") {
        *message = REDACTED.into();
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_termination_messages),
        Value::Object(fields) => fields.values_mut().for_each(remove_termination_messages),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_pods_that_ran_with_an_unlisted_secret_are_found() {
        let pod = |name: &str, secret: &str, state: &str, annotations: Value| {
            json!({
                "metadata": {"namespace": "plant", "name": name, "annotations": annotations},
                "spec": {"volumes": [{"secret": {"secretName": secret}}]},
                "status": {"containerStatuses": [{"state": {state: {"message": "text"}}}]},
            })
        };
        let mut pods = json!({"items": [
            pod("known", "db", "terminated", json!({})),
            pod("deleted", "gone", "terminated", json!({})),
            pod("waiting", "gone", "waiting", json!({})),
            pod("hidden", "db", "running", json!({"husk.dev/replica": "true"})),
            pod("reverted", "db", "running", json!({KEPT: r#"{"objects": {"secrets/db": "u.6"}}"#})),
            pod("unchanged", "db", "running", json!({KEPT: r#"{"objects": {"secrets/db": "u.7"}}"#})),
        ]});
        let metadata = json!({"namespace": "plant", "name": "db", "uid": "u", "resourceVersion": "7"});
        let found = find(&mut pods, &json!({"items": [{"metadata": metadata}]}));
        assert_eq!(json!(found), json!({"plant/deleted": "gone", "plant/hidden": "db", "plant/reverted": "db"}));
        let message = |n: usize| &pods["items"][n]["status"]["containerStatuses"][0]["state"]["terminated"]["message"];
        assert_eq!([message(0), message(1)], ["text", REDACTED]);
    }

    #[test]
    fn probe_output_is_kept_only_for_known_secrets() {
        let pod = |name: &str| json!({"metadata": {"namespace": "plant", "name": name, "uid": name}});
        let event = |uid: &str, reason: &str| json!({"involvedObject": {"uid": uid}, "reason": reason, "message": "x"});
        let failures = ["known", "unknown", "deleted"].map(|uid| event(uid, "Unhealthy"));
        let mut events = json!({"items": [failures[0], failures[1], failures[2], event("deleted", "Started")]});
        let unknown = [("plant/unknown".to_owned(), "db".to_owned())].into();
        remove_quotes(&mut events, &json!({"items": [pod("known"), pod("unknown")]}), &unknown);
        let messages: Vec<&str> = items(&events["items"]).iter().map(|event| text(&event["message"])).collect();
        assert_eq!(messages, ["x", REDACTED, REDACTED, "x"]);
    }
}
