//! Compares `runtime/api/schema/schema.txt` with the OpenAPI documents of the real server.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::differential::servers::Connection;

const TABLE: &str = include_str!("../../../api/schema/schema.txt");

/// Returns the fields whose merge rules differ. Fields that only one side knows belong to another Kubernetes version.
pub(crate) fn differences(upstream: &mut Connection) -> Vec<String> {
    let lines: Vec<Vec<&str>> =
        TABLE.lines().filter(|line| !line.starts_with('#')).map(|line| line.split(' ').collect()).collect();
    let versions: BTreeSet<&str> = lines.iter().filter_map(|words| Some(words[1].rsplit_once('/')?.0)).collect();
    let mut schemas = BTreeMap::new();
    for version in versions {
        let root = if version == "v1" { "api" } else { "apis" };
        upstream.send("GET", &format!("/openapi/v3/{root}/{version}"), "json", "");
        if let Some(Value::Object(found)) = upstream.receive().1.pointer_mut("/components/schemas").map(Value::take) {
            schemas.extend(found.into_iter().map(|(name, schema)| (short(&name), schema)));
        }
    }

    let mut found = Vec::new();
    let mut compared = 0;
    for words in &lines {
        let Some(schema) = schemas.get(words[0]) else { continue };
        if words[2] != schema["x-kubernetes-map-type"].as_str().unwrap_or("granular") {
            found.push(format!("{} is not {}", words[0], words[2]));
        }
        for field in &words[3..] {
            let parts: Vec<&str> = field.split(':').chain(["", ""]).collect();
            let Some(property) = schema["properties"].get(parts[0]) else { continue };
            let expected = rules(property, &schemas);
            if parts[4..6] != expected {
                found.push(format!("{}.{} is {expected:?}, not {:?}", words[0], parts[0], &parts[4..6]));
            }
            compared += 1;
        }
    }
    assert!(compared > 1500, "only {compared} fields were compared");
    found
}

/// Returns the last three parts of a type's name, as in `core.v1.Pod`.
fn short(name: &str) -> String {
    let parts: Vec<&str> = name.split('.').collect();
    parts[parts.len().saturating_sub(3)..].join(".")
}

/// Returns the relation and the patch strategy of a field, in the table's notation.
fn rules(property: &Value, schemas: &BTreeMap<String, Value>) -> [String; 2] {
    let extension = |name: &str| property[format!("x-kubernetes-{name}")].as_str().unwrap_or_default();
    let patch = match (extension("patch-strategy"), extension("patch-merge-key")) {
        ("replace", _) => "Replace",
        (strategy, _) if !strategy.contains("merge") => "",
        (_, "") => "Set",
        (_, key) => key,
    };

    let key = |name: &Value| {
        let name = name.as_str().unwrap_or_default();
        let item = property["items"]["allOf"][0]["$ref"].as_str().or(property["items"]["$ref"].as_str());
        let default = schemas[&short(item.unwrap_or_default())]["properties"][name].get("default");
        default.map_or(name.to_owned(), |default| format!("{name}={default}"))
    };
    let relation = match (extension("list-type"), extension("map-type")) {
        ("map", _) => {
            let keys = property["x-kubernetes-list-map-keys"].as_array().into_iter().flatten();
            Vec::from_iter(keys.map(key).collect::<BTreeSet<_>>()).join(",")
        }
        ("set", _) => "Set".into(),
        (_, "granular") => "Granular".into(),
        (_, "atomic") => "Atomic".into(),
        _ if property["type"] == "array" => "Atomic".into(),
        _ => String::new(),
    };
    [relation, patch.into()]
}
