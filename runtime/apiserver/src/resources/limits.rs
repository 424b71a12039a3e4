//! Definitions of the resources `limitranges` and `resourcequotas`.

use husk_api::view;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{LimitRange, ResourceQuota};
use serde_json::{Value, json};

use super::quantities::normalize_maps;
use super::typed::{self, age};
use crate::resource::{Column, DecodedObject, Resource, Strategy, Subresource};

/// LimitRanges.
pub(crate) static LIMIT_RANGES: Resource = Resource {
    short_names: &["limits"],
    strategy: Strategy { read: read_range, default: default_range, ..typed::plain::<LimitRange>() },
    columns: &[
        Column::text("Name", "Name of the limit range"),
        Column { name: "Created At", kind: "date", wide: false, description: "Time of creation" },
    ],
    row: |range, _| {
        vec![view::meta(range).name().into(), view::meta(range).creation_timestamp().unwrap_or_default().into()]
    },
    ..typed::resource::<LimitRange>("limitrange")
};

/// ResourceQuotas.
pub(crate) static RESOURCE_QUOTAS: Resource = Resource {
    short_names: &["quota"],
    subresources: &[Subresource::STATUS],
    strategy: Strategy {
        read: read_quota,
        prepare_create: |quota| quota["status"] = json!({}),
        prepare_update: typed::keep_status,
        ..typed::plain::<ResourceQuota>()
    },
    columns: &[
        Column::text("Name", "Name of the quota"),
        Column::text("Request", "Use and limit of each resource, other than the limits of containers"),
        Column::text("Limit", "Use and limit of the sums of the containers' limits"),
        Column::text("Age", "Time since creation"),
    ],
    row: quota_row,
    ..typed::resource::<ResourceQuota>("resourcequota")
};

fn range_items(range: &mut Value) -> impl Iterator<Item = &mut Value> {
    range.pointer_mut("/spec/limits").and_then(Value::as_array_mut).into_iter().flatten()
}

fn read_range(json: &Value) -> Result<DecodedObject, String> {
    let mut decoded = typed::read::<LimitRange>(json)?;
    for (index, item) in range_items(&mut decoded.object).enumerate() {
        let fields = ["default", "defaultRequest", "max", "maxLimitRequestRatio", "min"];
        normalize_maps(item, &format!("spec.limits[{index}]"), &fields)?;
    }
    Ok(decoded)
}

/// Derives the default limits of containers from the maxima, and the default requests from those or from the minima.
fn default_range(range: &mut Value) {
    for item in range_items(range).filter(|item| item["type"] == "Container") {
        for (source, target) in [("max", "default"), ("default", "defaultRequest"), ("min", "defaultRequest")] {
            for (name, amount) in item[source].as_object().cloned().unwrap_or_default() {
                if item[target].get(&name).is_none() {
                    item[target][name] = amount;
                }
            }
        }
    }
}

fn read_quota(json: &Value) -> Result<DecodedObject, String> {
    let mut decoded = typed::read::<ResourceQuota>(json)?;
    for part in ["spec", "status"] {
        if decoded.object[part].is_null() {
            decoded.object[part] = json!({});
        }
        normalize_maps(&mut decoded.object[part], part, &["hard", "used"])?;
    }
    Ok(decoded)
}

fn quota_row(quota: &Value, now: Timestamp) -> Vec<Value> {
    let status = view::ResourceQuota::new(quota).status();
    let mut requests = Vec::new();
    let mut limits = Vec::new();
    for (name, hard) in status.hard().iter() {
        let used = status.used().get(name).and_then(view::Json::as_str).unwrap_or("0");
        let column = if name.starts_with("limits.") { &mut limits } else { &mut requests };
        column.push(format!("{name}: {used}/{}", hard.as_str().unwrap_or_default()));
    }

    let name = view::meta(quota).name().to_owned();
    [name, requests.join(", "), limits.join(", "), age(quota, now)].map(Value::from).into()
}
