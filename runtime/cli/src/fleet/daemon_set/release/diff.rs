//! Describes the difference between two versions of an object. It never shows the values of a Secret.

use std::collections::{BTreeMap, BTreeSet};

use husk_api::view;
use serde_json::Value;

/// Returns the changes of an object's content, labels and annotations.
pub(super) fn objects(old: &Value, new: &Value) -> Vec<String> {
    let content = |object: &Value| {
        let mut fields = object.as_object().cloned().unwrap_or_default();
        fields.retain(|field, _| !matches!(field.as_str(), "metadata" | "status"));

        let meta = view::meta(object);
        fields.insert("metadata.labels".into(), meta.labels().json().to_value());
        fields.insert("metadata.annotations".into(), meta.annotations().json().to_value());
        Value::Object(fields)
    };
    values(&content(old), &content(new), view::Object::new(new).kind())
}

/// Returns a line for each changed field in a part of an object of this kind, and the changed lines of a text.
pub(super) fn values(old: &Value, new: &Value, kind: &str) -> Vec<String> {
    let [before, after] = [old, new].map(|value| {
        let mut leaves = BTreeMap::new();
        flatten(value, "", &mut leaves);
        leaves
    });

    let mut lines = Vec::new();
    for path in BTreeSet::from_iter(before.keys().chain(after.keys())) {
        match (before.get(path), after.get(path)) {
            (old, new) if old == new => {}
            (_, None) => lines.push(format!("{path}: removed")),
            _ if kind == "Secret" => lines.push(format!("{path}: a new value")),
            (old, Some(new)) if new.contains('\n') || old.is_some_and(|old| old.contains('\n')) => {
                lines.push(format!("{path}:"));
                lines.extend(texts(old.map_or("", String::as_str), new));
            }
            (Some(old), Some(new)) => lines.push(format!("{path}: {old} -> {new}")),
            (None, Some(new)) => lines.push(format!("{path}: {new}")),
        }
    }

    if lines.is_empty() && old != new {
        lines.push("the order of a list, or an empty field".into());
    }
    lines
}

fn flatten(value: &Value, path: &str, leaves: &mut BTreeMap<String, String>) {
    match value {
        Value::Null => {}
        Value::Object(fields) => {
            let dot = if path.is_empty() { "" } else { "." };
            fields.iter().for_each(|(field, value)| flatten(value, &format!("{path}{dot}{field}"), leaves));
        }
        Value::Array(list) => {
            // Unique names keep an insertion from showing as a change of all later items.
            let names = BTreeSet::from_iter(list.iter().filter_map(|item| item["name"].as_str()));
            for (index, item) in list.iter().enumerate() {
                let name = item["name"].as_str().filter(|_| names.len() == list.len());
                flatten(item, &format!("{path}[{}]", name.map_or_else(|| index.to_string(), String::from)), leaves);
            }
        }
        _ => drop(leaves.insert(path.into(), value.as_str().map_or_else(|| value.to_string(), String::from))),
    }
}

/// Returns the lines between the common start and the common end of two texts.
fn texts(old: &str, new: &str) -> Vec<String> {
    let [old, new] = [old, new].map(|text| Vec::from_iter(text.lines()));
    let start = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
    let end = old[start..].iter().rev().zip(new[start..].iter().rev()).take_while(|(old, new)| old == new).count();

    let removed = old[start..old.len() - end].iter().map(|line| format!("- {line}"));
    removed.chain(new[start..new.len() - end].iter().map(|line| format!("+ {line}"))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_shown_unless_they_are_secret() {
        let changes = |kind: &str| {
            let old = json!({"kind": kind, "data": {"gone": "1", "map": "a\nb\nc\n", "port": "1"}});
            objects(&old, &json!({"kind": kind, "data": {"map": "a\nx\nc\n", "port": "2"}}))
        };

        assert_eq!(changes("ConfigMap"), ["data.gone: removed", "data.map:", "- b", "+ x", "data.port: 1 -> 2"]);
        assert_eq!(changes("Secret"), ["data.gone: removed", "data.map: a new value", "data.port: a new value"]);
    }
}
