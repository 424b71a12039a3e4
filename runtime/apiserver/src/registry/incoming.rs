//! Decoding of incoming objects: field validation and server-managed metadata.

use husk_api::RawObject;
use serde_json::Value;

use crate::resource::{Reading, Resource};
use crate::status::ApiError;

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

/// Decodes an object of the resource's kind. Also returns warnings for the client.
pub(crate) fn read(
    resource: &Resource,
    decoded: &RawObject,
    validation: FieldValidation,
) -> Result<(Reading, Vec<String>), ApiError> {
    let object = &decoded.value;
    kind(resource, object)?;
    let version = resource.api_version();
    let cannot = |why: &str| {
        let kind = resource.kind;
        ApiError::bad_request(format!("{kind} in version \"{version}\" cannot be handled as a {kind}: {why}"))
    };
    let reading = (resource.strategy.read)(object).map_err(|why| cannot(&why))?;
    let mut strange: Vec<String> = decoded.repeated.iter().map(|path| format!("duplicate field \"{path}\"")).collect();
    strange.extend(reading.unknown.iter().map(|path| format!("unknown field \"{path}\"")));
    match validation {
        FieldValidation::Strict if !strange.is_empty() => {
            Err(cannot(&format!("strict decoding error: {}", strange.join(", "))))
        }
        FieldValidation::Ignore => Ok((reading, Vec::new())),
        FieldValidation::Strict | FieldValidation::Warn => {
            strange.extend(reading.remarks.iter().cloned());
            Ok((reading, strange))
        }
    }
}

fn kind(resource: &Resource, object: &Value) -> Result<(), ApiError> {
    let text = |field: &str| object[field].as_str().unwrap_or_default();
    let (version, kind) = (text("apiVersion"), text("kind"));
    if kind.is_empty() {
        return Err(ApiError::bad_request("Object 'Kind' is missing in the body"));
    }
    if (version, kind) != (resource.api_version().as_str(), resource.kind) {
        let wanted = format!("{} in version {:?}", resource.kind, resource.api_version());
        return Err(ApiError::bad_request(format!("{kind} in version {version:?} cannot be handled as a {wanted}")));
    }
    if !object["metadata"].is_object() && !object["metadata"].is_null() {
        return Err(ApiError::bad_request(format!("{kind}: metadata: expected an object")));
    }
    Ok(())
}

/// Sets the object's namespace and name from the request path. Fails if the object specifies different ones.
pub(crate) fn place(resource: &Resource, object: &mut Value, namespace: &str, name: &str) -> Result<(), ApiError> {
    let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
    let (own_namespace, own_name) = (text("namespace").to_owned(), text("name"));
    if !name.is_empty() && !own_name.is_empty() && own_name != name {
        return Err(ApiError::bad_request(format!(
            "the name of the object ({own_name}) does not match the name on the URL ({name})"
        )));
    }
    if !own_namespace.is_empty() && own_namespace != namespace {
        return Err(ApiError::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    if !name.is_empty() {
        object["metadata"]["name"] = name.into();
    }
    if resource.namespaced {
        object["metadata"]["namespace"] = namespace.into();
    }
    Ok(())
}
