//! Decoding of configuration files such as a KubeletConfiguration. It reuses the manifest parser, so that the binary
//! contains only one YAML parser.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::raw::repeated_keys;
use crate::typed::from_json_loosely;
use crate::yaml;

/// Deserializes one YAML document. An empty file yields the default value, and a key without a value is treated as
/// absent.
///
/// # Errors
/// Returns the first error, with its line and field path.
pub fn settings<T: DeserializeOwned + Default>(text: &str) -> Result<T, String> {
    let (documents, stop) = yaml::documents(text);
    if let Some(stop) = stop {
        return Err(format!("line {}: {}", stop.line.unwrap_or(1), stop.message));
    }
    let node = match documents.as_slice() {
        [] => return Ok(T::default()),
        [(_, node)] => node,
        [_, (_, second), ..] => return Err(format!("line {}: a second document is not allowed", second.line)),
    };
    let mut repeated = Vec::new();
    repeated_keys(node, "", &mut repeated);
    if let Some(path) = repeated.first() {
        return Err(format!("line {}: {path}: duplicate key", node.line_of(path)));
    }
    let mut json = node.to_json();
    drop_nulls(&mut json);
    from_json_loosely(&json).map_err(|error| format!("line {}: {error}", node.line_of(&error.path)))
}

fn drop_nulls(json: &mut Value) {
    if let Value::Object(fields) = json {
        fields.retain(|_, value| !value.is_null());
        fields.values_mut().for_each(drop_nulls);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct Sample {
        cpu: String,
        ports: Vec<u16>,
    }

    #[test]
    fn decodes_leniently_and_reports_error_lines() {
        assert_eq!(settings("# nothing\n"), Ok(Sample::default()));
        assert_eq!(settings("cpu: 1\nports:\n"), Ok(Sample { cpu: "1".into(), ports: Vec::new() }));
        for (text, expected) in [
            ("cpu: a\nport: 1", "line 2: port: unknown field `port`"),
            ("ports:\n- 1\n- x", "line 3: ports[1]: invalid type"),
            ("cpu: a\ncpu: b", "line 1: cpu: duplicate key"),
            ("cpu: a\n---\ncpu: b", "line 3: a second document"),
        ] {
            let error = settings::<Sample>(text).expect_err(text);
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
