//! The objects through which a client submits a settings document, to a cluster or to the API of one node.

use husk_api::internal::json::text;
use husk_api::replica::{DEVICE, SETTINGS, SETTINGS_ATTEMPT, SETTINGS_KEY};
use husk_images::internal::digest;
use serde_json::{Value, json};

/// Returns the name and the content of the Secret for a signed file. A document may hold passwords, so it is not in an
/// annotation, which every reader of Nodes would see.
pub fn settings_secret(version: u64, file: &Value) -> (String, Value) {
    let content = file.to_string();
    let name = format!("settings-{version}-{}", &digest(content.as_bytes()).hex()[..12]);

    let secret = json!({"metadata": {"name": name}, "immutable": true, "stringData": {SETTINGS_KEY: content}});
    (name, secret)
}

/// Returns the annotations that make a Node try the document in a Secret.
pub fn settings_annotations(node: &Value, secret: &str) -> Value {
    let annotations = &node["metadata"]["annotations"];
    let report: Value = serde_json::from_str(text(&annotations[DEVICE])).unwrap_or_default();

    // A node may miss a withdrawal, so only a new number makes it repeat a trial.
    let requested = text(&annotations[SETTINGS_ATTEMPT]).parse().unwrap_or(0);
    let last = report["settings"]["attempt"].as_u64().unwrap_or(0).max(requested);
    json!({SETTINGS: secret, SETTINGS_ATTEMPT: last.saturating_add(1).to_string()})
}
