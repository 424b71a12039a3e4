//! Rewrites a DaemonSet and its configuration for a safe rollout. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use husk_api::json::{merge_patch, name};
use husk_api::manifest::content_digest;
use husk_api::trial::{DEADLINE, TRIAL};
use husk_api::{trial, view};
use serde_json::{Value, json};

use crate::fleet::daemon_set::template::pod_template;
use crate::references::visit_references;

/// The label of the versions of ConfigMaps and Secrets that a rollout has created.
pub(super) const VERSION_LABEL: &str = "husk.dev/rollout";
const DEFAULT_CLASS: &str = "husk";
const DEFAULT_TRIAL: &str = "60s";
/// Number of hexadecimal digits that are appended to the name of a version.
const HASH_LENGTH: usize = 10;

/// Returns the name of the RuntimeClass for a DaemonSet's pods.
pub(super) fn class_name(set: &Value) -> &str {
    pod_template(set).spec().runtime_class_name_opt().unwrap_or(DEFAULT_CLASS)
}

/// Sets the strategy, the trial and the placement of a valid DaemonSet. `live` is null if it is new.
pub(super) fn protect(set: &mut Value, live: &Value, class: &Value) {
    let own = pod_template(set);
    let annotations = missing_trial(own.meta(), pod_template(live).meta());

    // The DaemonSet controller does not read the RuntimeClass.
    let scheduling = view::RuntimeClass::new(class).scheduling();
    let spec = own.spec();
    let labels = scheduling.node_selector().iter().filter(|(key, _)| !spec.node_selector().contains_key(key));
    let added = scheduling.tolerations().filter(|added| spec.tolerations().all(|own| own != *added));
    let tolerations = Vec::from_iter(spec.tolerations().chain(added).map(view::Toleration::to_value));

    let spec = json!({
        "runtimeClassName": name(class), "nodeSelector": BTreeMap::from_iter(labels), "tolerations": tolerations,
    });
    let patch = json!({"spec": {
        "updateStrategy": {"type": "OnDelete", "rollingUpdate": null},
        "template": {"metadata": {"annotations": annotations}, "spec": spec},
    }});
    merge_patch(set, &patch);
}

/// Returns the annotations that give a template the trial of the `earlier` one, or the default, unless it has its own.
fn missing_trial<'a>(own: view::ObjectMeta<'_>, earlier: view::ObjectMeta<'a>) -> BTreeMap<&'static str, &'a str> {
    let inherited = |key| trial::policy(earlier).and(earlier.annotations().get(key));
    let mut added = BTreeMap::new();

    if !own.annotations().contains_key(TRIAL) {
        added.insert(TRIAL, inherited(TRIAL).unwrap_or(DEFAULT_TRIAL));
        if !own.annotations().contains_key(DEADLINE) {
            added.extend(inherited(DEADLINE).map(|deadline| (DEADLINE, deadline)));
        }
    }
    added
}

/// Returns an immutable copy of a ConfigMap or a Secret, whose name depends on its content and on its DaemonSet.
pub(super) fn version(object: &Value, set: &str) -> Value {
    let content = ["type", "data", "binaryData", "stringData"].map(|field| &object[field]);
    let digest = content_digest(&json!([set, content]).to_string());

    // The output of `kubectl get` already has the name of a version.
    let is_version = view::meta(object).labels().contains_key(VERSION_LABEL);
    let original = if is_version { without_hash(name(object)) } else { name(object) };

    let name = format!("{original}-{}", &digest[..HASH_LENGTH]);
    let mut version = object.clone();
    merge_patch(
        &mut version,
        &json!({"metadata": {"name": name, "labels": {VERSION_LABEL: "true"}}, "immutable": true}),
    );
    version
}

/// Returns the name among `candidates` of an earlier version of the object `name`.
pub(super) fn predecessor<'a>(name: &str, candidates: &'a BTreeSet<String>) -> Option<&'a String> {
    let own = candidates.iter().find(|it| *it == name || without_hash(it) == name);
    // kustomize has appended a hash of its own.
    own.or_else(|| candidates.iter().find(|it| without_hash(without_hash(it)) == without_hash(name)))
}

fn without_hash(name: &str) -> &str {
    let is_digit = |digit: char| digit.is_ascii_hexdigit() || "ghkmt".contains(digit);
    let parts = name.rsplit_once('-').filter(|(_, hash)| hash.len() == HASH_LENGTH && hash.chars().all(is_digit));
    parts.map_or(name, |(start, _)| start)
}

/// Makes the pods of a DaemonSet use `version` in place of the object named `original`.
pub(super) fn rename(set: &mut Value, original: &str, version: &Value) {
    let kind = view::Object::new(version).kind();
    visit_references(&mut set["spec"]["template"]["spec"], "", kind, &mut |reference| {
        if *reference == original {
            *reference = name(version).into();
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trial_ends_only_on_request() {
        let set = |annotations: Value| json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});

        for (own, live, expected) in [
            (json!(null), json!(null), json!({TRIAL: "60s"})),
            (json!({}), json!({TRIAL: "5m", DEADLINE: "9m"}), json!({TRIAL: "5m", DEADLINE: "9m"})),
            (json!({}), json!({TRIAL: "false"}), json!({TRIAL: "60s"})),
            (json!({TRIAL: "false"}), json!({TRIAL: "5m"}), json!({TRIAL: "false"})),
        ] {
            let mut protected = set(own);
            protect(&mut protected, &set(live), &Value::Null);
            assert_eq!(pod_template(&protected).meta().annotations().json().to_value(), expected);
        }
    }

    #[test]
    fn class_adds_to_the_placement() {
        let class = json!({
            "metadata": {"name": "husk"},
            "scheduling": {"nodeSelector": {"a": "class", "b": "class"}, "tolerations": [{"key": "a"}, {"key": "b"}]},
        });
        let spec = json!({"later": 1, "nodeSelector": {"a": "own"}, "tolerations": [{"key": "b"}]});
        let mut set = json!({"spec": {"template": {"spec": spec}}});
        protect(&mut set, &Value::Null, &class);

        let expected = json!({
            "later": 1, "runtimeClassName": "husk", "nodeSelector": {"a": "own", "b": "class"},
            "tolerations": [{"key": "b"}, {"key": "a"}],
        });
        assert_eq!(pod_template(&set).spec().to_value(), expected);
    }

    #[test]
    fn predecessor_is_found_behind_hashes() {
        for (name, earlier, is_found) in [
            ("map", "map", true),
            ("map", "map-5c30dd90a9", true),
            ("map-tf28tfk457", "map-89g4tffbfk-5c30dd90a9", true),
            ("map", "map-production", false),
        ] {
            assert_eq!(predecessor(name, &[earlier.to_owned()].into()).is_some(), is_found, "{earlier}");
        }
    }

    #[test]
    fn every_reference_of_the_kind_is_renamed() {
        let set = |name: &str| {
            let variable = json!({"name": "a", "valueFrom": {"secretKeyRef": {"name": name, "key": "a"}}});
            let spec = json!({
                "imagePullSecrets": [{"name": name}, {"name": "other"}],
                "initContainers": [{"name": "a", "env": [variable], "envFrom": [{"secretRef": {"name": name}}]}],
                "volumes": [
                    {"name": "a", "secret": {"secretName": name}},
                    {"projected": {"sources": [{"secret": {"name": name}}, {"configMap": {"name": "a"}}]}},
                ],
            });
            json!({"spec": {"template": {"spec": spec}}})
        };
        let secret = version(&json!({"kind": "Secret", "metadata": {"name": "a"}}), "meter");
        assert_ne!(name(&secret), "a");
        assert_eq!(version(&secret, "meter"), secret);

        let mut renamed = set("a");
        rename(&mut renamed, "a", &secret);
        assert_eq!(renamed, set(name(&secret)));
    }
}
