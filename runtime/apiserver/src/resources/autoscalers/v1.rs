//! Serves the stored HorizontalPodAutoscalers as `autoscaling/v1`, which has only a target for the CPU.
//!
//! Other metrics and the behaviour are not shown, and a write keeps them. Upstream moves them into annotations.

use std::sync::Arc;

use husk_api::FieldError;
use k8s_openapi::api::autoscaling::v1::HorizontalPodAutoscaler;
use serde_json::{Value, json};

use super::{AUTOSCALERS, NO_EFFECT, V2, cpu_metric, set_if_missing};
use crate::resource::{Endpoint, NodeInfo, Resource, Strategy};
use crate::resources::ingresses::with_warning;
use crate::resources::network::items;
use crate::resources::typed::{self, put};
use crate::resources::versions::Conversion;
use crate::storage::Shared;
use crate::types::{Stage, Type, canonicalize};

pub(crate) static AUTOSCALERS_AS_V1: Conversion = Conversion {
    served: &AUTOSCALERS_V1,
    stored: &AUTOSCALERS,
    to_served: to_v1,
    to_stored: |autoscaler, stored| {
        let mut autoscaler = to_v2(autoscaler, stored);
        canonicalize(Type::from_resource(&AUTOSCALERS), &mut autoscaler, Stage::Stored);
        autoscaler
    },
};

const TARGET: &str = "targetCPUUtilizationPercentage";
const CURRENT: &str = "currentCPUUtilizationPercentage";

/// HorizontalPodAutoscalers in the version `v1`.
pub(crate) static AUTOSCALERS_V1: Resource = Resource {
    version: "v1",
    strategy: Strategy {
        read: |json| typed::read::<HorizontalPodAutoscaler>(json).map(|object| with_warning(object, NO_EFFECT)),
        default: |autoscaler| set_if_missing(&mut autoscaler["spec"], "minReplicas", 1.into()),
        prepare_create: |autoscaler| autoscaler["status"] = json!({"currentReplicas": 0, "desiredReplicas": 0}),
        validate: |new, node| (V2.strategy.validate)(&to_v2(new.clone(), &Value::Null), node),
        validate_update,
        ..V2.strategy
    },
    lists: &[],
    row: |autoscaler, now| (V2.row)(&to_v2(autoscaler.clone(), &Value::Null), now),
    ..V2
};

fn validate_update(old: &Value, new: &Value, endpoint: Endpoint, node: &NodeInfo) -> Vec<FieldError> {
    let [old, new] = [old, new].map(|autoscaler| to_v2(autoscaler.clone(), &Value::Null));
    (V2.strategy.validate_update)(&old, &new, endpoint, node)
}

/// Returns the CPU utilization in a metric. `part` is `target` in a spec, and `current` in a status.
fn utilization(metric: &Value, part: &str) -> Option<i64> {
    let resource = &metric["resource"];
    resource[part]["averageUtilization"].as_i64().filter(|_| resource["name"] == "cpu")
}

/// Returns `metrics` with the CPU utilization replaced by `cpu`, or null if none remain.
fn with_cpu(metrics: &Value, part: &str, cpu: Option<Value>) -> Value {
    let mut metrics = items(metrics).to_vec();
    let index = metrics.iter().position(|metric| utilization(metric, part).is_some());
    metrics.splice(index.map_or(metrics.len()..metrics.len(), |index| index..index + 1), cpu);
    if metrics.is_empty() { Value::Null } else { metrics.into() }
}

fn take(object: &mut Value, field: &str) -> Value {
    object.as_object_mut().and_then(|object| object.remove(field)).unwrap_or_default()
}

/// Converts an autoscaler to `v2`. The fields that `v1` lacks come from `stored`, which may be null.
pub(crate) fn to_v2(mut autoscaler: Value, stored: &Value) -> Value {
    autoscaler["apiVersion"] = AUTOSCALERS.api_version().into();

    if let Some(spec) = autoscaler.get_mut("spec") {
        let cpu = take(spec, TARGET).as_i64().map(cpu_metric);
        put(spec, "metrics", with_cpu(&stored["spec"]["metrics"], "target", cpu));
        put(spec, "behavior", stored["spec"]["behavior"].clone());
        super::default(&mut autoscaler);
    }

    if let Some(status) = autoscaler.get_mut("status") {
        let cpu = take(status, CURRENT).as_i64().map(
            |percent| json!({"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": percent}}}),
        );
        put(status, "currentMetrics", with_cpu(&stored["status"]["currentMetrics"], "current", cpu));
        put(status, "conditions", stored["status"]["conditions"].clone());
        if status["currentReplicas"] == 0 {
            take(status, "currentReplicas");
        }
    }
    autoscaler
}

pub(crate) fn to_v1(stored: Shared) -> Shared {
    let mut autoscaler = Arc::unwrap_or_clone(stored);
    autoscaler["apiVersion"] = AUTOSCALERS_V1.api_version().into();

    let spec = &mut autoscaler["spec"];
    let target = items(&take(spec, "metrics")).iter().find_map(|metric| utilization(metric, "target"));
    put(spec, TARGET, target.into());
    take(spec, "behavior");

    let status = &mut autoscaler["status"];
    let current = items(&take(status, "currentMetrics")).iter().find_map(|metric| utilization(metric, "current"));
    put(status, CURRENT, current.into());
    take(status, "conditions");
    set_if_missing(status, "currentReplicas", 0.into());
    Arc::new(autoscaler)
}
