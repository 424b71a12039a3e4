//! The state of a submitted object from which its owners are computed.

use std::sync::Arc;

use husk_api::{default_claim_json, default_endpoint_slice, default_service_json};
use serde_json::Value;

use super::autoscalers::v1;
use super::{config, network, workloads};
use crate::resource::Resource;
use crate::types::{Stage, Type, canonicalize};

/// Returns an object as upstream's decoder does: with the defaults, which the writer owns, but without the values that
/// the server allocates or keeps. Some strategies here set both in one step.
pub(crate) fn as_decoded(resource: &Resource, object: &Value) -> Value {
    let mut decoded = object.clone();
    match resource.kind {
        "PersistentVolumeClaim" => decoded = default_claim_json(object).unwrap_or(decoded),
        "Service" => decoded = default_service_json(object).unwrap_or(decoded),
        "EndpointSlice" => network::modify(&mut decoded, default_endpoint_slice),
        "DaemonSet" => workloads::default_template_generation(&mut decoded),
        "Job" => workloads::inherit_labels(&mut decoded),
        "HorizontalPodAutoscaler" if resource.version == "v1" => {
            decoded = Arc::unwrap_or_clone(v1::to_v1(v1::to_v2(decoded, &Value::Null).into()));
        }
        "Secret" => {
            config::merge_string_data(&mut decoded);
            (resource.strategy.default)(&mut decoded);
        }
        _ => (resource.strategy.default)(&mut decoded),
    }
    // Decoding has turned the absent `limits` of a LimitRange into an empty list.
    let stage = if resource.kind == "LimitRange" { Stage::Stored } else { Stage::Decoded };
    canonicalize(Type::from_resource(resource), &mut decoded, stage);
    decoded
}
