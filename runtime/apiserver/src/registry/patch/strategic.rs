//! Strategic merge patch: a merge patch that merges lists by key and supports directives such as `$patch`.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::lists::Lists;
use crate::resource::ListMerge;
use crate::size::{exceeded, json_bytes};
use crate::status::ApiError;

/// Directive with the value `replace`, `delete` or `merge`.
const DIRECTIVE: &str = "$patch";
/// Directive that lists the keys to keep. All others are removed.
const RETAIN: &str = "$retainKeys";
/// Prefix of the directive that removes values from a set.
const DELETE_FROM: &str = "$deleteFromPrimitiveList/";
/// Prefix of the directive that sets the order of a list.
const ORDER: &str = "$setElementOrder/";
/// Maximum total size of the list items that are merged again because the patch repeats their key. Each repetition
/// can cost as much as the whole item.
const MAX_REVISITED_BYTES: usize = husk_api::MAX_BYTES;

/// Applies a strategic merge patch.
pub(super) fn apply(
    patch: &Value,
    object: &mut Value,
    lists: &'static [(&'static str, ListMerge)],
) -> Result<(), ApiError> {
    let mut merge = Merge { lists: Lists(lists), revisited_bytes: 0 };
    match patch {
        Value::Object(fields) => merge.object(fields, object, &mut Vec::new()),
        _ => Err(ApiError::bad_request("the patch must be an object")),
    }
}

struct Merge {
    lists: Lists,
    revisited_bytes: usize,
}

impl Merge {
    /// Merges an object. `path` is its location, with `*` for a list item.
    fn object<'a>(
        &mut self,
        patch: &'a Map<String, Value>,
        target: &mut Value,
        path: &mut Vec<&'a str>,
    ) -> Result<(), ApiError> {
        match patch.get(DIRECTIVE).map(|directive| directive.as_str().unwrap_or_default()) {
            None | Some("merge") => {}
            Some("replace") => {
                *target = without_directives(patch);
                return Ok(());
            }
            Some("delete") => {
                *target = Value::Object(Map::new());
                return Ok(());
            }
            Some(other) => return Err(unknown_directive(other)),
        }
        if !target.is_object() {
            *target = Value::Object(Map::new());
        }
        let Some(fields) = target.as_object_mut() else { return Ok(()) };
        if let Some(retained) = patch.get(RETAIN) {
            let retained = retained.as_array().ok_or_else(|| malformed(RETAIN))?;
            let retained: HashSet<&str> = retained.iter().filter_map(Value::as_str).collect();
            fields.retain(|key, _| retained.contains(key.as_str()));
        }
        for (key, value) in patch {
            if let Some(name) = key.strip_prefix(DELETE_FROM) {
                let removed: HashSet<&Value> = value.as_array().ok_or_else(|| malformed(key))?.iter().collect();
                if let Some(items) = fields.get_mut(name).and_then(Value::as_array_mut) {
                    items.retain(|item| !removed.contains(item));
                }
            } else if !key.starts_with('$') {
                self.field(key, value, fields, path)?;
            }
        }
        for (key, value) in patch {
            if let Some(name) = key.strip_prefix(ORDER) {
                let order = value.as_array().ok_or_else(|| malformed(key))?;
                path.push(name);
                let rule = self.lists.rule(path);
                path.pop();
                if let Some(items) = fields.get_mut(name).and_then(Value::as_array_mut) {
                    reorder(items, order, rule);
                }
            }
        }
        Ok(())
    }

    fn field<'a>(
        &mut self,
        key: &'a str,
        value: &'a Value,
        fields: &mut Map<String, Value>,
        path: &mut Vec<&'a str>,
    ) -> Result<(), ApiError> {
        path.push(key);
        match value {
            Value::Null => {
                fields.remove(key);
            }
            Value::Object(patch) => {
                let target = fields.entry(key).or_insert(Value::Null);
                self.object(patch, target, path)?;
            }
            Value::Array(patch) => match self.lists.rule(path) {
                None => {
                    fields.insert(key.into(), value.clone());
                }
                Some(rule) => {
                    let mut items = match fields.remove(key) {
                        Some(Value::Array(items)) => items,
                        _ => Vec::new(),
                    };
                    match rule {
                        ListMerge::Set => {
                            let present: HashSet<&Value> = items.iter().collect();
                            let new: Vec<Value> =
                                patch.iter().filter(|item| !present.contains(item)).cloned().collect();
                            items.extend(new);
                        }
                        ListMerge::ByKey(name) | ListMerge::ByKeyRetaining(name) => {
                            self.items(patch, &mut items, name, path)?;
                        }
                    }
                    fields.insert(key.into(), items.into());
                }
            },
            _ => {
                fields.insert(key.into(), value.clone());
            }
        }
        path.pop();
        Ok(())
    }

    /// Merges a list of objects by the merge key `name`.
    fn items<'a>(
        &mut self,
        patch: &'a [Value],
        items: &mut Vec<Value>,
        name: &str,
        path: &mut Vec<&'a str>,
    ) -> Result<(), ApiError> {
        // An item that contains only this directive replaces the whole list.
        let is_replace =
            |item: &Value| item.as_object().is_some_and(|item| item.len() == 1) && item[DIRECTIVE] == "replace";
        if patch.iter().any(is_replace) {
            let others = patch.iter().filter(|item| !is_replace(item));
            *items = others.map(|item| item.as_object().map_or_else(|| item.clone(), without_directives)).collect();
            return Ok(());
        }
        let mut indices: HashMap<String, usize> = HashMap::new();
        for (index, item) in items.iter().enumerate() {
            indices.entry(item[name].to_string()).or_insert(index);
        }
        let mut visited = HashSet::new();
        path.push("*");
        for item in patch {
            let Some(fields) = item.as_object() else {
                return Err(ApiError::bad_request(format!("{}: the items must be objects", path.join("."))));
            };
            let key = fields.get(name).ok_or_else(|| {
                ApiError::bad_request(format!("map: {item} does not contain declared merge key: {name}"))
            })?;
            let index = indices.get(&key.to_string()).copied();
            if !visited.insert(key) {
                self.revisited_bytes += index.map_or(0, |index| json_bytes(&items[index]));
                if self.revisited_bytes > MAX_REVISITED_BYTES {
                    let list = path.join(".");
                    return Err(exceeded(format!("{list}: too many items have the same {name}; list each item once")));
                }
            }
            match (fields.get(DIRECTIVE).and_then(Value::as_str), index.and_then(|index| items.get_mut(index))) {
                (Some("delete"), Some(found)) => {
                    *found = Value::Null;
                    indices.remove(&key.to_string());
                }
                (Some("delete"), None) => {}
                (_, Some(found)) => self.object(fields, found, path)?,
                (_, None) => {
                    let mut new = Value::Object(Map::new());
                    self.object(fields, &mut new, path)?;
                    indices.insert(key.to_string(), items.len());
                    items.push(new);
                }
            }
        }
        path.pop();
        items.retain(|item| !item.is_null());
        Ok(())
    }
}

/// Returns the patch as a plain value, without directives and nulls.
fn without_directives(patch: &Map<String, Value>) -> Value {
    let clean = |value: &Value| match value {
        Value::Object(fields) => without_directives(fields),
        other => other.clone(),
    };
    let fields = patch.iter().filter(|(key, value)| !key.starts_with('$') && !value.is_null());
    Value::Object(fields.map(|(key, value)| (key.clone(), clean(value))).collect())
}

/// Sorts the items into the order given by the patch. Unlisted items keep their relative positions.
fn reorder(items: &mut Vec<Value>, order: &[Value], rule: Option<ListMerge>) {
    let identity = |item: &Value| match rule {
        Some(ListMerge::ByKey(name) | ListMerge::ByKeyRetaining(name)) => item[name].to_string(),
        _ => item.to_string(),
    };
    let ranks: HashMap<String, usize> = order.iter().enumerate().map(|(n, item)| (identity(item), n)).collect();
    let rank = |(_, item): &(usize, Value)| ranks.get(&identity(item)).copied();
    let (mut named, unnamed): (Vec<_>, Vec<_>) = items.drain(..).enumerate().partition(|item| rank(item).is_some());
    named.sort_by_cached_key(rank);
    let (mut named, mut unnamed) = (named.into_iter().peekable(), unnamed.into_iter().peekable());
    loop {
        let next = match (named.peek(), unnamed.peek()) {
            (Some((index, _)), Some((other, _))) if other < index => unnamed.next(),
            (Some(_), _) => named.next(),
            (None, _) => unnamed.next(),
        };
        match next {
            Some((_, item)) => items.push(item),
            None => return,
        }
    }
}

fn malformed(key: &str) -> ApiError {
    ApiError::bad_request(format!("{key}: expected a list"))
}

fn unknown_directive(directive: &str) -> ApiError {
    ApiError::bad_request(format!("unknown value for $patch: {directive:?}; use replace, delete or merge"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::PODS;

    fn patched(object: Value, patch: Value) -> Value {
        let mut object = object;
        apply(&patch, &mut object, PODS.lists).expect("a patch");
        object
    }

    fn pod() -> Value {
        json!({
            "metadata": {"labels": {"a": "1"}, "finalizers": ["x/y"]},
            "spec": {
                "containers": [
                    {"name": "a", "image": "i", "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]},
                    {"name": "b", "image": "j", "args": ["x"]},
                ],
                "tolerations": [{"key": "k"}],
                "volumes": [{"name": "v", "emptyDir": {}}],
            },
        })
    }

    #[test]
    fn lists_with_keys_are_merged_and_others_replaced() {
        let patch = json!({"spec": {
            "containers": [{"name": "b", "image": "k", "args": ["y"]}, {"name": "a", "env": [{"name": "B", "value": "3"}]}],
            "tolerations": [{"key": "l"}],
        }, "metadata": {"labels": {"a": null, "b": "2"}, "finalizers": ["x/z", "x/y"]}});
        let result = patched(pod(), patch);
        assert_eq!(result["spec"]["containers"][1], json!({"name": "b", "image": "k", "args": ["y"]}));
        let env = json!([{"name": "A", "value": "1"}, {"name": "B", "value": "3"}]);
        assert_eq!(result["spec"]["containers"][0]["env"], env);
        assert_eq!(result["spec"]["tolerations"], json!([{"key": "l"}]));
        assert_eq!(result["metadata"], json!({"labels": {"b": "2"}, "finalizers": ["x/y", "x/z"]}));
    }

    #[test]
    fn directives_delete_replace_retain_and_order() {
        let delete =
            json!({"spec": {"containers": [{"name": "a", "$patch": "delete"}, {"name": "z", "$patch": "delete"}]}});
        assert_eq!(patched(pod(), delete)["spec"]["containers"].as_array().map(Vec::len), Some(1));
        let replace = json!({"spec": {"containers": [{"$patch": "replace"}, {"name": "n"}]}});
        assert_eq!(patched(pod(), replace)["spec"]["containers"], json!([{"name": "n"}]));
        let map = json!({"metadata": {"labels": {"$patch": "replace", "n": "1"}}});
        assert_eq!(patched(pod(), map)["metadata"]["labels"], json!({"n": "1"}));
        let retain = json!({"spec": {"volumes": [{"name": "v", "$retainKeys": ["name", "hostPath"], "hostPath": {"path": "/"}}]}});
        assert_eq!(patched(pod(), retain)["spec"]["volumes"], json!([{"name": "v", "hostPath": {"path": "/"}}]));
        let set = json!({"metadata": {"$deleteFromPrimitiveList/finalizers": ["x/y"]}});
        assert_eq!(patched(pod(), set)["metadata"]["finalizers"], json!([]));
        let order = json!({"spec": {
            "$setElementOrder/containers": [{"name": "n"}, {"name": "b"}, {"name": "a"}],
            "containers": [{"name": "n"}],
        }});
        let names: Vec<Value> = patched(pod(), order)["spec"]["containers"]
            .as_array()
            .expect("containers")
            .iter()
            .map(|container| container["name"].clone())
            .collect();
        assert_eq!(names, ["n", "b", "a"]);
    }

    #[test]
    fn unlisted_items_keep_their_position() {
        let mut items = vec![json!({"name": "s"}), json!({"name": "a"}), json!({"name": "t"}), json!({"name": "b"})];
        reorder(&mut items, &[json!({"name": "b"}), json!({"name": "a"})], Some(ListMerge::ByKey("name")));
        let names: Vec<&str> = items.iter().filter_map(|item| item["name"].as_str()).collect();
        assert_eq!(names, ["s", "t", "b", "a"]);
    }

    #[test]
    fn many_repetitions_of_a_large_item_are_refused() {
        let mut object = json!({"spec": {"containers": [{"name": "a", "image": "i".repeat(100_000)}]}});
        let patch = |count| json!({"spec": {"containers": vec![json!({"name": "a"}); count]}});
        assert_eq!(apply(&patch(2), &mut object, PODS.lists), Ok(()));
        assert_eq!(apply(&patch(100), &mut object, PODS.lists).map_err(|error| error.code), Err(413));
    }

    #[test]
    fn malformed_patches_are_refused() {
        for patch in [
            json!({"spec": {"containers": [{"image": "i"}]}}),
            json!({"spec": {"containers": [1]}}),
            json!({"spec": {"$patch": "jump"}}),
            json!({"spec": {"$retainKeys": 1}}),
            json!({"spec": {"$setElementOrder/containers": {}}}),
        ] {
            assert!(apply(&patch, &mut pod(), PODS.lists).is_err(), "{patch}");
        }
    }
}
