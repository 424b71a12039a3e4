//! Decoding of request bodies for the API server: one object at a time, without line numbers, and tolerating unknown
//! fields.

use std::borrow::Cow;

use k8s_openapi::api::core::v1::Pod;
use serde_json::Value as Json;

use crate::json_parser;
use crate::lenient::typed_leniently;
use crate::problem::Problem;
use crate::scalar::{Dialect, replace_invalid_bytes};
use crate::schema::{Runner, Struct};
use crate::strict::{self, Finding, FindingKind};
use crate::text::decode_text;
use crate::tree::{Node, repeated_keys};
use crate::validate::{ErrorKind, FieldError};
use crate::yaml::{self, MAX_DEPTH, MAX_VALUES, Parsed, WarningKind};

/// A document as JSON.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RawObject {
    /// The document's content. For a duplicate key, the last value wins.
    pub value: Json,
    /// Paths of duplicate keys, including keys that a later YAML merge key defines with another value.
    pub repeated: Vec<String>,
}

/// Parses one YAML document without a schema.
///
/// # Errors
/// Returns an error if the text is malformed, is too large, or does not contain exactly one document.
pub fn json_of_yaml(text: &str) -> Result<RawObject, Problem> {
    single_document(&yaml::parse(text))
}

/// Like [`json_of_yaml`], but numbers and booleans keep their text, as strings.
pub fn text_json_of_yaml(text: &str) -> Result<RawObject, Problem> {
    single_document(&yaml::parse_as(text, Dialect::Untyped))
}

/// Like [`json_of_yaml`], for a body in any encoding that [`decode_text`] accepts.
///
/// # Errors
/// Also returns an error if bytes outside of comments cannot be decoded.
pub fn json_of_yaml_bytes(bytes: &[u8]) -> Result<RawObject, Problem> {
    let text = decode_text(bytes).map_err(|error| body_problem(format!("it {error}")))?;
    let parsed = yaml::parse(&text);
    match parsed.warning(WarningKind::ReplacedBytes) {
        Some(warning) if std::str::from_utf8(bytes).is_err() => Err(warning.clone()),
        _ => single_document(&parsed),
    }
}

fn single_document(parsed: &Parsed) -> Result<RawObject, Problem> {
    if let Some(error) = parsed.strict_error() {
        return Err(error);
    }
    let [(_, node)] = parsed.documents.as_slice() else {
        return Err(body_problem(format!("found {} documents, expected exactly one", parsed.documents.len())));
    };
    let mut object = RawObject::from_node(node);
    let merged = parsed.warnings.iter().filter(|warning| warning.kind == WarningKind::MergeOrder);
    object.repeated.extend(merged.map(|warning| warning.problem.path.clone()));
    Ok(object)
}

fn body_problem(message: String) -> Problem {
    Problem { file: String::new(), document: 1, line: None, path: String::new(), message }
}

/// Reason why [`parse_json`] rejected its input. A retry cannot help.
#[derive(Debug, thiserror::Error)]
pub enum JsonError {
    /// The input is not UTF-8. [`parse_json`] no longer returns this.
    #[error(transparent)]
    Encoding(#[from] std::str::Utf8Error),
    /// The input is not a single JSON value.
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
    /// The value exceeds a limit.
    #[error("the document is nested deeper than {MAX_DEPTH} or has more than {MAX_VALUES} values")]
    TooLarge,
}

/// Parses one JSON value without a schema. As in Go, each byte of a string that is not UTF-8 becomes U+FFFD.
pub fn parse_json(bytes: &[u8]) -> Result<RawObject, JsonError> {
    let text = &*replace_invalid_bytes(bytes);
    let parse = || json_parser::documents(text).filter(|documents| documents.len() == 1)?.pop().map(|(_, node)| node);
    let object = parse().and_then(|node| match node.into_unique_json() {
        Some(value) => Some(RawObject { value, repeated: Vec::new() }),
        // Only a document with duplicate keys pays for their paths.
        None => parse().map(|node| RawObject::from_node(&node)),
    });
    if let Some(object) = object {
        return Ok(object);
    }

    // Use `serde_json` to produce the error message.
    serde_json::from_str::<serde::de::IgnoredAny>(text)?;
    Err(JsonError::TooLarge)
}

impl RawObject {
    fn from_node(node: &Node) -> Self {
        let mut repeated = Vec::new();
        repeated_keys(node, "", &mut repeated);
        Self { value: node.to_json(), repeated }
    }
}

/// A decoded pod and the diagnostics for its fields.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodReading {
    /// The pod, with known fields only.
    pub pod: Pod,
    /// Paths of unknown fields.
    pub unknown: Vec<String>,
    /// Fields that are accepted but have no effect, as pairs of path and explanation.
    pub without_effect: Vec<(String, String)>,
    /// Fields that are not supported and cannot safely be ignored.
    pub unsupported: Vec<FieldError>,
}

/// Decodes a pod that an agent will run. Fields that have no effect are accepted.
///
/// # Errors
/// Returns the path of a value that has the wrong type.
pub fn read_pod(json: &Json) -> Result<PodReading, Problem> {
    let (known, reading) = review_pod(json)?;
    Ok(PodReading { pod: typed_leniently(&known)?, ..reading })
}

/// Like [`read_pod`], but returns the known fields as JSON, and leaves [`PodReading::pod`] empty.
pub fn review_pod(json: &Json) -> Result<(Cow<'_, Json>, PodReading), Problem> {
    let (known, findings) = strict::read_json(json, Struct::POD, Runner::Agent);
    let mut reading = PodReading::default();
    for Finding { path, kind: what, message, .. } in findings.errors {
        match what {
            FindingKind::Unknown => reading.unknown.push(path),
            FindingKind::Unsupported(reason) => {
                reading.unsupported.push(FieldError { field: path, kind: ErrorKind::Forbidden, detail: reason.into() });
            }
            FindingKind::Other => return Err(Problem { file: String::new(), document: 1, line: None, path, message }),
        }
    }
    reading.without_effect =
        findings.warnings.into_iter().map(|Finding { path, message, .. }| (path, message)).collect();
    Ok((known, reading))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_converts_to_json_and_reports_duplicate_keys() {
        let read = json_of_yaml("a: 1\nb:\n- c: p\n  c: q\na: 2\n").expect("it is YAML");
        assert_eq!(read.value, serde_json::json!({"a": 2, "b": [{"c": "q"}]}));
        assert_eq!(read.repeated, ["b[0].c", "a"]);
        assert!(json_of_yaml("a: [").is_err() && json_of_yaml("a: 1\n---\nb: 2\n").is_err());
    }

    #[test]
    fn json_reports_duplicate_keys() {
        let text = br#"{"a": 1, "b": [{"c": 1, "c": 2}], "a": -1.5, "d": "\u00e9"}"#;
        let read = parse_json(text).expect("it is JSON");
        assert_eq!(read.repeated, ["b[0].c", "a"]);
        assert_eq!(read.value, serde_json::json!({"a": -1.5, "b": [{"c": 2}], "d": "é"}));
        for text in ["", "{", "{} {}", "nul", "\u{1}", "{a: 1}", "a: 1"] {
            assert!(parse_json(text.as_bytes()).is_err(), "{text:?}");
        }
        assert!(parse_json("[".repeat(100_000).as_bytes()).is_err());
        let deep = "[".repeat(MAX_DEPTH + 2) + &"]".repeat(MAX_DEPTH + 2);
        assert!(parse_json(deep.as_bytes()).is_err());
        assert!(parse_json(&[0xff, 0xfe]).is_err());
        assert_eq!(parse_json(b"\"\xe2\x82\"").expect("it is JSON").value, "\u{fffd}\u{fffd}");
    }

    #[test]
    fn unknown_and_unsupported_fields_are_distinguished() {
        let pod = serde_json::json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"},
            "spec": {"bogus": 1, "containers": [{"name": "c", "image": "i", "volumeDevices": [{"name": "d", "devicePath": "/d"}]}],
                "serviceAccountName": "robot"},
        });
        let reading = read_pod(&pod).expect("a pod");
        assert_eq!(reading.unknown, ["spec.bogus"]);
        assert_eq!(reading.unsupported.len(), 1);
        assert_eq!(reading.unsupported[0].field, "spec.containers[0].volumeDevices");
        assert_eq!(reading.pod.spec.map(|spec| spec.containers.len()), Some(1));
        assert!(read_pod(&serde_json::json!({"apiVersion": "v1", "kind": "Pod", "spec": {"containers": 5}})).is_err());
    }
}
