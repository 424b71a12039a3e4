//! API errors, returned to clients as `Status` objects with a code, a reason and details.

use husk_api::{ErrorKind, FieldError, view};
use serde_json::{Map, Value, json};

use crate::resource::Resource;
use crate::storage::StorageError;

/// Maximum number of invalid, unknown or conflicting fields that an error lists.
pub(crate) const MAX_CAUSES: usize = 100;

/// Maximum length of a value that an error quotes.
const MAX_QUOTED_BYTES: usize = 512;

const ALREADY_EXISTS: &str = "AlreadyExists";

/// An error that is returned to a client.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// HTTP status code.
    pub code: u16,
    /// Machine-readable reason, such as `NotFound`.
    pub reason: &'static str,
    /// Human-readable description.
    pub message: String,
    /// `details` of the status.
    pub details: Map<String, Value>,
}

impl ApiError {
    /// Creates an error without details.
    pub fn new(code: u16, reason: &'static str, message: impl Into<String>) -> Self {
        Self { code, reason, message: message.into(), details: Map::new() }
    }

    /// Creates a 400 error for a malformed request.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(400, "BadRequest", message)
    }

    /// Creates a 404 error for an unknown path.
    pub fn no_such_path() -> Self {
        Self::new(404, "NotFound", "the server could not find the requested resource")
    }

    /// Creates a 404 error for a missing object.
    pub fn not_found(resource: &Resource, name: &str) -> Self {
        Self::new(404, "NotFound", format!("{} \"{name}\" not found", resource.qualified())).about(resource, name)
    }

    /// Creates a 409 error for a name that is already in use.
    pub fn already_exists(resource: &Resource, name: &str) -> Self {
        let message = format!("{} \"{name}\" already exists", resource.qualified());
        Self::new(409, ALREADY_EXISTS, message).about(resource, name)
    }

    /// Returns whether a create failed because the name is in use.
    pub fn is_already_exists(&self) -> bool {
        self.reason == ALREADY_EXISTS
    }

    /// Creates a 409 error for a request that conflicts with the object's current state.
    pub fn conflict(resource: &Resource, name: &str, why: &str) -> Self {
        let message = format!("Operation cannot be fulfilled on {} \"{name}\": {why}", resource.qualified());
        Self::new(409, "Conflict", message).about(resource, name)
    }

    /// Creates a 409 error for an object that was modified after the client read it.
    pub fn outdated(resource: &Resource, name: &str) -> Self {
        let why = "the object has been modified; please apply your changes to the latest version and try again";
        Self::conflict(resource, name, why)
    }

    /// Creates a 422 error for an object that failed validation.
    pub fn invalid(resource: &Resource, name: &str, errors: &[FieldError]) -> Self {
        let (errors, omitted) = errors.split_at(errors.len().min(MAX_CAUSES));
        let mut list: Vec<String> = errors.iter().map(ToString::to_string).collect();
        list.extend((!omitted.is_empty()).then(|| "and more".into()));
        let summary = if let [only] = list.as_slice() { only.clone() } else { format!("[{}]", list.join(", ")) };
        let kind = resource.qualified_kind();
        let mut error = Self::new(422, "Invalid", format!("{kind} \"{name}\" is invalid: {summary}"));
        error.details.insert("name".into(), name.into());
        if !resource.group.is_empty() {
            error.details.insert("group".into(), resource.group.into());
        }
        error.details.insert("kind".into(), resource.kind.into());
        error.causes(errors.iter().map(|error| Cause {
            reason: reason(error.kind),
            message: error.message(),
            field: error.field.clone(),
        }))
    }

    /// Like [`invalid`](Self::invalid), and quotes each rejected scalar from the object, as upstream does.
    pub(crate) fn invalid_in(resource: &Resource, object: &Value, mut errors: Vec<FieldError>) -> Self {
        for error in errors.iter_mut().take(MAX_CAUSES) {
            if let Some(value) = rejected_value(object, error) {
                let separator = if error.detail.is_empty() { "" } else { ": " };
                error.detail = format!("{value}{separator}{}", error.detail);
            }
        }
        Self::invalid(resource, view::meta(object).name(), &errors)
    }

    /// Creates a 422 error for the options of a request, such as `PatchOptions`.
    pub(crate) fn invalid_options(kind: &str, error: &FieldError) -> Self {
        let mut invalid = Self::new(422, "Invalid", format!("{kind}.meta.k8s.io \"\" is invalid: {error}"));
        invalid.details.extend([("group".into(), "meta.k8s.io".into()), ("kind".into(), kind.into())]);
        invalid.causes([Cause { reason: reason(error.kind), message: error.message(), field: error.field.clone() }])
    }

    /// Creates the 422 error for a server-side apply without a field manager.
    pub(crate) fn missing_field_manager() -> Self {
        let detail = "is required for apply patch".into();
        Self::invalid_options(
            "PatchOptions",
            &FieldError { field: "fieldManager".into(), kind: ErrorKind::Required, detail },
        )
    }

    /// Creates a 422 error for a patch whose result cannot be decoded.
    pub(crate) fn invalid_patch(why: &str) -> Self {
        let cause =
            Cause { reason: "FieldValueInvalid", message: format!("Invalid value: {why}"), field: "patch".into() };
        Self::new(422, "Invalid", format!(" \"\" is invalid: patch: {}", cause.message)).causes([cause])
    }

    /// Creates a 500 error without a reason, with which upstream rejects most malformed patches.
    pub(crate) fn untyped(message: String) -> Self {
        Self::new(500, "", message)
    }

    /// Creates a 403 error for an operation that is not allowed.
    pub fn forbidden(resource: &Resource, name: &str, why: &str) -> Self {
        let message = format!("{} \"{name}\" is forbidden: {why}", resource.qualified());
        Self::new(403, "Forbidden", message).about(resource, name)
    }

    /// Creates a 405 error for a method that the resource does not support.
    pub fn method_not_allowed() -> Self {
        Self::new(405, "MethodNotAllowed", "the server does not allow this method on the requested resource")
    }

    /// Creates a 406 error for an `Accept` header without a supported media type.
    pub fn not_acceptable() -> Self {
        let message = "only the following media types are accepted: application/json, application/yaml";
        Self::new(406, "NotAcceptable", message)
    }

    /// Creates a 415 error for a body in an unsupported format.
    pub fn unsupported_media_type(accepted: &str) -> Self {
        let message =
            format!("the body of the request was in an unknown format - accepted media types include: {accepted}");
        Self::new(415, "UnsupportedMediaType", message)
    }

    /// Creates a 410 error for a resource version that is no longer available.
    pub fn expired(message: impl Into<String>) -> Self {
        Self::new(410, "Expired", message)
    }

    /// Creates a 413 error for a body that exceeds `limit` bytes.
    pub fn too_large(limit: usize) -> Self {
        Self::new(413, "RequestEntityTooLarge", format!("Request entity too large: limit is {limit}"))
    }

    /// Creates a 500 error for a server fault.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(500, "InternalError", format!("Internal error occurred: {}", message.into()))
    }

    /// Adds the object's name, group and resource to the details.
    #[must_use]
    pub fn about(mut self, resource: &Resource, name: &str) -> Self {
        if !name.is_empty() {
            self.details.insert("name".into(), name.into());
        }
        if !resource.group.is_empty() {
            self.details.insert("group".into(), resource.group.into());
        }
        self.details.insert("kind".into(), resource.plural.into());
        self
    }

    /// Sets `details.causes`.
    #[must_use]
    pub fn causes(mut self, causes: impl IntoIterator<Item = Cause>) -> Self {
        let causes: Vec<Value> = causes.into_iter().map(Cause::into_json).collect();
        self.details.insert("causes".into(), causes.into());
        self
    }

    /// Returns the `Status` object.
    pub fn status(&self) -> Value {
        let mut status = json!({
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Failure",
            "message": self.message,
            "reason": self.reason,
            "code": self.code,
        });
        if !self.details.is_empty() {
            status["details"] = Value::Object(self.details.clone());
        }
        status
    }
}

/// Returns the short scalar that an error is about. Entries of maps are left out: the key may be what is wrong, and the
/// value may be a secret.
fn rejected_value<'a>(object: &'a Value, error: &FieldError) -> Option<&'a Value> {
    let has_value = [ErrorKind::Invalid, ErrorKind::NotSupported, ErrorKind::Duplicate, ErrorKind::NotFound];
    // Some details already quote the value.
    if !has_value.contains(&error.kind) || error.detail.starts_with('"') {
        return None;
    }
    let value = error.field.split(['.', '[']).try_fold(object, |value, step| match step.strip_suffix(']') {
        Some(index) => value.get(index.parse::<usize>().ok()?),
        None => value.get(step),
    })?;
    let is_short = value.as_str().is_some_and(|text| text.len() <= MAX_QUOTED_BYTES);
    (is_short || value.is_number() || value.is_boolean()).then_some(value)
}

/// An entry of `details.causes`.
#[derive(Clone, Debug)]
pub struct Cause {
    /// Machine-readable reason.
    pub reason: &'static str,
    /// Human-readable description.
    pub message: String,
    /// Path of the affected field, or empty if there is none.
    pub field: String,
}

impl Cause {
    fn into_json(self) -> Value {
        let mut cause = json!({"reason": self.reason, "message": self.message});
        if !self.field.is_empty() {
            cause["field"] = self.field.into();
        }
        cause
    }
}

const fn reason(kind: ErrorKind) -> &'static str {
    match kind {
        ErrorKind::NotFound => "FieldValueNotFound",
        ErrorKind::Required => "FieldValueRequired",
        ErrorKind::Duplicate => "FieldValueDuplicate",
        ErrorKind::Invalid => "FieldValueInvalid",
        ErrorKind::NotSupported => "FieldValueNotSupported",
        ErrorKind::Forbidden => "FieldValueForbidden",
        ErrorKind::TooLong => "FieldValueTooLong",
        ErrorKind::TooMany => "FieldValueTooMany",
    }
}

/// Converts a storage error to an API error.
pub(crate) fn api_error(error: StorageError, resource: &Resource, name: &str) -> ApiError {
    match error {
        StorageError::Conflict => ApiError::outdated(resource, name),
        StorageError::Expired { .. } => ApiError::expired(error.to_string()),
        StorageError::Future { .. } => {
            let mut timeout = ApiError::new(504, "Timeout", error.to_string());
            timeout.details.insert("retryAfterSeconds".into(), 1.into());
            timeout.causes([Cause {
                reason: "ResourceVersionTooLarge",
                message: "Too large resource version".into(),
                field: String::new(),
            }])
        }
        StorageError::Failed(message) => ApiError::internal(message),
    }
}
