//! Checks the configuration file of an agent.

use std::path::Path;

use husk_agent::Configuration;
use husk_api::Problem;
use serde_json::Value;

use crate::manifest::file_problem;

/// Returns whether a file is meant as a configuration, even if it has mistakes. Its `kind` is optional.
pub(super) fn is_meant(text: &str) -> bool {
    let is_marked = |json: &Value| {
        json["kind"] == "KubeletConfiguration"
            || json["apiVersion"].as_str().is_some_and(|version| version.starts_with("kubelet.config."))
                && json["kind"] != "CredentialProviderConfig"
            || json["kind"].is_null() && json.get("husk").is_some()
            || has_only_settings(json)
    };

    match husk_api::written(text, "") {
        Ok(objects) => !objects.is_empty() && objects.iter().all(|object| is_marked(&object.json)),
        Err(_) => {
            husk_api::parse_settings(text).is_ok_and(|json| is_marked(&json)) || Configuration::from_yaml(text).is_ok()
        }
    }
}

/// Returns whether a document has a field of a configuration, and none by which a manifest is known.
fn has_only_settings(json: &Value) -> bool {
    let keys = || json.as_object().into_iter().flat_map(|fields| fields.keys());
    let is_manifest = keys().any(|key| ["apiVersion", "kind", "metadata", "spec"].contains(&key.as_str()));
    !is_manifest && keys().any(|key| Configuration::resembles_field(key))
}

/// Reads a configuration as the agent does, and returns it with its warnings. It opens none of the node's files.
pub(super) fn check(text: &str, path: &Path) -> Result<(Configuration, Vec<Problem>), Problem> {
    let configuration = Configuration::from_yaml(text).map_err(|error| file_problem(path, error.to_string()))?;
    configuration.check_spelling().map_err(|error| file_problem(path, error.to_string()))?;

    let warnings = configuration.warnings().iter().cloned().chain(configuration.gates().1);
    let warnings = warnings.map(|warning| file_problem(path, warning)).collect();
    Ok((configuration, warnings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faulty_configuration_needs_no_kind() {
        for text in ["maxPods: many", "maxPod: 3", "cgroupDriver: systemd\nevictionHard: {memroy: 1}"] {
            assert!(is_meant(text), "{text}");
        }
        for text in ["metadata: {name: web}\nport: 80", "containers: []"] {
            assert!(!is_meant(text), "{text}");
        }
    }
}
