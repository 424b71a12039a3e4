//! Finds the pods whose output cannot be redacted, because the node's API does not list a value of a Secret that they have
//! used.

use std::collections::{BTreeMap, BTreeSet};

use husk_api::replica::is_replica;
use husk_api::trial::KEPT;
use serde::Deserialize;
use serde_json::Value;

use super::redactor::REDACTED;
use crate::client::containers::LISTS;
use crate::client::output::text;
use crate::client::resources::items;

/// The reasons of the events whose messages quote the output of a probe or a hook.
const QUOTING_EVENTS: &[&str] = &["FailedPostStartHook", "FailedPreStopHook", "ProbeWarning", "Unhealthy"];

/// Name of the system file in which the agent lists its [`Change`]s.
pub(super) const CHANGES: &str = "changed-secrets.json";

/// The unknown Secret of each such pod, by `namespace/name`.
pub(super) type UnknownSecrets = BTreeMap<String, Unknown>;

/// A Secret with a value that is not known.
pub(super) struct Unknown {
    pub(super) secret: String,
    /// The `containerID`s of the instances that have had the value, or `None` if any may have.
    instances: Option<Vec<String>>,
}

/// The state of a pod at the time when a Secret lost a value.
#[derive(Deserialize)]
pub(super) struct Change {
    /// The pod's UID, or that of the static pod which it mirrors.
    uid: String,
    secret: String,
    instances: Vec<String>,
}

impl Unknown {
    /// Returns whether the instance with this `containerID` may have had the value.
    pub(super) fn affects(&self, id: &str) -> bool {
        self.instances.as_ref().is_none_or(|instances| instances.iter().any(|known| known == id))
    }
}

/// Returns the pods in a list that have run with a Secret that is not in `secrets`, and removes their termination
/// messages. Such a Secret was deleted, cannot be decrypted, is a cluster's and hidden by a local one, or is an earlier
/// version that the node keeps for a held or restored pod. `changes` is `None` if the agent does not record them.
pub(super) fn find(pods: &mut Value, secrets: &Value, changes: Option<&[Change]>) -> UnknownSecrets {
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
                    && (changes.is_some() || last_write(own) <= text(&metadata["creationTimestamp"]))
            })
        };

        let unlisted = names.iter().find(|name| !is_listed(name));
        let unlisted = unlisted.map(|name| Unknown { secret: (*name).to_owned(), instances: None });
        if let Some(unknown) = unlisted.or_else(|| changed(pod, &names, changes.unwrap_or_default())) {
            found.insert(qualified_name(pod), unknown);
            remove_termination_messages(&mut pod["status"]);
        }
    }
    found
}

/// Combines the changes of the Secrets with these names that a pod has seen.
fn changed(pod: &Value, names: &[&str], changes: &[Change]) -> Option<Unknown> {
    let uids = [&pod["metadata"]["uid"], &pod["metadata"]["annotations"]["husk.dev/config.uid"]].map(text);
    let is_seen = |change: &&Change| uids.contains(&change.uid.as_str()) && names.contains(&change.secret.as_str());

    let seen = Vec::from_iter(changes.iter().filter(is_seen));
    let instances = seen.iter().flat_map(|change| &change.instances).cloned().collect();
    Some(Unknown { secret: seen.first()?.secret.clone(), instances: Some(instances) })
}

/// Returns the latest time in an object's metadata. Such times are ordered like their texts.
fn last_write(metadata: &Value) -> &str {
    let writes = items(&metadata["managedFields"]).iter().map(|entry| text(&entry["time"]));
    writes.fold(text(&metadata["creationTimestamp"]), Ord::max)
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
        let found = find(&mut pods, &json!({"items": [{"metadata": metadata}]}), Some(&[]));
        let found = BTreeMap::from_iter(found.into_iter().map(|(pod, unknown)| (pod, unknown.secret)));
        assert_eq!(json!(found), json!({"plant/deleted": "gone", "plant/hidden": "db", "plant/reverted": "db"}));
        let message = |n: usize| &pods["items"][n]["status"]["containerStatuses"][0]["state"]["terminated"]["message"];
        assert_eq!([message(0), message(1)], ["text", REDACTED]);
    }

    #[test]
    fn times_decide_if_the_agent_records_no_changes() {
        let pod = |name: &str, created: &str| {
            json!({
                "metadata": {"namespace": "plant", "name": name, "creationTimestamp": created},
                "spec": {"volumes": [{"secret": {"secretName": "db"}}]},
                "status": {"containerStatuses": [{"state": {"running": {}}}]},
            })
        };
        let mut pods = json!({"items": [pod("old", "2026-01-01T00:00:00Z"), pod("new", "2026-03-01T00:00:00Z")]});
        let metadata = json!({"namespace": "plant", "name": "db", "managedFields": [{"time": "2026-02-01T00:00:00Z"}]});

        let found = find(&mut pods, &json!({"items": [{"metadata": metadata}]}), None);
        assert_eq!(Vec::from_iter(found.keys()), ["plant/old"]);
    }

    #[test]
    fn probe_output_is_kept_only_for_known_secrets() {
        let pod = |name: &str| json!({"metadata": {"namespace": "plant", "name": name, "uid": name}});
        let event = |uid: &str, reason: &str| json!({"involvedObject": {"uid": uid}, "reason": reason, "message": "x"});
        let failures = ["known", "unknown", "deleted"].map(|uid| event(uid, "Unhealthy"));
        let mut events = json!({"items": [failures[0], failures[1], failures[2], event("deleted", "Started")]});
        let unknown = [("plant/unknown".to_owned(), Unknown { secret: "db".into(), instances: None })].into();
        remove_quotes(&mut events, &json!({"items": [pod("known"), pod("unknown")]}), &unknown);
        let messages: Vec<&str> = items(&events["items"]).iter().map(|event| text(&event["message"])).collect();
        assert_eq!(messages, ["x", REDACTED, REDACTED, "x"]);
    }
}
