//! Definition of the `horizontalpodautoscalers` resource. Its objects are stored, and no controller reads them.

mod table;
pub(crate) mod v1;

use husk_core::quantity::Quantity;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use serde_json::{Value, json};

use super::ingresses::with_warning;
use super::network::items;
use super::typed;
use crate::resource::{DecodedObject, Resource, Strategy, Subresource};

const NO_EFFECT: &str =
    "is stored but has no effect, because Husk does not autoscale; set `spec.replicas` of the workload";
/// The target of an autoscaler without metrics, in percent of the requested CPU.
const DEFAULT_UTILIZATION: i64 = 80;

const V2: Resource = Resource {
    short_names: &["hpa"],
    categories: &["all"],
    subresources: &[Subresource::STATUS],
    strategy: Strategy {
        read,
        default,
        prepare_create: |autoscaler| autoscaler["status"] = json!({"desiredReplicas": 0}),
        prepare_update: typed::keep_status,
        ..typed::plain::<HorizontalPodAutoscaler>()
    },
    columns: table::COLUMNS,
    row: table::row,
    ..typed::resource::<HorizontalPodAutoscaler>("horizontalpodautoscaler")
};

/// HorizontalPodAutoscalers, in the version in which they are stored.
pub(crate) static AUTOSCALERS: Resource = V2;

fn read(json: &Value) -> Result<DecodedObject, String> {
    let mut decoded = typed::read::<HorizontalPodAutoscaler>(json)?;
    for part in ["spec", "status"] {
        decoded.object.get_mut(part).map_or(Ok(()), |value| normalize_quantities(value, part))?;
    }
    Ok(with_warning(decoded, NO_EFFECT))
}

/// Gives the quantities below `value`, which is at `path`, their canonical form.
fn normalize_quantities(value: &mut Value, path: &str) -> Result<(), String> {
    match value {
        Value::Array(items) => {
            let mut items = items.iter_mut().enumerate();
            items.try_for_each(|(index, item)| normalize_quantities(item, &format!("{path}[{index}]")))
        }
        Value::Object(fields) => {
            // The keys of a selector's labels are arbitrary.
            let mut fields = fields.iter_mut().filter(|(name, _)| *name != "selector");
            fields.try_for_each(|(name, field)| normalize_quantities(field, &format!("{path}.{name}")))
        }
        Value::String(text) if [".value", ".averageValue", ".tolerance"].iter().any(|end| path.ends_with(end)) => {
            *text = Quantity::parse(text).map_err(|error| format!("{path}: {error}"))?.to_string();
            Ok(())
        }
        _ => Ok(()),
    }
}

fn cpu_metric(utilization: i64) -> Value {
    let target = json!({"type": "Utilization", "averageUtilization": utilization});
    json!({"type": "Resource", "resource": {"name": "cpu", "target": target}})
}

fn default(autoscaler: &mut Value) {
    let spec = &mut autoscaler["spec"];
    set_if_missing(spec, "minReplicas", 1.into());
    if items(&spec["metrics"]).is_empty() {
        spec["metrics"] = json!([cpu_metric(DEFAULT_UTILIZATION)]);
    }

    let Some(behavior) = spec.get_mut("behavior") else { return };
    let policy = |kind: &str, value: u8| json!({"type": kind, "value": value, "periodSeconds": 15});
    let up = &mut behavior["scaleUp"];
    set_if_missing(up, "stabilizationWindowSeconds", 0.into());
    set_if_missing(up, "selectPolicy", "Max".into());
    set_if_missing(up, "policies", json!([policy("Pods", 4), policy("Percent", 100)]));

    let down = &mut behavior["scaleDown"];
    set_if_missing(down, "selectPolicy", "Max".into());
    set_if_missing(down, "policies", json!([policy("Percent", 100)]));
}

fn set_if_missing(object: &mut Value, field: &str, value: Value) {
    if object[field].is_null() {
        object[field] = value;
    }
}
