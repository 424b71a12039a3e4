//! Definitions of the `configmaps` and `secrets` resources for the generic request handlers.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use serde_json::{Value, json};

use super::typed::{self, CREATED, age, entries, text};
use crate::resource::{ALL_VERBS, Column, Endpoint, Resource, Strategy};

/// ConfigMaps.
pub static CONFIG_MAPS: Resource = Resource {
    group: "",
    version: "v1",
    kind: "ConfigMap",
    plural: "configmaps",
    singular: "configmap",
    short_names: &["cm"],
    namespaced: true,
    categories: &[],
    verbs: ALL_VERBS,
    subresources: &[],
    strategy: typed::plain::<ConfigMap>(),
    lists: &[],
    columns: &[
        Column::text("Name", "Name of the object"),
        Column::number("Data", "Number of entries"),
        Column::text("Age", "Time since creation"),
    ],
    row: |object, now| {
        let count = entries(object, "/data") + entries(object, "/binaryData");
        vec![json!(text(object, "/metadata/name", "")), json!(count), json!(age(object, CREATED, now))]
    },
    selectable: &[],
};

/// Secrets.
pub static SECRETS: Resource = Resource {
    group: "",
    version: "v1",
    kind: "Secret",
    plural: "secrets",
    singular: "secret",
    short_names: &[],
    namespaced: true,
    categories: &[],
    verbs: ALL_VERBS,
    subresources: &[],
    strategy: Strategy {
        default: default_secret,
        prepare_create: merge_string_data,
        prepare_update: |_, new, _: Endpoint| {
            merge_string_data(new);
            Vec::new()
        },
        ..typed::plain::<Secret>()
    },
    lists: &[],
    columns: &[
        Column::text("Name", "Name of the object"),
        Column::text("Type", "Type of the Secret"),
        Column::number("Data", "Number of entries"),
        Column::text("Age", "Time since creation"),
    ],
    row: secret_row,
    selectable: &["type"],
};

fn secret_row(object: &Value, now: Timestamp) -> Vec<Value> {
    let count = entries(object, "/data");
    let kind = text(object, "/type", "");
    vec![json!(text(object, "/metadata/name", "")), json!(kind), json!(count), json!(age(object, CREATED, now))]
}

fn default_secret(secret: &mut Value) {
    if let Some(defaulted) = husk_api::default_json(secret) {
        *secret = defaulted;
    }
}

/// Merges the write-only `stringData` into `data`.
pub(super) fn merge_string_data(secret: &mut Value) {
    let Value::Object(strings) = secret["stringData"].take() else {
        return typed::put(secret, "stringData", Value::Null);
    };
    typed::put(secret, "stringData", Value::Null);
    for (key, value) in strings {
        secret["data"][key] = STANDARD.encode(value.as_str().unwrap_or_default()).into();
    }
}
