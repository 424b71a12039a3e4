//! Files of settings, such as a KubeletConfiguration: read as manifests are, so that a board has one reader of YAML and not two.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::raw::repeated_keys;
use crate::typed::from_json_loosely;
use crate::yaml;

/// Reads one YAML document into a type. A file without any, and a key without a value, say nothing.
///
/// # Errors
/// The first mistake, with its line and its field.
pub fn settings<T: DeserializeOwned + Default>(text: &str) -> Result<T, String> {
    let (documents, stop) = yaml::documents(text);
    if let Some(stop) = stop {
        return Err(format!("line {}: {}", stop.line.unwrap_or(1), stop.message));
    }
    let node = match documents.as_slice() {
        [] => return Ok(T::default()),
        [(_, node)] => node,
        [_, (_, second), ..] => return Err(format!("line {}: a second document, and there must be one", second.line)),
    };
    let mut repeated = Vec::new();
    repeated_keys(node, "", &mut repeated);
    if let Some(path) = repeated.first() {
        return Err(format!("line {}: {path}: it is there twice", node.line_of(path)));
    }
    let mut json = node.to_json();
    drop_nulls(&mut json);
    from_json_loosely(&json).map_err(|misfit| format!("line {}: {misfit}", node.line_of(&misfit.path)))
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
    fn settings_are_read_as_people_write_them_and_a_mistake_has_its_line() {
        assert_eq!(settings("# nothing\n"), Ok(Sample::default()));
        assert_eq!(settings("cpu: 1\nports:\n"), Ok(Sample { cpu: "1".into(), ports: Vec::new() }));
        for (text, expected) in [
            ("cpu: a\nport: 1", "line 2: port: unknown field `port`"),
            ("ports:\n- 1\n- x", "line 3: ports[1]: invalid type"),
            ("cpu: a\ncpu: b", "line 1: cpu: it is there twice"),
            ("cpu: a\n---\ncpu: b", "line 3: a second document"),
        ] {
            let error = settings::<Sample>(text).expect_err(text);
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
