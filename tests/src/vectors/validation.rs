//! Family `validation`: all validation errors of a new pod.

use husk_api::{FieldError, Gates, default_pod, drop_disabled_fields, pod_from_json, validate_pod_with};
use serde_json::{Value, json};

pub(super) fn answer(input: &Value) -> Value {
    let Ok(mut pod) = pod_from_json(&input["pod"]) else { return json!({"decodeError": true}) };
    let mut gates = Gates::UPSTREAM;
    for gate in input["gates"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        assert!(gates.enable(gate), "unknown feature gate {gate}");
    }
    default_pod(&mut pod);
    drop_disabled_fields(&mut pod, &gates);
    json!({"errors": errors(&validate_pod_with(&pod, &gates))})
}

/// Returns the errors sorted by field, type and detail, as in the cases.
pub(super) fn errors(errors: &[FieldError]) -> Value {
    let mut errors: Vec<_> = errors.iter().map(|e| (e.field.as_str(), e.kind.as_str(), e.detail.as_str())).collect();
    errors.sort_unstable();
    errors.into_iter().map(|(field, kind, detail)| json!({"type": kind, "field": field, "detail": detail})).collect()
}
