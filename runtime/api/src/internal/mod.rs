//! Items for Husk's other crates. They are not covered by the compatibility promise.

pub mod deep_json;
pub mod json;
pub mod placeholder;
