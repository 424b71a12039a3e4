//! Building blocks for resource definitions.
//!
//! A `Strategy` is the set of functions that the registry calls to create or update an object of one kind. This module
//! has generic ones that decode by the schema and validate by the kind's rules, no-ops for the steps that a kind
//! does not need, and JSON helpers for strategies and table rows.

use husk_api::schema::Struct;
use husk_api::{DecodeError, ErrorKind, FieldError, ObjectRules, normalize, view};
use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::resource::{ALL_VERBS, DecodedObject, Endpoint, NodeInfo, Removal, Resource, Strategy};

/// The strategy of a resource that no verb writes. Its other steps do nothing, so it is the base of all strategies.
pub(super) const READ_ONLY: Strategy = Strategy {
    read: |_| Err("the resource is read-only".into()),
    default: noop_mutation,
    prepare_create: noop_mutation,
    prepare_update: noop_prepare_update,
    drop_disabled: noop_drop_disabled,
    settle: noop_settle,
    validate: |_, _| Vec::new(),
    validate_update: |_, _, _, _| Vec::new(),
    removal: Removal::AtOnce,
};

/// The scope of a `k8s_openapi` type.
pub(super) trait Scope {
    const IS_NAMESPACED: bool;
}

impl Scope for k8s_openapi::NamespaceResourceScope {
    const IS_NAMESPACED: bool = true;
}

impl Scope for k8s_openapi::ClusterResourceScope {
    const IS_NAMESPACED: bool = false;
}

/// Returns the base of a resource's definition: the names and the scope of `T`, and all verbs.
pub(super) const fn resource<T: k8s_openapi::Resource<Scope: Scope>>(singular: &'static str) -> Resource {
    Resource {
        group: T::GROUP,
        version: T::VERSION,
        kind: T::KIND,
        plural: T::URL_PATH_SEGMENT,
        singular,
        short_names: &[],
        namespaced: T::Scope::IS_NAMESPACED,
        categories: &[],
        verbs: ALL_VERBS,
        subresources: &[],
        strategy: READ_ONLY,
        lists: &[],
        columns: &[],
        row: |_, _| Vec::new(),
        selectable: &[],
    }
}

/// Returns the strategy for a kind without special behaviour.
pub(super) const fn plain<T: DeserializeOwned + k8s_openapi::Resource + ObjectRules>() -> Strategy {
    Strategy { read: read::<T>, validate: validate::<T>, validate_update: validate_update::<T>, ..READ_ONLY }
}

/// Decodes an object by the schema of its kind.
pub(super) fn read<T: k8s_openapi::Resource>(json: &Value) -> Result<DecodedObject, String> {
    read_kind(T::API_VERSION, T::KIND, json)
}

fn read_kind(api_version: &str, kind: &str, json: &Value) -> Result<DecodedObject, String> {
    let schema =
        Struct::from_kind(api_version, kind).ok_or_else(|| format!("{kind} of {api_version} has no schema"))?;
    let (object, unknown) = normalize(schema, json).map_err(|error| error.to_string())?;
    Ok(DecodedObject { object, unknown, ..DecodedObject::default() })
}

/// Validates a new object.
pub(super) fn validate<T: DeserializeOwned + ObjectRules>(object: &Value, _: &NodeInfo) -> Vec<FieldError> {
    or_malformed(T::validate_json(object, None))
}

/// Validates an update.
pub(super) fn validate_update<T: DeserializeOwned + ObjectRules>(
    old: &Value,
    new: &Value,
    _: Endpoint,
    _: &NodeInfo,
) -> Vec<FieldError> {
    or_malformed(T::validate_json(new, Some(old)))
}

fn or_malformed(result: Result<Vec<FieldError>, DecodeError>) -> Vec<FieldError> {
    result.unwrap_or_else(|error| vec![malformed(&error)])
}

/// Wraps a decoding error. This is not expected to occur, because objects are decoded before they are validated.
pub(super) fn malformed(error: &dyn std::fmt::Display) -> FieldError {
    FieldError { field: String::new(), kind: ErrorKind::Invalid, detail: error.to_string() }
}

/// Restricts an update: the main endpoint changes everything except the status, and the status endpoint everything
/// except the spec. Returns the warnings for the client, of which there are none.
pub(super) fn keep_status(old: &Value, new: &mut Value, endpoint: Endpoint) -> Vec<String> {
    let kept = if endpoint == Endpoint::Status { "spec" } else { "status" };
    put(new, kept, old[kept].clone());
    Vec::new()
}

/// The `prepare_update` step for kinds in which an update may change every field. Returns no warnings.
pub(super) fn noop_prepare_update(_: &Value, _: &mut Value, _: Endpoint) -> Vec<String> {
    Vec::new()
}

/// The `default` or `prepare_create` step for kinds that have no defaults or no server-set fields.
pub(super) fn noop_mutation(_: &mut Value) {}

/// The `drop_disabled` step for kinds without feature-gated fields. Returns no warnings.
pub(super) fn noop_drop_disabled(_: Option<&Value>, _: &mut Value, _: &NodeInfo) -> Vec<String> {
    Vec::new()
}

/// The `settle` step for kinds without fields that derive from the node, as a pod's `spec.nodeName` does.
pub(super) fn noop_settle(_: &mut Value, _: &NodeInfo) {}

/// Sets a field, or removes it if `value` is null.
pub(crate) fn put(object: &mut Value, field: &str, value: Value) {
    if let Some(object) = object.as_object_mut() {
        if value.is_null() {
            object.remove(field);
        } else {
            object.insert(field.into(), value);
        }
    }
}

/// Returns the string at a JSON pointer, or the fallback if it is absent or empty.
pub(super) fn text<'a>(object: &'a Value, pointer: &str, fallback: &'a str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).filter(|text| !text.is_empty()).unwrap_or(fallback)
}

/// Returns the text, or the fallback if the text is empty.
pub(super) fn or<'a>(text: &'a str, fallback: &'a str) -> &'a str {
    if text.is_empty() { fallback } else { text }
}

/// Formats the age of an object.
pub(super) fn age(object: &Value, now: Timestamp) -> String {
    since(view::meta(object).creation_timestamp(), now)
}

/// Formats the time that has passed since a timestamp.
pub(super) fn since(time: Option<&str>, now: Timestamp) -> String {
    let then = time.and_then(|time| time.parse::<Timestamp>().ok());
    then.map_or_else(|| "<unknown>".into(), |then| husk_api::age(then, now))
}

/// Returns a table row that has only text.
pub(super) fn text_row(cells: &[&str]) -> Vec<Value> {
    cells.iter().map(|cell| Value::from(*cell)).collect()
}
