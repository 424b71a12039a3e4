//! The supported patch formats.

mod json_patch;
mod strategic;

use husk_api::json::merge_patch;
use serde_json::Value;

use crate::resource::Resource;
use crate::status::ApiError;
use crate::types::Type;

/// A parsed patch.
#[derive(Debug)]
pub(crate) enum Patch {
    /// RFC 6902.
    Json(Vec<json_patch::Operation>),
    /// RFC 7386.
    Merge(Value),
    /// Strategic merge patch, which merges lists by key.
    Strategic(Value),
    /// Server-side apply.
    Apply {
        /// The manager's full desired state.
        object: Value,
        /// Paths of duplicate keys.
        duplicates: Vec<String>,
    },
}

impl Patch {
    /// Parses the operations of a JSON patch.
    pub(crate) fn json(operations: Value) -> Result<Self, ApiError> {
        json_patch::read(operations).map(Self::Json)
    }

    /// Patches an object. A server-side apply leaves it unchanged, because it needs the owners of the fields.
    pub(super) fn apply_to(&self, resource: &Resource, mut object: Value) -> Result<Value, ApiError> {
        match self {
            Self::Json(operations) => json_patch::apply(operations, &mut object)?,
            Self::Merge(patch) => merge_patch(&mut object, patch),
            Self::Strategic(patch) => strategic::apply(patch, &mut object, Type::from_resource(resource))?,
            Self::Apply { .. } => {}
        }
        Ok(object)
    }
}
