//! Decoding of incoming objects: checks their kind, reports unknown fields, and sets their name and namespace from the
//! request path.

use std::borrow::Cow;

use husk_api::{ErrorKind, FieldError, RawObject, mistakes, view};
use serde_json::Value;

use crate::metadata::{remove_duplicate_owners, remove_metadata};
use crate::registry::WriteOptions;
use crate::resource::{DecodedObject, Resource};
use crate::status::{ApiError, MAX_CAUSES};

/// Handling of unknown and duplicate fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FieldValidation {
    /// Reject the request.
    Strict,
    /// Return a warning to the client.
    #[default]
    Warn,
    /// Ignore them.
    Ignore,
}

/// The source of an object, which determines the error if it cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The body of a create, an update or a server-side apply.
    Body,
    /// The result of another patch.
    Patch,
}

/// Decodes an object of the resource's kind. Also returns warnings for the client.
pub(super) fn read(
    resource: &Resource,
    decoded: &RawObject,
    origin: Origin,
    validation: FieldValidation,
) -> Result<(DecodedObject, Vec<String>), ApiError> {
    let object = &*with_default_kind(resource, &decoded.value);
    check_kind(resource, object)?;

    let decode_error = |why: &str| match origin {
        Origin::Patch => ApiError::invalid_patch(why),
        Origin::Body => {
            let kind = resource.kind;
            let version = resource.api_version();
            ApiError::bad_request(format!("{kind} in version \"{version}\" cannot be handled as a {kind}: {why}"))
        }
    };
    let mut reading = (resource.strategy.read)(object).map_err(|why| decode_error(&why))?;
    if origin == Origin::Body {
        remove_duplicate_owners(&mut reading.object);
    }

    let unknown = reading.unknown.iter().take(MAX_CAUSES).map(|path| format!("unknown field \"{path}\""));
    let duplicate = decoded.repeated.iter().map(|path| format!("duplicate field \"{path}\""));
    let mut warnings: Vec<String> = unknown.chain(duplicate).collect();
    match validation {
        FieldValidation::Strict if !warnings.is_empty() => {
            Err(decode_error(&format!("strict decoding error: {}", warnings.join(", "))))
        }
        FieldValidation::Ignore => Ok((reading, Vec::new())),
        FieldValidation::Strict | FieldValidation::Warn => {
            warnings.extend(reading.remarks.iter().cloned());
            Ok((reading, warnings))
        }
    }
}

/// Returns the errors for the mistakes that a write adds to an object, such as a misplaced `husk.dev/` key.
///
/// The agent's own writes have none, because they only copy what the node has accepted. They either ignore unknown fields
/// or have no field manager.
pub(super) fn new_mistakes(object: &Value, old: Option<&Value>, options: &WriteOptions) -> Vec<FieldError> {
    let is_checked = options.field_manager.is_some() && options.field_validation != FieldValidation::Ignore;
    let found = if is_checked { mistakes::find_new(object, old) } else { Vec::new() };

    found.into_iter().map(|it| FieldError { field: it.field, kind: ErrorKind::Forbidden, detail: it.message }).collect()
}

/// Sets `apiVersion` and `kind` from the request path if the object lacks them, as the Python client's objects do.
fn with_default_kind<'a>(resource: &Resource, object: &'a Value) -> Cow<'a, Value> {
    let mut object = Cow::Borrowed(object);
    for (field, default) in [("apiVersion", resource.api_version()), ("kind", resource.kind.into())] {
        if object.is_object() && (object[field].is_null() || object[field] == "") {
            object.to_mut()[field] = default.into();
        }
    }
    object
}

/// Checks the kind of a configuration for server-side apply. Unlike upstream, it may be omitted.
pub(super) fn check_applied_kind(resource: &Resource, applied: &Value) -> Result<(), ApiError> {
    check_kind(resource, &with_default_kind(resource, applied))
}

fn check_kind(resource: &Resource, object: &Value) -> Result<(), ApiError> {
    let version = view::Object::new(object).api_version();
    let kind = view::Object::new(object).kind();
    if kind.is_empty() {
        return Err(ApiError::bad_request("Object 'Kind' is missing in the body"));
    }
    if (version, kind) != (resource.api_version().as_str(), resource.kind) {
        let expected = format!("{} in version {:?}", resource.kind, resource.api_version());
        return Err(ApiError::bad_request(format!("{kind} in version {version:?} cannot be handled as a {expected}")));
    }
    if !object["metadata"].is_object() && !object["metadata"].is_null() {
        return Err(ApiError::bad_request(format!("{kind}: metadata: expected an object")));
    }
    Ok(())
}

/// Sets the object's namespace and name from the request path. Fails if the object specifies different ones.
pub(crate) fn apply_path_identity(
    resource: &Resource,
    object: &mut Value,
    namespace: &str,
    name: &str,
) -> Result<(), ApiError> {
    let object_namespace = view::meta(object).namespace();
    let object_name = view::meta(object).name();
    if !name.is_empty() && !object_name.is_empty() && object_name != name {
        return Err(ApiError::bad_request(format!(
            "the name of the object ({object_name}) does not match the name on the URL ({name})"
        )));
    }
    if resource.namespaced && !object_namespace.is_empty() && object_namespace != namespace {
        return Err(ApiError::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    if !name.is_empty() {
        object["metadata"]["name"] = name.into();
    }
    if resource.namespaced {
        object["metadata"]["namespace"] = namespace.into();
    } else {
        remove_metadata(object, &["namespace"]);
    }
    Ok(())
}
