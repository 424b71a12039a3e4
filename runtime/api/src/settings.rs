//! Decoding of configuration files such as a KubeletConfiguration. It reuses the manifest parser, so that the binary
//! contains only one YAML parser.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::raw::repeated_keys;
use crate::typed::{DecodeError, from_json_loosely};
use crate::yaml;

/// The first error in a configuration file. A retry cannot help until the file changes.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum SettingsError {
    /// The text is not valid YAML.
    #[error("line {line}: {message}")]
    Syntax {
        /// Line of the error.
        line: usize,
        /// Message of the parser.
        message: String,
    },
    /// The file has more than one document.
    #[error("line {line}: a second document is not allowed")]
    SecondDocument {
        /// First line of the second document.
        line: usize,
    },
    /// A mapping has the same key twice.
    #[error("line {line}: {path}: duplicate key")]
    DuplicateKey {
        /// Line of the key.
        line: usize,
        /// Path of the key.
        path: String,
    },
    /// A field is unknown or has the wrong type.
    #[error("line {line}: {error}")]
    Field {
        /// Line of the field.
        line: usize,
        /// The field and its problem.
        error: DecodeError,
    },
}

/// Deserializes one YAML document. An empty file yields the default value, and a key without a value is treated as
/// absent.
pub fn parse_settings<T: DeserializeOwned + Default>(text: &str) -> Result<T, SettingsError> {
    let (documents, syntax_error) = yaml::documents(text);
    if let Some(syntax_error) = syntax_error {
        return Err(SettingsError::Syntax { line: syntax_error.line.unwrap_or(1), message: syntax_error.message });
    }
    let node = match documents.as_slice() {
        [] => return Ok(T::default()),
        [(_, node)] => node,
        [_, (_, second), ..] => return Err(SettingsError::SecondDocument { line: second.line }),
    };
    let mut repeated = Vec::new();
    repeated_keys(node, "", &mut repeated);
    if let Some(path) = repeated.first() {
        return Err(SettingsError::DuplicateKey { line: node.line_of(path), path: path.clone() });
    }
    let mut json = node.to_json();
    drop_nulls(&mut json);
    from_json_loosely(&json).map_err(|error| SettingsError::Field { line: node.line_of(&error.path), error })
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
        assert_eq!(parse_settings("# nothing\n"), Ok(Sample::default()));
        assert_eq!(parse_settings("cpu: 1\nports:\n"), Ok(Sample { cpu: "1".into(), ports: Vec::new() }));
        for (text, expected) in [
            ("cpu: a\nport: 1", "line 2: port: unknown field `port`"),
            ("ports:\n- 1\n- x", "line 3: ports[1]: invalid type"),
            ("cpu: a\ncpu: b", "line 1: cpu: duplicate key"),
            ("cpu: a\n---\ncpu: b", "line 3: a second document"),
        ] {
            let error = parse_settings::<Sample>(text).expect_err(text).to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
