//! The steps of create and update that all workload kinds share.

use husk_api::{ErrorKind, FieldError, WorkloadDefaults, WorkloadRules, from_json, from_json_and_unknown, view};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::template;
use crate::metadata::is_removable;
use crate::resource::{DecodedObject, Endpoint, NodeInfo, Removal, Strategy};
use crate::resources::typed::{self, malformed, put};

/// Returns the strategy of a workload kind.
///
/// As upstream, the defaults are applied during decoding, so that `prepare_update` compares two defaulted objects.
pub(super) const fn workload<T: DeserializeOwned + Serialize + WorkloadDefaults + WorkloadRules>() -> Strategy {
    Strategy {
        read: |json| read(json, with_defaults::<T>),
        default: typed::noop_mutation,
        prepare_create,
        prepare_update: typed::keep_status,
        drop_disabled: template::drop_disabled,
        settle: typed::noop_settle,
        validate: |new, node| match from_json::<T>(new) {
            Ok(new) => new.validate_with(None, &node.gates),
            Err(error) => vec![malformed(&error)],
        },
        validate_update: validate_update::<T>,
        removal: Removal::AtOnce,
    }
}

/// A decoded object with its defaults, and the paths of its unknown fields.
type Defaulted = Result<(Value, Vec<String>), String>;

fn with_defaults<T: DeserializeOwned + Serialize + WorkloadDefaults>(json: &Value) -> Defaulted {
    let (mut object, unknown) = from_json_and_unknown::<T>(json).map_err(|error| error.to_string())?;
    object.apply_defaults();
    Ok((serde_json::to_value(object).map_err(|error| error.to_string())?, unknown))
}

fn read(json: &Value, with_defaults: fn(&Value) -> Defaulted) -> Result<DecodedObject, String> {
    let mut decoded = template::read(json)?;
    quote_claim_sizes(&mut decoded.object);
    let (object, unknown) = with_defaults(&decoded.object)?;
    decoded.unknown.extend(unknown);
    Ok(DecodedObject { object, ..decoded })
}

/// Converts the numeric quantities of a StatefulSet's claim templates to strings, which the typed decoder requires.
fn quote_claim_sizes(object: &mut Value) {
    let claims = object.pointer_mut("/spec/volumeClaimTemplates").and_then(Value::as_array_mut);
    let resources =
        claims.into_iter().flatten().filter_map(|claim| claim.pointer_mut("/spec/resources")?.as_object_mut());
    let lists = resources.flat_map(|resources| resources.values_mut()).filter_map(Value::as_object_mut);
    for quantity in lists.flat_map(|list| list.values_mut()).filter(|quantity| quantity.is_number()) {
        *quantity = quantity.to_string().into();
    }
}

/// Sets the first generation and a status with the fields that clients require.
pub(super) fn prepare_create(object: &mut Value) {
    object["metadata"]["generation"] = 1.into();
    let status = match object["kind"].as_str().unwrap_or_default() {
        "PodTemplate" => Value::Null,
        "ReplicaSet" | "ReplicationController" => json!({"replicas": 0}),
        "StatefulSet" => json!({"replicas": 0, "availableReplicas": 0}),
        "DaemonSet" => {
            json!({"currentNumberScheduled": 0, "desiredNumberScheduled": 0, "numberMisscheduled": 0, "numberReady": 0})
        }
        _ => json!({}),
    };
    put(object, "status", status);
}

/// The `prepare_update` step for the kinds that get the labels of their template whenever they have none.
pub(super) fn keep_status_and_inherit_labels(old: &Value, new: &mut Value, endpoint: Endpoint) -> Vec<String> {
    let warnings = typed::keep_status(old, new, endpoint);
    // For a status, upstream does this when it reads the object again, which a removed one never is.
    if endpoint != Endpoint::Status || !is_removable(new) {
        super::inherit_labels(new);
    }
    warnings
}

/// Increments the generation for a change outside `spec`. The registry does so for a change of `spec`.
pub(super) fn increment_generation(old: &Value, new: &mut Value) {
    new["metadata"]["generation"] = (view::meta(old).generation().unwrap_or(0) + 1).into();
}

fn validate_update<T: DeserializeOwned + WorkloadRules>(
    old: &Value,
    new: &Value,
    endpoint: Endpoint,
    node: &NodeInfo,
) -> Vec<FieldError> {
    if endpoint == Endpoint::Status {
        return validate_status(&new["status"]);
    }
    match (from_json::<T>(old), from_json::<T>(new)) {
        (Ok(before), Ok(after)) => after.validate_with(Some(&before), &template::gates(old, node)),
        (Err(error), _) | (_, Err(error)) => vec![malformed(&error)],
    }
}

/// Checks that no counter is negative. The consistency of the counters is left to the controllers.
fn validate_status(status: &Value) -> Vec<FieldError> {
    let fields = status.as_object().into_iter().flatten();
    let negative = fields.filter(|(_, value)| value.as_i64().is_some_and(i64::is_negative));
    negative.map(|(name, _)| negative_field(format!("status.{name}"))).collect()
}

pub(super) fn negative_field(field: String) -> FieldError {
    FieldError { field, kind: ErrorKind::Invalid, detail: "must be greater than or equal to 0".into() }
}
