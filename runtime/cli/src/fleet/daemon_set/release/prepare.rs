//! Rewrites a DaemonSet and its configuration for a safe rollout. It does no I/O.

use std::collections::BTreeSet;

use husk_api::internal::json::{items, name, text};
use husk_api::internal::trial::{self, DEADLINE, TRIAL};
use husk_api::internal::view;
use husk_api::manifest::content_digest;
use serde_json::{Value, json};

/// The label of the versions of ConfigMaps and Secrets that a rollout has created.
pub(super) const VERSION_LABEL: &str = "husk.dev/rollout";
const DEFAULT_CLASS: &str = "husk";
const DEFAULT_TRIAL: &str = "60s";
/// Number of hexadecimal digits that are appended to the name of a version.
const HASH_LENGTH: usize = 10;

/// Returns the name of the RuntimeClass for a DaemonSet's pods.
pub(super) fn class_name(set: &Value) -> &str {
    set["spec"]["template"]["spec"]["runtimeClassName"].as_str().unwrap_or(DEFAULT_CLASS)
}

/// Sets the strategy, the trial and the placement of a valid DaemonSet. `live` is null if it is new.
pub(super) fn protect(set: &mut Value, live: &Value, class: &Value) {
    set["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
    let template = &mut set["spec"]["template"];

    let annotations = &mut template["metadata"]["annotations"];
    if annotations.get(TRIAL).is_none() {
        let earlier = view::meta(&live["spec"]["template"]);
        let inherited = |key| trial::policy(earlier).and(earlier.annotations().get(key));

        annotations[TRIAL] = inherited(TRIAL).unwrap_or(DEFAULT_TRIAL).into();
        if let (None, Some(deadline)) = (annotations.get(DEADLINE), inherited(DEADLINE)) {
            annotations[DEADLINE] = deadline.into();
        }
    }

    // The DaemonSet controller does not read the RuntimeClass.
    let spec = &mut template["spec"];
    spec["runtimeClassName"] = name(class).into();
    for (key, value) in class["scheduling"]["nodeSelector"].as_object().into_iter().flatten() {
        if spec["nodeSelector"].get(key).is_none() {
            spec["nodeSelector"][key] = value.clone();
        }
    }

    let own = items(&spec["tolerations"]);
    let added = items(&class["scheduling"]["tolerations"]).iter().filter(|toleration| !own.contains(toleration));
    spec["tolerations"] = own.iter().chain(added).cloned().collect();
}

/// Returns an immutable copy of a ConfigMap or a Secret, whose name depends on its content and on its DaemonSet.
pub(super) fn version(object: &Value, set: &str) -> Value {
    let content = ["type", "data", "binaryData", "stringData"].map(|field| &object[field]);
    let digest = content_digest(&json!([set, content]).to_string());

    // The output of `kubectl get` already has the name of a version.
    let is_version = object["metadata"]["labels"][VERSION_LABEL].is_string();
    let original = if is_version { without_hash(name(object)) } else { name(object) };

    let mut version = object.clone();
    version["metadata"]["name"] = format!("{original}-{}", &digest[..HASH_LENGTH]).into();
    version["metadata"]["labels"][VERSION_LABEL] = "true".into();
    version["immutable"] = true.into();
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

/// Returns the names of the objects of one kind that a pod template uses.
pub(super) fn references(template: &Value, kind: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    visit_references(&mut template["spec"].clone(), "", kind, &mut |name| {
        names.insert(text(name).to_owned());
    });
    names
}

/// Makes a pod template use `version` in place of the object named `original`.
pub(super) fn rename(template: &mut Value, original: &str, version: &Value) {
    visit_references(&mut template["spec"], "", text(&version["kind"]), &mut |reference| {
        if *reference == original {
            *reference = name(version).into();
        }
    });
}

/// Visits each name of an object of `kind` in a part of a pod spec, which is the value of the field `parent`.
fn visit_references(part: &mut Value, parent: &str, kind: &str, visit: &mut dyn FnMut(&mut Value)) {
    let is_reference = matches!(
        (kind, parent),
        ("ConfigMap", "configMap" | "configMapRef" | "configMapKeyRef")
            | ("Secret", "secret" | "secretRef" | "secretKeyRef" | "imagePullSecrets")
    );

    match part {
        Value::Array(list) => list.iter_mut().for_each(|item| visit_references(item, parent, kind, visit)),
        Value::Object(fields) => {
            for (field, value) in fields {
                match field.as_str() {
                    "name" | "secretName" if is_reference => visit(value),
                    _ => visit_references(value, field, kind, visit),
                }
            }
        }
        _ => {}
    }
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
            assert_eq!(protected["spec"]["template"]["metadata"]["annotations"], expected);
        }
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
        let template = |name: &str| {
            let variable = json!({"name": "a", "valueFrom": {"secretKeyRef": {"name": name, "key": "a"}}});
            json!({"spec": {
                "imagePullSecrets": [{"name": name}, {"name": "other"}],
                "initContainers": [{"name": "a", "env": [variable], "envFrom": [{"secretRef": {"name": name}}]}],
                "volumes": [
                    {"name": "a", "secret": {"secretName": name}},
                    {"projected": {"sources": [{"secret": {"name": name}}, {"configMap": {"name": "a"}}]}},
                ],
            }})
        };
        let secret = version(&json!({"kind": "Secret", "metadata": {"name": "a"}}), "meter");
        assert_ne!(name(&secret), "a");
        assert_eq!(version(&secret, "meter"), secret);

        let mut renamed = template("a");
        rename(&mut renamed, "a", &secret);
        assert_eq!(renamed, template(name(&secret)));
    }
}
