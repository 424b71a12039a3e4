//! Records the [`Exemptions`] of a node at its first start without that record, which may follow an upgrade or a restore.

use husk_api::manifest::template_path;
use husk_api::trial::{KEPT_OBJECTS, RECORDS};
use husk_apiserver::RESOURCES;
use husk_core::Instant;
use husk_node::Exemptions;
use husk_store::{Batch, Object, Scope, Store};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use serde_json::{Value, json};

/// Name of the fact that holds the record. A backup carries it.
const FACT: &str = "node.exemptions";

/// The resources that hold the node's ConfigMaps, a cluster's, and those of last good versions.
const CONFIG_MAPS: [&str; 3] = ["configmaps", "configmaps.cluster.husk.dev", KEPT_OBJECTS];

/// Saves the record unless it exists. Blocks on disk I/O.
pub(crate) fn record(store: &Store, now: Instant) {
    // The files that are unreadable now may hold the record, or further pods.
    if store.fact(FACT).is_some() || store.is_incomplete() {
        return;
    }

    let Ok(encoded) = serde_json::to_vec(&compute(store)) else { return };
    if let Err(error) = store.commit(now, Batch::new().fact(FACT, encoded).essential()) {
        tracing::warn!(%error, "cannot record the containers of an earlier release; the next start tries again");
    }
}

/// Returns the saved record. Without one, everything in the store is exempt.
pub(crate) fn load(store: &Store) -> Exemptions {
    store.fact(FACT).and_then(|fact| serde_json::from_slice(&fact).ok()).unwrap_or_else(|| compute(store))
}

fn compute(store: &Store) -> Exemptions {
    let list = |resource: &str| store.list(Scope { resource, namespace: None }).objects;
    let parse = |object: &Object| serde_json::from_slice::<Value>(&object.body).unwrap_or_default();

    let mut exemptions = Exemptions::default();
    let mut has_maps = false;
    let mut add = |pod: &Value| {
        if let Ok(Pod { metadata, spec: Some(spec), .. }) = husk_api::from_json(pod) {
            has_maps |= exemptions.add_pod(&metadata, &spec);
        }
    };

    for resource in RESOURCES {
        let path = match resource.kind {
            "Pod" => Some(""),
            "ControllerRevision" => Some("data.spec.template"),
            kind => template_path(kind),
        };
        let Some(path) = path else { continue };
        list(&resource.qualified()).iter().for_each(|object| add(&pod_in(&parse(object), path)));
    }

    // A trial can return to a version that no other object has.
    for record in list(RECORDS).iter().map(|object| parse(object)) {
        let versions = record["good"].as_array().into_iter().flatten().chain([&record["failed"]]);
        versions.for_each(|version| add(&version["pod"]));
    }

    if has_maps {
        for object in CONFIG_MAPS.into_iter().flat_map(list).filter_map(|object| store.load(&object).ok()) {
            add_maps(&mut exemptions, &parse(&object));
        }
    }
    exemptions
}

/// Returns the pod or the template at a path of an object, with the identity of that object.
fn pod_in(object: &Value, path: &str) -> Value {
    let template = path.split_terminator('.').fold(object, |value, field| &value[field]);
    let mut pod = json!({"metadata": object["metadata"], "spec": template["spec"]});

    if let Some(metadata) = pod["metadata"].as_object_mut() {
        metadata.insert("labels".into(), template["metadata"]["labels"].clone());
    }

    // Only the name of a pod loses the node's name as a suffix. A workload's pods keep their owner's whole name.
    if let Some(spec) = pod["spec"].as_object_mut().filter(|_| !path.is_empty()) {
        spec.remove("nodeName");
    }
    pod
}

/// Exempts each value of a ConfigMap that could be a register map.
fn add_maps(exemptions: &mut Exemptions, object: &Value) {
    let data = json!({"data": object["data"], "binaryData": object["binaryData"]});
    let Ok(ConfigMap { data, binary_data, .. }) = husk_api::from_json(&data) else { return };
    let texts = data.into_iter().flatten().map(|(_, text)| text.into_bytes());

    for value in texts.chain(binary_data.into_iter().flatten().map(|(_, bytes)| bytes.0)) {
        // Every spelling of the field `address` contains this. The Base64 of a kept Secret has no colon.
        if value.contains(&b':') && value.windows(4).any(|word| word.eq_ignore_ascii_case(b"addr")) {
            let mut checksum = flate2::Crc::new();
            checksum.update(&value);
            exemptions.add_map(checksum.sum());
        }
    }
}
