//! The supported patch formats.

mod apply;
mod fields;
mod json_patch;
mod lists;
mod merge;
mod strategic;

use serde_json::Value;

pub(crate) use apply::Applier;

use crate::resource::Resource;
use crate::status::ApiError;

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

    /// Returns a patched copy of `current`.
    pub(crate) fn apply_to(&self, applier: &Applier, resource: &Resource, current: &Value) -> Result<Value, ApiError> {
        let mut object = current.clone();
        match self {
            Self::Json(operations) => json_patch::apply(operations, &mut object)?,
            Self::Merge(patch) => merge::apply(patch, &mut object),
            Self::Strategic(patch) => strategic::apply(patch, &mut object, resource.lists)?,
            Self::Apply { object: applied, .. } => object = applier.apply(applied, object, resource)?,
        }
        Ok(object)
    }
}
