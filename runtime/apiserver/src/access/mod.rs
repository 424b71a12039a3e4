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

pub(crate) use husk_api::json::{items as list, text, texts};
