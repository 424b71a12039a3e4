//! Semantic equality of objects.

use serde_json::Value as Json;

use crate::amount;

/// Fields for which `false` is equivalent to unset.
const FLAGS: [&str; 7] = ["hostNetwork", "hostPID", "hostIPC", "readOnly", "stdin", "stdinOnce", "tty"];
/// Fields for which 0 is equivalent to unset.
const NUMBERS: [&str; 3] = ["initialDelaySeconds", "hostPort", "partition"];
/// Fields for which `{}` is equivalent to unset. This does not include `emptyDir: {}`.
const MAPS: [&str; 9] = [
    "resources",
    "limits",
    "requests",
    "overhead",
    "nodeSelector",
    "matchLabels",
    "options",
    "volumeAttributes",
    "userAnnotations",
];
/// Resource lists, whose quantities are compared by value.
const AMOUNTS: [&str; 3] = ["limits", "requests", "overhead"];

/// Returns whether two objects are semantically equal, treating empty values as unset.
pub(super) fn equal<T: serde::Serialize>(a: &T, b: &T) -> bool {
    let json = |object: &T| serde_json::to_value(object).map(normalize).unwrap_or_default();
    json(a) == json(b)
}

/// Returns a text that is the same for two objects exactly if they are [`equal`].
pub(super) fn canonical<T: serde::Serialize>(object: &T) -> String {
    serde_json::to_value(object).map(normalize).unwrap_or_default().to_string()
}

fn normalize(json: Json) -> Json {
    match json {
        Json::Object(entries) => entries
            .into_iter()
            .map(|(key, value)| {
                let value = if AMOUNTS.contains(&key.as_str()) { amounts(value) } else { normalize(value) };
                (key, value)
            })
            .filter(|(key, value)| match value {
                Json::Null => false,
                Json::Bool(flag) => *flag || !FLAGS.contains(&key.as_str()),
                Json::String(text) => !text.is_empty(),
                Json::Array(items) => !items.is_empty(),
                Json::Object(entries) => !entries.is_empty() || !MAPS.contains(&key.as_str()),
                Json::Number(number) => number.as_i64() != Some(0) || !NUMBERS.contains(&key.as_str()),
            })
            .collect(),
        Json::Array(items) => items.into_iter().map(normalize).collect(),
        other => other,
    }
}

/// Rewrites each quantity of a resource list in nano-units, so that `1e3` equals `1k`.
fn amounts(json: Json) -> Json {
    let Json::Object(entries) = json else { return json };
    let exact = |amount: Json| match amount.as_str().and_then(amount::parse) {
        Some(amount) => amount.nanos().to_string().into(),
        None => amount,
    };
    entries.into_iter().map(|(name, amount)| (name, exact(amount))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn empty_values_equal_unset() {
        let table = [
            (json!({"hostPort": 0, "tty": false, "args": [], "nodeSelector": {}}), json!({}), true),
            (json!({"emptyDir": {}}), json!({}), false),
            (json!({"runAsUser": 0}), json!({}), false),
            (json!({"limits": {"cpu": "1e3"}}), json!({"limits": {"cpu": "1k"}}), true),
            (json!({"limits": {"cpu": "1"}}), json!({"limits": {"cpu": "2"}}), false),
            (json!({"resources": {"limits": {}}}), json!({"resources": null}), true),
        ];
        for (a, b, same) in table {
            assert_eq!(equal(&a, &b), same, "{a} {b}");
        }
    }
}
