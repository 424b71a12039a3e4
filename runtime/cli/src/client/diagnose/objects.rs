//! Removes the fields of API objects that can hold credentials.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;

use super::forms::is_sensitive;
use super::redactor::{REDACTED, Redactor};

/// The annotations whose values are kept. Others may hold anything, such as a copy of the whole object.
const SAFE_ANNOTATIONS: &[&str] =
    &["deployment.kubernetes.io/revision", "husk.dev/update-status", "kubernetes.io/config.source"];
/// The fields that identify an object. They are kept even if a Secret has the same value, such as a user name.
const IDENTIFIERS: &[&str] = &["apiVersion", "kind", "name", "namespace"];
/// Length from which the value of any environment variable counts as a possible credential.
const LONG_VALUE: usize = 12;

/// Adds the values of a list of Secrets to `redactor`.
pub(super) fn collect_secrets(list: &Value, redactor: &mut Redactor) {
    let secrets = list["items"].as_array().into_iter().flatten();
    let data = secrets.filter_map(|secret| secret["data"].as_object()).flat_map(|data| data.values());
    for encoded in data.filter_map(Value::as_str) {
        redactor.add_secret(&BASE64_STANDARD.decode(encoded).unwrap_or_default());
    }
}

/// Removes the values that may be credentials because of their field. Those that are likely to be one are added to
/// `redactor`, because a container may print them.
pub(super) fn strip(value: &mut Value, redactor: &mut Redactor) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| strip(item, redactor)),
        Value::Object(fields) => {
            fields.remove("managedFields");
            for (key, field) in fields {
                strip_field(key, field, redactor);
            }
        }
        _ => {}
    }
}

fn strip_field(key: &str, field: &mut Value, redactor: &mut Redactor) {
    match (key, field) {
        ("annotations", Value::Object(annotations)) => {
            let others = annotations.iter_mut().filter(|(name, _)| !SAFE_ANNOTATIONS.contains(&name.as_str()));
            others.for_each(|(_, value)| *value = REDACTED.into());
        }
        ("data" | "binaryData", Value::Object(data)) => {
            for (name, value) in data {
                remove(value, is_sensitive(name), redactor);
            }
        }
        ("env" | "httpHeaders", Value::Array(variables)) => {
            for variable in variables {
                let has_sensitive_name = variable["name"].as_str().is_some_and(is_sensitive);
                if let (Some(name), Some(value)) = (variable["name"].as_str(), variable["value"].as_str()) {
                    // This is the form in which a program prints its environment.
                    redactor.insert(&format!("{name}={value}"));
                }
                if let Some(value) = variable.get_mut("value") {
                    let is_long = value.as_str().is_some_and(|text| text.len() >= LONG_VALUE);
                    remove(value, has_sensitive_name || is_long, redactor);
                }
            }
        }
        ("command" | "args", Value::Array(words)) => {
            let line: Vec<&str> = words.iter().filter_map(Value::as_str).collect();
            redactor.add_recognized(&line.join(" "));
            // The name of the program is kept, unless a whole command line was mistakenly put in its place.
            let program = line.first().filter(|_| key == "command");
            let misplaced = program.and_then(|program| program.split_once(char::is_whitespace));
            misplaced.inspect(|(_, arguments)| redactor.insert(arguments));
            let kept = usize::from(program.is_some() && misplaced.is_none());
            words.iter_mut().skip(kept).for_each(|word| *word = REDACTED.into());
        }
        ("httpGet", action) => {
            if let Some((path, query)) = action["path"].as_str().and_then(|path| path.split_once('?')) {
                redactor.add(query);
                action["path"] = format!("{path}?{REDACTED}").into();
            }
            strip(action, redactor);
        }
        (_, field) => strip(field, redactor),
    }
}

fn remove(value: &mut Value, is_credential: bool, redactor: &mut Redactor) {
    let text = value.as_str().unwrap_or_default();
    if is_credential {
        redactor.add(text);
    } else {
        redactor.add_recognized(text);
    }
    *value = REDACTED.into();
}

/// Redacts all strings. Without `keeps_messages`, messages are removed entirely, because they can quote a container's
/// output.
pub(super) fn redact(value: &mut Value, redactor: &Redactor, keeps_messages: bool) {
    match value {
        Value::String(text) => *text = redactor.redact(text),
        Value::Array(items) => items.iter_mut().for_each(|item| redact(item, redactor, keeps_messages)),
        Value::Object(fields) => {
            for (key, field) in fields.iter_mut().filter(|(key, _)| !IDENTIFIERS.contains(&key.as_str())) {
                if key == "message" && !keeps_messages {
                    *field = REDACTED.into();
                } else {
                    redact(field, redactor, keeps_messages);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pod_keeps_its_structure_without_values() {
        let pod = |token: &str, mode: &str, flag: &str, copy: &str, message: &str| {
            let env = json!([{"name": "TOKEN", "value": token}, {"name": "MODE", "value": mode}, {"name": "FROM"}]);
            json!({
                "metadata": {"name": "abcd", "annotations": {"copy": copy, "kubernetes.io/config.source": "file"}},
                "spec": {"containers": [{"command": ["app", flag], "args": [flag], "env": env}]},
                "status": {"message": message},
            })
        };
        let (mut value, mut redactor) =
            (pod("abcd", "fast", "--password=efgh", "{}", "abcd efgh fast"), Redactor::default());
        strip(&mut value, &mut redactor);
        redact(&mut value, &redactor, true);
        assert_eq!(value, pod(REDACTED, REDACTED, REDACTED, REDACTED, "[redacted] [redacted] fast"));
        redact(&mut value, &redactor, false);
        assert_eq!(value["status"]["message"], REDACTED);
    }

    #[test]
    fn misplaced_command_line_is_removed() {
        let (mut container, mut redactor) = (json!({"command": ["mysql -pabcd"]}), Redactor::default());
        strip(&mut container, &mut redactor);
        assert_eq!(container, json!({"command": [REDACTED]}));
        assert_eq!(redactor.redact("mysql -pabcd: not found"), "mysql [redacted]: not found");
    }

    #[test]
    fn secret_is_known_in_both_encodings() {
        let (mut list, mut redactor) = (json!({"items": [{"data": {"pin": "aHVudGVyMg=="}}, {}]}), Redactor::default());
        collect_secrets(&list, &mut redactor);
        strip(&mut list, &mut redactor);
        assert_eq!(list["items"][0], json!({"data": {"pin": REDACTED}}));
        assert_eq!(redactor.redact("hunter2 aHVudGVyMg=="), "[redacted] [redacted]");
    }
}
