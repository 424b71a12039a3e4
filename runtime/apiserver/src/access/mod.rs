//! Access control: users, service account tokens, RBAC, the built-in objects and Pod Security.
//!
//! Nothing in this module depends on HTTP. `http::auth` applies it to requests.

pub(crate) mod attributes;
pub(crate) mod authority;
mod builtin;
pub(crate) mod controller;
pub(crate) mod escalation;
pub(crate) mod namespace_defaults;
pub(crate) mod pod_security;
pub(crate) mod rbac;
mod roles;
pub(crate) mod token_file;
pub(crate) mod tokens;
pub(crate) mod user;

use serde_json::Value;

/// Returns a JSON string, or `""` for any other value.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the items of a JSON array, or none for any other value.
pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Returns the strings of a JSON array.
pub(crate) fn texts(value: &Value) -> Vec<&str> {
    list(value).iter().map(text).collect()
}
