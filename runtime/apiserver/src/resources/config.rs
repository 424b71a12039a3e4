//! Definitions of the `configmaps` and `secrets` resources for the generic request handlers.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use husk_api::view;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use serde_json::{Value, json};

use super::typed::{self, age};
use crate::resource::{Column, Endpoint, Resource, Strategy};

/// ConfigMaps.
pub static CONFIG_MAPS: Resource = Resource {
    short_names: &["cm"],
    strategy: typed::plain::<ConfigMap>(),
    columns: &[
        Column::text("Name", "Name of the object"),
        Column::number("Data", "Number of entries"),
        Column::text("Age", "Time since creation"),
    ],
    row: |object, now| {
        let map = view::ConfigMap::new(object);
        let count = map.data().len() + map.binary_data().len();
        vec![json!(view::meta(object).name()), json!(count), json!(age(object, now))]
    },
    ..typed::resource::<ConfigMap>("configmap")
};

/// Secrets.
pub static SECRETS: Resource = Resource {
    strategy: Strategy {
        default: default_secret,
        prepare_create: merge_string_data,
        prepare_update: |_, new, _: Endpoint| {
            merge_string_data(new);
            Vec::new()
        },
        ..typed::plain::<Secret>()
    },
    columns: &[
        Column::text("Name", "Name of the object"),
        Column::text("Type", "Type of the Secret"),
        Column::number("Data", "Number of entries"),
        Column::text("Age", "Time since creation"),
    ],
    row: secret_row,
    selectable: &["type"],
    ..typed::resource::<Secret>("secret")
};

fn secret_row(object: &Value, now: Timestamp) -> Vec<Value> {
    let count = view::Secret::new(object).data().len();
    let kind = view::Secret::new(object).type_();
    vec![json!(view::meta(object).name()), json!(kind), json!(count), json!(age(object, now))]
}

fn default_secret(secret: &mut Value) {
    if view::Secret::new(secret).type_().is_empty() {
        typed::put(secret, "type", "Opaque".into());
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
