//! Decoding of a pod that ignores unknown fields.

use k8s_openapi::api::core::v1::Pod;
use serde_json::Value as Json;

use crate::problem::Problem;
use crate::schema::{Runner, Struct};
use crate::strict::{self, FindingKind};
use crate::typed::typed;

/// Reads a pod from JSON leniently: unknown fields are dropped, and a pod may lack what a valid one needs.
///
/// # Errors
///
/// A value of the wrong type, with its path.
pub fn pod_from_json(json: &Json) -> Result<Pod, Problem> {
    let (strict, findings) = strict::read_json(json, Struct::POD, Runner::Standalone);
    let problem = |path, message| Problem { file: String::new(), document: 1, line: None, path, message };
    if findings.has_type_errors {
        let wrong = findings.errors.into_iter().find(|found| found.kind != FindingKind::Unknown);
        let (path, message) = wrong.map(|found| (found.path, found.message)).unwrap_or_default();
        return Err(problem(path, message));
    }
    typed_leniently(&strict)
}

/// Deserializes a pod from the JSON produced by the schema walk.
pub(crate) fn typed_leniently(json: &Json) -> Result<Pod, Problem> {
    let problem = |(path, message)| Problem { file: String::new(), document: 1, line: None, path, message };
    typed(json).map_err(problem)
}
