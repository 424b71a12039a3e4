//! Derives patches and partial configurations from manifests.

use serde_json::{Map, Value, json};

use crate::differential::random::Rng;

/// The fields that identify list items. A partial configuration keeps them.
const KEYS: [&str; 10] =
    ["containerPort", "ip", "mountPath", "name", "port", "protocol", "topologyKey", "type", "uid", "whenUnsatisfiable"];

/// Returns the key by which a strategic merge patch merges the items of a list.
fn merge_key(list: &str, items: &[Value]) -> Option<&'static str> {
    Some(match list {
        "containers" | "env" | "ephemeralContainers" | "initContainers" | "schedulingGates" | "secrets" | "volumes" => {
            "name"
        }
        "conditions" => "type",
        "hostAliases" => "ip",
        "ownerReferences" => "uid",
        "ports" if items.iter().any(|item| item.get("containerPort").is_some()) => "containerPort",
        "ports" if items.iter().all(|item| item.get("port").is_some()) => "port",
        "topologySpreadConstraints" => "topologyKey",
        "volumeMounts" => "mountPath",
        _ => return None,
    })
}

/// Returns a random part of a manifest.
pub(crate) fn part(rng: &mut Rng, value: &Value) -> Value {
    let mut result = value.clone();
    match &mut result {
        Value::Object(fields) => {
            fields.retain(|name, _| KEYS.contains(&name.as_str()) || !rng.one_in(3));
            for (name, field) in fields {
                let is_mergeable = field.as_array().is_none_or(|items| merge_key(name, items).is_some());
                if is_mergeable && !rng.one_in(4) {
                    *field = part(rng, field);
                }
            }
        }
        Value::Array(items) => {
            items.retain(|_| !rng.one_in(3));
            items.iter_mut().for_each(|item| *item = part(rng, item));
        }
        _ => {}
    }
    result
}

/// Returns the JSON pointers of all values below `prefix`.
pub(crate) fn pointers(value: &Value, prefix: &str) -> Vec<String> {
    let children: Vec<(String, &Value)> = match value {
        Value::Object(fields) => fields.iter().map(|(name, field)| (name.replace('/', "~1"), field)).collect(),
        Value::Array(items) => items.iter().enumerate().map(|(index, item)| (index.to_string(), item)).collect(),
        _ => Vec::new(),
    };
    let mut all = Vec::new();
    for (step, child) in children {
        all.push(format!("{prefix}/{step}"));
        all.extend(pointers(child, &format!("{prefix}/{step}")));
    }
    all
}

/// Makes one mistake of the sort that a template does: a null, an empty collection, a repeated item or a typo.
pub(crate) fn spoil(rng: &mut Rng, value: &mut Value) {
    let mut all = pointers(value, "");
    all.retain(|pointer| value.pointer(pointer).is_some_and(|value| value.is_array() || value.is_object()));
    all.retain(|pointer| !pointer.ends_with(|c: char| c.is_ascii_digit()) && pointer != "/metadata");
    if all.is_empty() {
        return;
    }
    match (value.pointer_mut(rng.pick(&all).as_str()).expect("a listed pointer"), rng.below(7)) {
        (Value::Array(items), 0 | 1) => items.extend(items.first().cloned()),
        (Value::Array(items), 2 | 3) => items.clear(),
        (Value::Object(fields), 0) => drop(fields.insert("typo".into(), "1".into())),
        (Value::Object(fields), 1..=3) => fields.clear(),
        (target, 4) => *target = true.into(),
        (target, _) => *target = Value::Null,
    }
}

/// Returns the JSON merge patch from one manifest to another.
pub(crate) fn merge_difference(old: &Value, new: &Value) -> Value {
    let (Value::Object(old), Value::Object(new)) = (old, new) else { return new.clone() };
    let removed = old.keys().filter(|name| !new.contains_key(*name)).map(|name| (name.clone(), Value::Null));
    let changed = new.iter().filter(|(name, value)| old.get(*name) != Some(value));
    let changed =
        changed.map(|(name, value)| (name.clone(), merge_difference(old.get(name).unwrap_or(&Value::Null), value)));
    removed.chain(changed).collect()
}

/// Applies a JSON merge patch.
pub(crate) fn merge(target: &mut Value, patch: &Value) {
    match (target, patch) {
        (Value::Object(fields), Value::Object(patch)) => {
            for (name, value) in patch {
                merge(fields.entry(name).or_insert(Value::Null), value);
            }
            fields.retain(|name, _| patch.get(name) != Some(&Value::Null));
        }
        (target, _) => {
            *target = if patch.is_object() { json!({}) } else { patch.clone() };
            if patch.is_object() {
                merge(target, patch);
            }
        }
    }
}

/// Returns a strategic merge patch from one manifest to another, with the directives that `kubectl apply` uses.
pub(crate) fn strategic_difference(old: &Value, new: &Value) -> Value {
    let (Value::Object(mut patch), Some(new)) = (merge_difference(old, new), new.as_object()) else {
        return new.clone();
    };
    for (name, value) in new.iter().filter(|(name, value)| old[name] != **value) {
        match (&old[name], value) {
            (Value::Array(before), Value::Array(after)) => list_difference(name, before, after, &mut patch),
            (before @ Value::Object(_), Value::Object(after)) => {
                patch[name] = strategic_difference(before, value);
                if name == "strategy" {
                    patch[name]["$retainKeys"] = after.keys().cloned().collect();
                }
            }
            _ => {}
        }
    }
    patch.into()
}

fn list_difference(name: &str, before: &[Value], after: &[Value], patch: &mut Map<String, Value>) {
    if name == "finalizers" {
        let removed = before.iter().filter(|item| !after.contains(item));
        patch.insert("$deleteFromPrimitiveList/finalizers".into(), removed.cloned().collect());
        patch.insert("$setElementOrder/finalizers".into(), after.into());
    }
    let Some(key) = merge_key(name, &[before, after].concat()).filter(|_| !after.is_empty()) else { return };
    let find = |items: &[Value], item: &Value| items.iter().find(|other| other[key] == item[key]).cloned();

    let mut items = Vec::new();
    for item in after.iter().filter(|item| !before.contains(item)) {
        let previous = find(before, item);
        let mut changed =
            previous.as_ref().map_or_else(|| item.clone(), |previous| strategic_difference(previous, item));
        changed[key] = item[key].clone();
        if name == "volumes" && previous.is_some() {
            changed["$retainKeys"] = item.as_object().into_iter().flat_map(Map::keys).cloned().collect();
        }
        items.push(changed);
    }
    let removed = before.iter().filter(|item| find(after, item).is_none());
    items.extend(removed.map(|item| json!({key: item[key], "$patch": "delete"})));

    patch.insert(format!("$setElementOrder/{name}"), after.iter().map(|item| json!({key: item[key]})).collect());
    patch.insert(name.into(), items.into());
}

/// Adds the directives that people write by hand to a partial manifest.
pub(crate) fn add_directives(rng: &mut Rng, patch: &mut Value) {
    for (name, value) in patch.as_object_mut().into_iter().flatten() {
        match value {
            Value::Array(items) if merge_key(name, items).is_some() => {
                items.iter_mut().for_each(|item| add_directives(rng, item));
                match (rng.below(6), items.first_mut()) {
                    (0, _) => items.push(json!({"$patch": "replace"})),
                    (1, Some(Value::Object(first))) => drop(first.insert("$patch".into(), "delete".into())),
                    _ => {}
                }
            }
            Value::Object(_) if !["metadata", "spec", "template"].contains(&name.as_str()) && rng.one_in(6) => {
                value["$patch"] = (*rng.pick(&["replace", "replace", "delete"])).into();
            }
            _ => add_directives(rng, value),
        }
    }
}

/// Returns a JSON patch whose paths and values come from two manifests.
pub(crate) fn operations(rng: &mut Rng, old: &Value, new: &Value) -> Value {
    let operation = |rng: &mut Rng| {
        let name = *rng.pick(&["add", "add", "replace", "replace", "remove", "remove", "test", "copy", "move"]);
        let source = if matches!(name, "add" | "replace") { new } else { old };
        let mut all = pointers(source, "");
        all.retain(|pointer| pointer != "/metadata");
        let from = all.get(rng.below(all.len().max(1)))?;

        let (parent, last) = from.rsplit_once('/')?;
        let is_item = last.parse::<usize>().is_ok();
        let other = format!("{parent}/{}", rng.pick(&["0", "-", "-1", "1"]));
        Some(match name {
            "copy" | "move" if is_item => json!({"op": name, "from": from, "path": other}),
            "copy" | "move" | "remove" => json!({"op": "remove", "path": from}),
            _ => {
                json!({"op": name, "path": if is_item && rng.one_in(2) { &other } else { from }, "value": source.pointer(from)})
            }
        })
    };
    (0..=rng.below(2)).filter_map(|_| operation(rng)).collect()
}
