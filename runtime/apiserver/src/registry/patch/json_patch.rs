//! JSON patch (RFC 6902), in upstream's dialect: negative indices count from the end, `replace` may add a field, and an
//! absent field equals null. The crate json-patch rejects these, and does not limit the work of a patch.

use husk_api::{MAX_DEPTH, MAX_VALUES};
use serde::Deserialize;
use serde_json::Value;

use crate::size::{Extent, exceeded, json_bytes};
use crate::status::ApiError;

/// Maximum number of operations in a patch, as upstream.
const MAX_OPERATIONS: usize = 10_000;
/// Maximum total number of bytes copied. Without it, a small patch could produce a huge object.
const MAX_COPIED_BYTES: usize = 3 << 20;
/// Maximum total number of list items that insertions and removals shift.
const MAX_SHIFTED_ITEMS: usize = 100_000_000;

/// A JSON patch operation.
#[derive(Debug, Deserialize)]
#[serde(tag = "op", rename_all = "lowercase")]
pub(crate) enum Operation {
    /// Sets a field or inserts an item.
    Add {
        /// Target location.
        path: String,
        /// Value to add.
        value: Value,
    },
    /// Removes a value.
    Remove {
        /// Target location.
        path: String,
    },
    /// Replaces an existing value.
    Replace {
        /// Target location.
        path: String,
        /// New value.
        value: Value,
    },
    /// Moves a value.
    Move {
        /// Source location.
        from: String,
        /// Target location.
        path: String,
    },
    /// Copies a value.
    Copy {
        /// Source location.
        from: String,
        /// Target location.
        path: String,
    },
    /// Fails the patch unless the target equals `value`.
    Test {
        /// Target location.
        path: String,
        /// Expected value.
        value: Value,
    },
}

/// Parses the operations of a patch.
pub(super) fn read(patch: Value) -> Result<Vec<Operation>, ApiError> {
    let operations: Vec<Operation> = serde_json::from_value(patch)
        .map_err(|error| ApiError::bad_request(format!("error decoding patch: {error}")))?;
    if operations.len() > MAX_OPERATIONS {
        let message = format!("the allowed maximum operations in a JSON patch is {MAX_OPERATIONS}");
        return Err(ApiError::new(413, "RequestEntityTooLarge", message));
    }
    Ok(operations)
}

/// The work of a patch that its own size does not limit.
#[derive(Default)]
struct Work {
    copied_bytes: usize,
    /// Number of values that were copied, or moved to a deeper level.
    values: usize,
    shifted_items: usize,
}

impl Work {
    fn check(&self) -> Result<(), ApiError> {
        if self.copied_bytes > MAX_COPIED_BYTES {
            Err(ApiError::too_large(MAX_COPIED_BYTES))
        } else if self.values > MAX_VALUES {
            Err(exceeded(format!("the patch copies or moves more than {MAX_VALUES} values; split it")))
        } else if self.shifted_items > MAX_SHIFTED_ITEMS {
            Err(exceeded(format!("the patch shifts more than {MAX_SHIFTED_ITEMS} list items; replace the whole list")))
        } else {
            Ok(())
        }
    }
}

/// Applies the operations in order.
pub(super) fn apply(operations: &[Operation], object: &mut Value) -> Result<(), ApiError> {
    let mut work = Work::default();
    for operation in operations {
        work.check()?;
        match operation {
            Operation::Add { path, value } => {
                check_depth(path, value)?;
                add(object, path, value.clone(), &mut work)?;
            }
            Operation::Remove { path } => {
                remove(object, path, &mut work)?;
            }
            Operation::Replace { path, value } => {
                check_depth(path, value)?;
                if parent(object, path).is_some_and(|(parent, _)| parent.is_object()) {
                    add(object, path, value.clone(), &mut work)?;
                } else {
                    find(object, path).ok_or_else(|| missing("replace", path))?.clone_from(value);
                }
            }
            Operation::Move { from, path } => {
                let value = remove(object, from, &mut work)?;
                if levels(path) > levels(from) {
                    work.values += check_depth(path, &value)?.values;
                }
                add(object, path, value, &mut work)?;
            }
            Operation::Copy { from, path } => {
                let source = &*find(object, from).ok_or_else(|| missing("copy", from))?;
                work.values += check_depth(path, source)?.values;
                work.copied_bytes += json_bytes(source);
                work.check()?;

                let value = source.clone();
                add(object, path, value, &mut work)?;
            }
            Operation::Test { path, value } => {
                let is_field = parent(object, path).is_some_and(|(parent, _)| parent.is_object());
                if find(object, path).map_or(!is_field || !value.is_null(), |found| found != value) {
                    return Err(unprocessable(format!("testing value {path} failed")));
                }
            }
        }
    }
    Ok(())
}

/// Returns the value at a path.
fn find<'a>(object: &'a mut Value, path: &str) -> Option<&'a mut Value> {
    let mut steps = path.split('/');
    steps.next().filter(|first| first.is_empty())?;
    steps.try_fold(object, |value, key| match value {
        Value::Object(fields) => fields.get_mut(&unescaped(key)),
        Value::Array(items) => index(key, items.len()).map(|index| &mut items[index]),
        _ => None,
    })
}

/// Returns the value that contains the one at a path, and the last step.
fn parent<'a, 'p>(object: &'a mut Value, path: &'p str) -> Option<(&'a mut Value, &'p str)> {
    let (parent, key) = path.rsplit_once('/')?;
    Some((find(object, parent)?, key))
}

fn add(object: &mut Value, path: &str, value: Value, work: &mut Work) -> Result<(), ApiError> {
    if path.is_empty() {
        *object = value;
        return Ok(());
    }
    match parent(object, path) {
        Some((Value::Object(fields), key)) => {
            fields.insert(unescaped(key), value);
        }
        Some((Value::Array(items), key)) => {
            let index = if key == "-" { Some(items.len()) } else { index(key, items.len() + 1) };
            let index = index.ok_or_else(|| missing("add", path))?;
            work.shifted_items += items.len() - index;
            items.insert(index, value);
        }
        _ => return Err(missing("add", path)),
    }
    Ok(())
}

fn remove(object: &mut Value, path: &str, work: &mut Work) -> Result<Value, ApiError> {
    let removed = match parent(object, path) {
        Some((Value::Object(fields), key)) => fields.remove(&unescaped(key)),
        Some((Value::Array(items), key)) => index(key, items.len()).map(|index| {
            work.shifted_items += items.len() - index;
            items.remove(index)
        }),
        _ => None,
    };
    removed.ok_or_else(|| missing("remove", path))
}

/// Checks that `value` at `path` is no deeper than a request body may be, and returns its extent.
fn check_depth(path: &str, value: &Value) -> Result<Extent, ApiError> {
    let extent = Extent::measure(value);
    if extent.depth == 0 || levels(path) + extent.depth <= MAX_DEPTH {
        return Ok(extent);
    }
    Err(unprocessable(format!("the value at {path} would nest deeper than {MAX_DEPTH} levels")))
}

/// Returns the number of maps and lists around the value at a path.
fn levels(path: &str) -> usize {
    path.bytes().filter(|byte| *byte == b'/').count()
}

/// Parses an index into a list of `length` items.
fn index(key: &str, length: usize) -> Option<usize> {
    let index: isize = key.parse().ok()?;
    let index = usize::try_from(index).ok().or_else(|| length.checked_add_signed(index))?;
    (index < length).then_some(index)
}

fn unescaped(key: &str) -> String {
    key.replace("~1", "/").replace("~0", "~")
}

fn missing(operation: &str, path: &str) -> ApiError {
    unprocessable(format!("{operation} operation does not apply: doc is missing path: {path}: missing value"))
}

fn unprocessable(message: String) -> ApiError {
    ApiError::new(422, "Invalid", format!("the server rejected our request due to an error in our request: {message}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn nested(levels: usize) -> Value {
        (0..levels).fold(json!(1), |value, _| json!([value]))
    }

    /// Returns a patch in which each operation copies the root to its deepest position, doubling the depth.
    fn doubled() -> Value {
        let steps = (0..18).map(|step| {
            let depth = (1 << step) - 1;
            json!({"op": "copy", "from": "", "path": format!("{}/a", "/a".repeat(depth))})
        });
        steps.collect()
    }

    fn patched(object: Value, patch: Value) -> Result<Value, u16> {
        let mut object = object;
        let operations = read(patch).map_err(|error| error.code)?;
        apply(&operations, &mut object).map_err(|error| error.code)?;
        Ok(object)
    }

    #[test]
    fn applies_each_operation() {
        let object = json!({"a": {"b/c": 1}, "l": [1, 2]});
        for (patch, result) in [
            (json!([{"op": "add", "path": "/a/x", "value": 2}]), json!({"a": {"b/c": 1, "x": 2}, "l": [1, 2]})),
            (json!([{"op": "remove", "path": "/a/b~1c"}]), json!({"a": {}, "l": [1, 2]})),
            (json!([{"op": "add", "path": "/l/1", "value": 9}]), json!({"a": {"b/c": 1}, "l": [1, 9, 2]})),
            (json!([{"op": "add", "path": "/l/-", "value": 9}]), json!({"a": {"b/c": 1}, "l": [1, 2, 9]})),
            (json!([{"op": "move", "from": "/l/0", "path": "/m"}]), json!({"a": {"b/c": 1}, "l": [2], "m": 1})),
            (json!([{"op": "copy", "from": "/l", "path": "/a"}]), json!({"a": [1, 2], "l": [1, 2]})),
            (json!([{"op": "remove", "path": "/l/-1"}]), json!({"a": {"b/c": 1}, "l": [1]})),
            (json!([{"op": "replace", "path": "/a/x", "value": 2}]), json!({"a": {"b/c": 1, "x": 2}, "l": [1, 2]})),
            (json!([{"op": "test", "path": "/l/1", "value": 2}]), object.clone()),
            (json!([{"op": "replace", "path": "", "value": 1}]), json!(1)),
        ] {
            assert_eq!(patched(object.clone(), patch.clone()), Ok(result), "{patch}");
        }
    }

    #[test]
    fn repeated_work_on_a_long_list_is_refused() {
        let object = json!({"l": vec![0; 50_000], "m": {}});
        let moves = |a, b| [(a, b), (b, a)].map(|(from, path)| json!({"op": "move", "from": from, "path": path}));
        let repeated = |pair: [Value; 2]| pair.into_iter().cycle().take(MAX_OPERATIONS).collect::<Value>();
        assert_eq!(patched(object.clone(), repeated(moves("/l", "/m/l"))), Err(413));
        assert_eq!(patched(object.clone(), repeated(moves("/l/0", "/l/1"))), Err(413));
        assert_eq!(patched(object.clone(), repeated(moves("/l", "/k"))), Ok(object));
    }

    #[test]
    fn invalid_patches_are_rejected() {
        let object = json!({"l": [1]});
        for patch in [
            json!([{"op": "remove", "path": "/x"}]),
            json!([{"op": "replace", "path": "/x/y", "value": 1}]),
            json!([{"op": "add", "path": "/l/2", "value": 1}]),
            json!([{"op": "add", "path": "/l/-3", "value": 1}]),
            json!([{"op": "add", "path": "x", "value": 1}]),
            json!([{"op": "remove", "path": ""}]),
            json!([{"op": "test", "path": "/l/0", "value": 2}]),
            doubled(),
            json!([{"op": "add", "path": "/a", "value": nested(MAX_DEPTH)}]),
            json!([{"op": "replace", "path": "/l", "value": nested(MAX_DEPTH)}]),
            json!([{"op": "add", "path": "/a", "value": nested(MAX_DEPTH - 1)}, {"op": "move", "from": "/a", "path": "/l/0"}]),
        ] {
            assert_eq!(patched(object.clone(), patch.clone()), Err(422), "{patch}");
        }
        assert!(patched(object.clone(), json!([{"op": "add", "path": "/a", "value": nested(MAX_DEPTH - 1)}])).is_ok());
        for patch in [json!({}), json!([{"op": "jump", "path": "/l"}]), json!([1])] {
            assert_eq!(patched(object.clone(), patch.clone()), Err(400), "{patch}");
        }
        let double = json!({"op": "copy", "from": "", "path": "/l/-"});
        let bomb: Vec<Value> = std::iter::repeat_n(double, 64).collect();
        assert_eq!(patched(object, bomb.into()), Err(413));
    }
}
