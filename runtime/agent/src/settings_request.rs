//! The objects through which a client submits a settings document, to a cluster or to the API of one node.

use husk_api::Settings;
use husk_api::json::text;
use husk_api::replica::{DEVICE, SETTINGS, SETTINGS_ATTEMPT, SETTINGS_KEY};
use husk_images::Digest;
use husk_images::bundle::Document;
use serde_json::{Value, json};

/// Returns the name and the content of the Secret for a signed file. A document may hold passwords, so it is not in an
/// annotation, which every reader of Nodes would see.
pub fn settings_secret(version: u64, file: &Value) -> (String, Value) {
    let content = file.to_string();
    let name = format!("settings-{version}-{}", &Digest::of(content.as_bytes()).hex()[..12]);

    let secret = json!({"metadata": {"name": name}, "immutable": true, "stringData": {SETTINGS_KEY: content}});
    (name, secret)
}

/// Returns the paths of the settings that a document overrides, such as `husk.cluster.relay` and `board.wifi`.
pub fn settings_fields(document: &Document) -> Vec<String> {
    let parse = |text: &Option<String>| Some(Settings::parse_untyped(text.as_ref()?).ok()?.json_mut().take());
    let mut paths = Vec::new();
    add_fields("", &parse(&document.configuration).unwrap_or_default(), &mut paths);

    // A section of a board is replaced as a whole.
    if let Some(Value::Object(sections)) = parse(&document.board) {
        paths.extend(sections.keys().map(|section| format!("board.{section}")));
    }
    if !document.extension.servers.is_empty() {
        paths.push("servers".into());
    }
    paths
}

fn add_fields(prefix: &str, mapping: &Value, paths: &mut Vec<String>) {
    for (name, value) in mapping.as_object().into_iter().flatten() {
        match value {
            Value::Null => {}
            Value::Object(_) => add_fields(&format!("{prefix}{name}."), value, paths),
            _ => paths.push(format!("{prefix}{name}")),
        }
    }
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

#[cfg(test)]
mod tests {
    use husk_images::bundle::Extension;

    use super::*;

    #[test]
    fn fields_are_those_that_override() {
        let document = Document {
            configuration: Some("{husk: {cluster: {relay: 'a:1'}, logs: {}, otlp: null}, maxPods: 7}".into()),
            board: Some("wifi: {ssid: plant}".into()),
            extension: Extension { servers: vec!["https://a.example".into()], ..Extension::default() },
            ..Document::default()
        };
        assert_eq!(settings_fields(&document), ["husk.cluster.relay", "maxPods", "board.wifi", "servers"]);
        assert!(settings_fields(&Document::default()).is_empty());
    }
}
