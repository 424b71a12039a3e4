//! Decoding and validation of a manifest before any of its pods is started.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use crate::decode::{self, Decoded, Document, Reader, decode};
use crate::gates::Gates;
use crate::object::{Object, pod_of};
use crate::problem::Problem;
use crate::validate::{ErrorKind, FieldError, ObjectRules as _, validate_pod_with};
use crate::{DEFAULT_NAMESPACE, default_pod};

/// Decodes a manifest like [`decode`] and validates its objects against the rules of Kubernetes.
///
/// If the result contains errors, the caller must not start any pod.
pub fn check(text: &str, file: &str) -> Decoded {
    validate_documents(decode(text, file), file, &Gates::default())
}

/// Decodes and validates a manifest for an agent, which supports more fields than `husk run`.
pub fn check_for_agent(text: &str, file: &str, gates: &Gates) -> Decoded {
    validate_documents(decode::read(text, file, Reader::Agent), file, gates)
}

/// Decodes and validates a manifest that may also contain objects of other kinds. The agent's API server validates
/// those.
pub fn check_with_others(text: &str, file: &str) -> Decoded {
    validate_documents(decode::read(text, file, Reader::Client), file, &Gates::ALL)
}

fn validate_documents(mut decoded: Decoded, file: &str, gates: &Gates) -> Decoded {
    let mut found = Vec::new();
    let mut first_seen: BTreeMap<(&str, String, String), &Document> = BTreeMap::new();
    for document in &decoded.documents {
        let errors = object_errors(&document.object, gates);
        found.extend(errors.iter().map(|error| problem(document, file, error)));
        let metadata = document.object.metadata();
        let name = metadata.name.clone().unwrap_or_default();
        let namespace = metadata.namespace.clone().unwrap_or_else(|| DEFAULT_NAMESPACE.into());
        if name.is_empty() {
            continue;
        }
        if let Some(first) = first_seen.insert((document.object.kind(), namespace, name.clone()), document) {
            let kind = document.object.kind();
            let message = format!("{kind} {name:?} is already defined at line {}; rename one of them", first.line);
            found.push(problem_at(document, file, "metadata.name", message));
        }
    }
    decoded.errors.extend(found);
    decoded.errors.sort_by_key(|problem| (problem.document, problem.line));
    decoded
}

/// Returns the validation errors of one object. Field paths are relative to that object.
fn object_errors(object: &Object, gates: &Gates) -> Vec<FieldError> {
    match object {
        Object::ConfigMap(object) => return object.validate(),
        Object::Secret(object) => return object.validate(),
        _ => {}
    }
    let Some(mut pod) = pod_of(object) else {
        return vec![error("spec.template", ErrorKind::Required, "")];
    };
    if let (None, Some(prefix)) = (&pod.metadata.name, &pod.metadata.generate_name) {
        // Use a name as long as a generated one, so that length errors are detected.
        pod.metadata.name = Some(format!("{prefix}xxxxx"));
    }
    default_pod(&mut pod);
    let mut errors = validate_pod_with(&pod, gates);
    if object.template().is_none() {
        return errors;
    }
    for error in &mut errors {
        let is_owner_field =
            ["metadata.name", "metadata.namespace", "metadata.generateName"].contains(&error.field.as_str());
        if !is_owner_field {
            error.field = format!("spec.template.{}", error.field);
        }
    }
    errors.extend(workload_errors(object, pod.spec.and_then(|spec| spec.restart_policy).as_deref()));
    errors
}

/// Validates the rules that Kubernetes applies to a workload in addition to those for its pods.
fn workload_errors(object: &Object, restart_policy: Option<&str>) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let policies: &[&str] = match object {
        Object::Job(_) => &["OnFailure", "Never"],
        _ => &["Always"],
    };
    if restart_policy.is_some_and(|policy| !policies.contains(&policy)) {
        let quoted: Vec<String> = policies.iter().map(|policy| format!("\"{policy}\"")).collect();
        let detail = format!("supported values: {}; a {} allows no other", quoted.join(", "), object.kind());
        errors.push(error("spec.template.spec.restartPolicy", ErrorKind::NotSupported, &detail));
    }
    let Some(selector) = selector_of(object) else { return errors };
    let labels = object.template().and_then(|template| template.metadata.as_ref()?.labels.clone()).unwrap_or_default();
    let is_empty = |selector: &LabelSelector| {
        selector.match_labels.as_ref().is_none_or(|labels| labels.is_empty())
            && selector.match_expressions.as_ref().is_none_or(|expressions| expressions.is_empty())
    };
    if is_empty(selector) {
        errors.push(error("spec.selector", ErrorKind::Required, "it selects the workload's pods by label"));
    } else if !selector.match_labels.iter().flatten().all(|(key, value)| labels.get(key) == Some(value)) {
        let detail = "`selector` does not match template `labels`";
        errors.push(error("spec.template.metadata.labels", ErrorKind::Invalid, detail));
    }
    errors
}

/// Returns the selector of a workload kind that requires one.
fn selector_of(object: &Object) -> Option<&LabelSelector> {
    match object {
        Object::Pod(_) | Object::Job(_) | Object::ConfigMap(_) | Object::Secret(_) => None,
        Object::Deployment(object) => Some(&object.spec.selector),
        Object::ReplicaSet(object) => Some(&object.spec.selector),
        Object::DaemonSet(object) => Some(&object.spec.selector),
        Object::StatefulSet(object) => Some(&object.spec.selector),
    }
}

fn error(field: &str, kind: ErrorKind, detail: &str) -> FieldError {
    FieldError { field: field.into(), kind, detail: detail.into() }
}

fn problem(document: &Document, file: &str, error: &FieldError) -> Problem {
    let is_secret = matches!(document.object, Object::Secret(_));
    let value = document.shown(&error.field).filter(|_| !is_secret);
    let value = value.map(|value| format!(" {value}")).unwrap_or_default();
    let detail = match (error.detail.as_str(), error.kind) {
        ("", ErrorKind::Required) => "the field must be set",
        ("", ErrorKind::Duplicate) => "the value is already in use; choose another",
        ("", ErrorKind::NotFound) => "the name is not defined in the pod",
        (detail, _) => detail,
    };
    let message = format!("{}{value}: {detail}", error.kind.label());
    problem_at(document, file, &error.field, message)
}

fn problem_at(document: &Document, file: &str, field: &str, message: String) -> Problem {
    let path = if document.prefix.is_empty() { field.into() } else { format!("{}.{field}", document.prefix) };
    Problem { file: file.into(), document: document.index, line: Some(document.line_of(field)), path, message }
}
