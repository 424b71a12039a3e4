//! Strategic merge patch: a merge patch that merges lists by key and supports directives such as `$patch`.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use crate::size::{exceeded, json_bytes};
use crate::status::ApiError;
use crate::types::{PatchStrategy, Type};

/// Directive with the value `replace` or `delete`.
const DIRECTIVE: &str = "$patch";
/// Directive that lists the keys to keep. All others are removed.
const RETAIN: &str = "$retainKeys";
/// Prefix of the directive that removes values from a list.
const DELETE_FROM: &str = "$deleteFromPrimitiveList/";
/// Prefix of the directive that sets the order of a list.
const ORDER: &str = "$setElementOrder/";
/// Maximum total size of the list items that are merged again because the patch repeats their key. Each repetition
/// can cost as much as the whole item.
const MAX_REVISITED_BYTES: usize = husk_api::MAX_BYTES;

type Fields = Map<String, Value>;
/// The position of the first item with each identity.
type Ranks = HashMap<String, usize>;

/// Applies a strategic merge patch to an object of the type `root`.
pub(super) fn apply(patch: &Value, object: &mut Value, root: Type) -> Result<(), ApiError> {
    match (patch, object) {
        (Value::Object(patch), Value::Object(fields)) => Merge { revisited_bytes: 0 }.object(patch, fields, root),
        _ => Err(ApiError::bad_request("the patch must be an object")),
    }
}

struct Merge {
    revisited_bytes: usize,
}

impl Merge {
    fn object(&mut self, patch: &Fields, fields: &mut Fields, object_type: Type) -> Result<(), ApiError> {
        if let Some(directive) = patch.get(DIRECTIVE) {
            match directive.as_str() {
                Some("replace") => fields.clone_from(patch),
                Some("delete") => fields.clear(),
                _ => return Err(unknown_directive(directive)),
            }
            fields.remove(DIRECTIVE);
            return Ok(());
        }
        retain_keys(patch, fields)?;

        let field_type = |name: &str| object_type.field(name).unwrap_or(Type::RAW);
        for (key, value) in patch {
            if let Some(name) = key.strip_prefix(ORDER) {
                self.ordered_list(name, value, patch.get(name), fields, field_type(name))?;
            } else if let Some(name) = key.strip_prefix(DELETE_FROM) {
                if let (Some(Value::Array(items)), Value::Array(removed)) = (fields.get_mut(name), value) {
                    let removed: HashSet<&Value> = removed.iter().collect();
                    items.retain(|item| !removed.contains(item));
                }
            } else if key != RETAIN && !patch.contains_key(&[ORDER, key].concat()) {
                self.field(key, value, fields, field_type(key))?;
            }
        }
        Ok(())
    }

    fn field(&mut self, name: &str, patch: &Value, fields: &mut Fields, field_type: Type) -> Result<(), ApiError> {
        match (fields.get_mut(name), patch) {
            (Some(Value::Object(own)), Value::Object(patch))
                if field_type.patch_strategy() == PatchStrategy::Replace =>
            {
                own.clone_from(patch);
            }
            (Some(Value::Object(own)), Value::Object(patch)) => self.object(patch, own, field_type)?,
            (Some(Value::Array(items)), Value::Array(patch)) => drop(self.list(patch, items, field_type)?),
            _ => match without_directives(patch).filter(|value| !value.is_null()) {
                Some(value) => drop(fields.insert(name.into(), value)),
                None => drop(fields.remove(name)),
            },
        }
        Ok(())
    }

    /// Merges a list that has a `$setElementOrder`.
    fn ordered_list(
        &mut self,
        name: &str,
        order: &Value,
        patch: Option<&Value>,
        fields: &mut Fields,
        list_type: Type,
    ) -> Result<(), ApiError> {
        let not_list = || ApiError::untyped(format!("{ORDER}{name}: expected a list, as for {name}"));
        let order = order.as_array().ok_or_else(not_list)?;
        let patch = patch.map(|patch| patch.as_array().ok_or_else(not_list)).transpose()?;
        let identity = Identity::new(list_type);

        let listed = identity.all(order)?;
        let mut remaining = listed.iter();
        let patched = identity.all(patch.into_iter().flatten().filter(|item| item.get(DIRECTIVE).is_none()))?;
        if !listed.is_empty() && !patched.iter().all(|key| remaining.any(|listed| listed == key)) {
            return Err(ApiError::untyped(format!("The order in patch list {name} doesn't match {ORDER}{name}")));
        }

        let (mut items, before) = match (fields.remove(name), patch) {
            (None, None) => return Ok(()),
            (None, Some(patch)) => (patch.iter().filter_map(without_directives).collect(), Ranks::new()),
            (Some(Value::Array(mut items)), patch) => {
                let before = match patch {
                    Some(patch) => self.list(patch, &mut items, list_type)?,
                    None => ranks(identity.all(&items)?),
                };
                (items, before)
            }
            (Some(_), _) => return Err(not_list()),
        };
        identity.sort(&mut items, &ranks(listed), &before)?;
        fields.insert(name.into(), items.into());
        Ok(())
    }

    /// Merges or replaces a list. Returns the previous order, against which a `$setElementOrder` is resolved.
    fn list(&mut self, patch: &[Value], items: &mut Vec<Value>, list_type: Type) -> Result<Ranks, ApiError> {
        let identity = Identity::new(list_type);
        let before = ranks(identity.all(&*items)?);
        match list_type.patch_strategy() {
            PatchStrategy::Default | PatchStrategy::Replace => *items = patch.to_vec(),
            PatchStrategy::Set => {
                let mut seen = HashSet::new();
                items.extend_from_slice(patch);
                items.retain(|item| seen.insert(item.to_string()));
                identity.sort(items, &ranks(identity.all(patch)?), &before)?;
            }
            PatchStrategy::MergeBy(_) => return self.keyed_list(patch, items, list_type),
        }
        Ok(before)
    }

    fn keyed_list(&mut self, patch: &[Value], items: &mut Vec<Value>, list_type: Type) -> Result<Ranks, ApiError> {
        let identity = Identity::new(list_type);
        let length = items.len();
        let (directives, patch): (Vec<_>, Vec<_>) = patch.iter().partition(|item| item.get(DIRECTIVE).is_some());
        let mut deleted = HashSet::new();
        let mut is_replaced = false;
        for item in directives {
            match item[DIRECTIVE].as_str() {
                Some("delete") => drop(deleted.insert(identity.get(item)?)),
                Some("replace") => is_replaced = true,
                _ => return Err(unknown_directive(&item[DIRECTIVE])),
            }
        }
        items.retain(|item| identity.get(item).is_ok_and(|key| !deleted.contains(&key)));

        let before = ranks(identity.all(&*items)?);
        let patched = identity.all(patch.iter().copied())?;
        if is_replaced {
            *items = patch.into_iter().cloned().collect();
            identity.sort(items, &Ranks::new(), &ranks(patched))?;
            return Ok(before);
        }

        let mut positions = before.clone();
        let mut visited = HashSet::new();
        for (item, key) in patch.into_iter().zip(&patched) {
            let position = *positions.entry(key.clone()).or_insert(items.len());
            if !visited.insert(key) {
                self.revisit(&items[position], key)?;
            }
            match (items.get_mut(position), item) {
                (Some(Value::Object(own)), Value::Object(patch)) => self.object(patch, own, list_type.element())?,
                _ => items.push(item.clone()),
            }
        }
        identity.sort(items, &ranks(patched), &before)?;

        // Upstream reuses the slots of deleted items, so as many new items count as the last of the previous ones.
        positions.retain(|_, position| *position < length);
        Ok(positions)
    }

    fn revisit(&mut self, item: &Value, key: &str) -> Result<(), ApiError> {
        self.revisited_bytes += json_bytes(item);
        if self.revisited_bytes > MAX_REVISITED_BYTES {
            return Err(exceeded(format!("too many items of a list have the key {key:.100}; list each item once")));
        }
        Ok(())
    }
}

/// Identifies the items of a list: by a merge key, or by their values if there is none.
#[derive(Clone, Copy)]
struct Identity(Option<&'static str>);

impl Identity {
    fn new(list_type: Type) -> Self {
        Self(if let PatchStrategy::MergeBy(key) = list_type.patch_strategy() { Some(key) } else { None })
    }

    fn get(self, item: &Value) -> Result<String, ApiError> {
        let Some(key) = self.0 else { return Ok(item.to_string()) };
        let missing = || ApiError::untyped(format!("map: {item} does not contain declared merge key: {key}"));
        item.get(key).map(Value::to_string).ok_or_else(missing)
    }

    fn all<'a>(self, items: impl IntoIterator<Item = &'a Value>) -> Result<Vec<String>, ApiError> {
        items.into_iter().map(|item| self.get(item)).collect()
    }

    /// Sorts the items that the patch lists into its order. Any other item precedes a listed one only if it did so
    /// `before`, which puts new items first.
    fn sort(self, items: &mut Vec<Value>, listed: &Ranks, before: &Ranks) -> Result<(), ApiError> {
        let keyed = self.all(&*items)?.into_iter().zip(items.drain(..));
        let (mut named, mut others): (Vec<_>, Vec<_>) = keyed.partition(|(key, _)| listed.contains_key(key));
        named.sort_by_cached_key(|(key, _)| listed.get(key));
        others.sort_by_cached_key(|(key, _)| before.get(key));

        let mut others = others.into_iter().peekable();
        for (key, item) in named {
            let precedes =
                |(other, _): &(String, Value)| before.get(other).zip(before.get(&key)).is_some_and(|(a, b)| a < b);
            items.extend(std::iter::from_fn(|| others.next_if(precedes)).map(|(_, other)| other));
            items.push(item);
        }
        items.extend(others.map(|(_, other)| other));
        Ok(())
    }
}

fn ranks(identities: Vec<String>) -> Ranks {
    identities.into_iter().enumerate().rev().map(|(position, identity)| (identity, position)).collect()
}

/// Removes the fields that `$retainKeys` does not list. It must list all fields that the patch sets.
fn retain_keys(patch: &Fields, fields: &mut Fields) -> Result<(), ApiError> {
    let Some(retained) = patch.get(RETAIN) else { return Ok(()) };
    let malformed = || ApiError::bad_request("invalid patch format of retainKeys");
    let retained: HashSet<&str> = retained.as_array().ok_or_else(malformed)?.iter().filter_map(Value::as_str).collect();

    let is_directive = |key: &str| key == RETAIN || key.starts_with(DELETE_FROM) || key.starts_with(ORDER);
    if patch.iter().any(|(key, value)| !value.is_null() && !is_directive(key) && !retained.contains(key.as_str())) {
        return Err(malformed());
    }
    fields.retain(|key, _| retained.contains(key.as_str()));
    Ok(())
}

/// Returns the value of a new field: the patch without null fields, and without the objects that have a `$patch`.
fn without_directives(patch: &Value) -> Option<Value> {
    Some(match patch {
        Value::Object(fields) if fields.contains_key(DIRECTIVE) => return None,
        Value::Object(fields) => {
            let set = fields.iter().filter(|(_, value)| !value.is_null());
            set.filter_map(|(key, value)| Some((key.clone(), without_directives(value)?))).collect()
        }
        Value::Array(items) => items.iter().filter_map(without_directives).collect(),
        scalar => scalar.clone(),
    })
}

fn unknown_directive(directive: &Value) -> ApiError {
    ApiError::untyped(format!("unknown patch type: {directive}; set $patch to replace or delete"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::PODS;

    fn patched(object: Value, patch: Value) -> Value {
        let mut object = object;
        apply(&patch, &mut object, Type::from_resource(&PODS)).expect("a patch");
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
        assert_eq!(result["spec"]["containers"][0], json!({"name": "b", "image": "k", "args": ["y"]}));
        let env = json!([{"name": "A", "value": "1"}, {"name": "B", "value": "3"}]);
        assert_eq!(result["spec"]["containers"][1]["env"], env);
        assert_eq!(result["spec"]["tolerations"], json!([{"key": "l"}]));
        assert_eq!(result["metadata"], json!({"labels": {"b": "2"}, "finalizers": ["x/z", "x/y"]}));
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
    fn new_items_come_first_and_unlisted_items_keep_their_position() {
        let list = |names: &str| names.chars().map(|name| json!({"name": name})).collect::<Value>();
        let pod = |names| json!({"spec": {"containers": list(names)}});
        assert_eq!(patched(pod("ab"), pod("n")), pod("nab"));
        assert_eq!(patched(pod("satb"), pod("ba")), pod("stba"));
    }

    #[test]
    fn many_repetitions_of_a_large_item_are_refused() {
        let mut object = json!({"spec": {"containers": [{"name": "a", "image": "i".repeat(100_000)}]}});
        let patch = |count| json!({"spec": {"containers": vec![json!({"name": "a"}); count]}});
        assert_eq!(apply(&patch(2), &mut object, Type::from_resource(&PODS)), Ok(()));
        assert_eq!(apply(&patch(100), &mut object, Type::from_resource(&PODS)).map_err(|error| error.code), Err(413));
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
            assert!(apply(&patch, &mut pod(), Type::from_resource(&PODS)).is_err(), "{patch}");
        }
    }
}
