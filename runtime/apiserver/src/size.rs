//! Measures JSON values, and limits the size of the objects that requests produce.

use husk_api::deep_json::MAX_READABLE_DEPTH;
use serde_json::Value;

use crate::resource::Resource;
use crate::resources::{PODS, items};
use crate::status::ApiError;

/// Maximum size of an object's JSON. The store accepts 3 MiB, and a deletion must still be able to mark the object.
const MAX_OBJECT_BYTES: usize = husk_api::MAX_BYTES - 1024;
/// Maximum number of values in an object: those of the largest body, and the `managedFields` for them.
const MAX_OBJECT_VALUES: usize = 3 * husk_api::MAX_VALUES;
/// Maximum number of conditions of a pod. The node publishes the whole status for each one that changes.
const MAX_POD_CONDITIONS: usize = 256;
/// Maximum length of the JSON for one byte of a string.
const MAX_ESCAPE_BYTES: usize = 6;
/// Maximum length of the JSON for one value besides its key and its text: a number, and punctuation.
const MAX_VALUE_BYTES: usize = 32;

/// The number of values in a JSON value, and their nesting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    pub(crate) values: usize,
    /// Number of nested maps and lists.
    pub(crate) depth: usize,
    /// Total length of the keys and strings, in bytes.
    text_bytes: usize,
}

impl Extent {
    /// Measures a value. The recursion is safe because every parser and patch limits the depth.
    pub(crate) fn measure(value: &Value) -> Self {
        let add = |outer: Self, child| {
            let inner = Self::measure(child);
            Self {
                values: outer.values + inner.values,
                depth: outer.depth.max(inner.depth + 1),
                text_bytes: outer.text_bytes + inner.text_bytes,
            }
        };
        let single = |depth, text_bytes| Self { values: 1, depth, text_bytes };
        match value {
            Value::Object(fields) => fields.values().fold(single(1, fields.keys().map(String::len).sum()), add),
            Value::Array(items) => items.iter().fold(single(1, 0), add),
            _ => single(0, value.as_str().map_or(0, str::len)),
        }
    }
}

/// Returns the length of a value's JSON in bytes.
pub(crate) fn json_bytes(value: &Value) -> usize {
    serde_json::to_vec(value).map_or(0, |text| text.len())
}

/// Checks that an object may be stored. An object that already exceeds a limit may change as long as it does not grow.
pub(crate) fn check(resource: &Resource, name: &str, object: &Value, old: Option<&Value>) -> Result<(), ApiError> {
    let conditions = |pod: &Value| items(&pod["status"]["conditions"]).len();
    if resource.kind == PODS.kind && conditions(object) > old.map_or(0, conditions).max(MAX_POD_CONDITIONS) {
        return Err(exceeded(format!("Pod {name:?} would have more than {MAX_POD_CONDITIONS} conditions; set fewer")));
    }

    let Extent { values, depth, text_bytes } = Extent::measure(object);
    // Only an object that might be too large is encoded.
    let at_most = text_bytes.saturating_mul(MAX_ESCAPE_BYTES).saturating_add(values.saturating_mul(MAX_VALUE_BYTES));
    let bytes = if at_most > MAX_OBJECT_BYTES { json_bytes(object) } else { at_most };

    let (found, limit, unit) = if depth > MAX_READABLE_DEPTH {
        (depth, MAX_READABLE_DEPTH, "levels")
    } else if values > MAX_OBJECT_VALUES && old.is_none_or(|old| values > Extent::measure(old).values) {
        (values, MAX_OBJECT_VALUES, "values")
    } else if bytes > MAX_OBJECT_BYTES && old.is_none_or(|old| bytes > json_bytes(old)) {
        (bytes, MAX_OBJECT_BYTES, "bytes")
    } else {
        return Ok(());
    };

    let kind = resource.kind;
    Err(exceeded(format!(
        "{kind} {name:?} would have {found} {unit} with its defaults and managedFields, and the limit is {limit}; \
         make it smaller"
    )))
}

/// Returns the 413 error for a request that exceeds a limit.
pub(crate) fn exceeded(message: String) -> ApiError {
    ApiError::new(413, "RequestEntityTooLarge", message)
}
