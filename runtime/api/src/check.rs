//! Decoding and validation of a manifest before any of its pods is started.

use std::collections::BTreeMap;
use std::hash::{Hash as _, Hasher as _};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use crate::decode::{self, Decoded, Document, NetworkDocument, Reader};
use crate::defaults::{default_endpoint_slice, default_endpoints, default_network_policy};
use crate::gates::Gates;
use crate::network::{NetworkObjects, prepare_service};
use crate::problem::Problem;
use crate::schema::{Kind, Runner};
use crate::tree::Node;
use crate::typed::typed;
use crate::typed_object::{Object, pod_of};
use crate::validate::{ErrorKind, FieldError, ObjectRules, validate_pod_with};
use crate::{DEFAULT_NAMESPACE, Written, default_pod};

/// Decodes a manifest like [`decode`](crate::decode()) and validates its objects against the rules of Kubernetes.
///
/// If the result contains errors, the caller must not start any pod.
pub fn check(text: &str, file: &str) -> Decoded {
    check_manifest(text, file).0
}

/// Decodes and validates a manifest like [`check`], and also returns its valid network objects.
pub fn check_manifest(text: &str, file: &str) -> (Decoded, NetworkObjects) {
    read_and_validate(text, file, Reader::Command, &Gates::default())
}

/// Decodes and validates a manifest for an agent that has no API server. Network objects such as Services are skipped
/// with a warning. [`crate::manifest::Reader`] reads all kinds.
pub fn check_for_agent(text: &str, file: &str, gates: &Gates) -> Decoded {
    read_and_validate(text, file, Reader::Agent, gates).0
}

/// Decodes and validates a manifest that may also contain objects of other kinds. The agent's API server validates
/// those.
pub fn check_with_others(text: &str, file: &str) -> Decoded {
    read_and_validate(text, file, Reader::Client, &Gates::ALL).0
}

fn read_and_validate(text: &str, file: &str, reader: Reader, gates: &Gates) -> (Decoded, NetworkObjects) {
    validate(decode::read(text, file, reader), file, gates, &|_| true)
}

/// Decodes and validates one object of a kind that has a schema. `is_reported` selects the validation errors.
pub(crate) fn check_object(
    written: &Written,
    kind: &Kind,
    file: &str,
    runner: Runner,
    gates: &Gates,
    is_reported: &dyn Fn(&&FieldError) -> bool,
) -> (Decoded, NetworkObjects) {
    validate(decode::read_object(written, kind, file, runner), file, gates, is_reported)
}

/// Locates a validation error in the text of an object.
pub(crate) fn field_problem(written: &Written, kind: &'static str, file: &str, error: &FieldError) -> Problem {
    Source { file, index: written.index, prefix: &written.prefix, node: &written.node, kind }.problem(error)
}

fn validate(
    read: (Decoded, Vec<NetworkDocument>),
    file: &str,
    gates: &Gates,
    is_reported: &dyn Fn(&&FieldError) -> bool,
) -> (Decoded, NetworkObjects) {
    let (mut decoded, network_documents) = read;
    let mut names = Names::new();
    for Document { index, prefix, node, object, .. } in &decoded.documents {
        let source = Source { file, index: *index, prefix, node, kind: object.kind() };
        decoded
            .errors
            .extend(object_errors(object, gates).iter().filter(is_reported).map(|error| source.problem(error)));
        decoded.errors.extend(source.duplicate_name(object.metadata(), &mut names));
    }
    let mut network = NetworkObjects::default();
    for NetworkDocument { index, prefix, node, kind, json } in network_documents {
        let source = Source { file, index, prefix: &prefix, node: &node, kind };
        let mut duplicate = None;
        let identify = &mut |metadata: &mut ObjectMeta| {
            source.complete_identity(metadata);
            duplicate = source.duplicate_name(metadata, &mut names);
        };

        let errors = match kind {
            "Service" => add_valid(&mut network.services, &json, identify, |service| {
                service.status = None;
                prepare_service(service, None);
            }),
            "Endpoints" => add_valid(&mut network.endpoints, &json, identify, default_endpoints),
            "EndpointSlice" => add_valid(&mut network.endpoint_slices, &json, identify, default_endpoint_slice),
            _ => add_valid(&mut network.policies, &json, identify, default_network_policy),
        };
        decoded.errors.extend(errors.iter().filter(is_reported).map(|error| source.problem(error)));
        decoded.errors.extend(duplicate);
    }
    decoded.errors.sort_by_key(|problem| (problem.document, problem.line));
    (decoded, network)
}

/// Completes a network object. Adds it to `objects` if it is valid, and otherwise returns its errors.
fn add_valid<T: DeserializeOwned + ObjectRules + k8s_openapi::Metadata<Ty = ObjectMeta>>(
    objects: &mut Vec<T>,
    json: &Json,
    identify: &mut dyn FnMut(&mut ObjectMeta),
    default: fn(&mut T),
) -> Vec<FieldError> {
    let mut object: T = match typed(json) {
        Ok(object) => object,
        Err((path, message)) => return vec![error(&path, ErrorKind::Invalid, &message)],
    };
    identify(object.metadata_mut());
    default(&mut object);

    let errors = object.validate();
    objects.extend(errors.is_empty().then_some(object));
    errors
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
    if let (None, Some(prefix)) =
        (pod.metadata.name.as_ref().filter(|name| !name.is_empty()), &pod.metadata.generate_name)
    {
        // Use a name as long as a generated one, so that length errors are detected.
        pod.metadata.name = Some(format!("{prefix}xxxxx"));
    }
    default_pod(&mut pod);
    if let Some(spec) = &mut pod.spec
        && spec.service_account_name.as_deref().is_none_or(str::is_empty)
    {
        // The API's admission sets this before validation, and a `serviceAccountToken` projection requires it.
        spec.service_account_name = Some("default".into());
    }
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

/// Parts of the paths at which users write passwords. No message quotes such a value.
const FREE_TEXT: [&str; 6] = [".env[", "annotations[", "args[", "command[", "data[", "httpHeaders["];

/// The line on which each kind, namespace and name was last defined.
type Names = BTreeMap<(&'static str, String, String), usize>;

/// The position and the parsed text of an object in a manifest.
struct Source<'a> {
    file: &'a str,
    index: usize,
    prefix: &'a str,
    node: &'a Node,
    kind: &'static str,
}

impl Source<'_> {
    /// Sets the namespace if it is missing, and resolves `generateName` with a suffix derived from the position.
    fn complete_identity(&self, metadata: &mut ObjectMeta) {
        metadata.namespace.take_if(|namespace| namespace.is_empty());
        metadata.namespace.get_or_insert_with(|| DEFAULT_NAMESPACE.into());
        if let (None, Some(prefix)) = (&metadata.name, &metadata.generate_name) {
            let mut hasher = fnv::FnvHasher::default();
            (self.file, self.index, self.prefix).hash(&mut hasher);
            metadata.name = Some(format!("{prefix}{:05x}", hasher.finish() & 0xf_ffff));
        }
    }

    /// Records the object's name. Returns an error if an earlier object of the same kind has it.
    fn duplicate_name(&self, metadata: &ObjectMeta, names: &mut Names) -> Option<Problem> {
        let name = metadata.name.as_ref().filter(|name| !name.is_empty())?;
        let namespace = metadata.namespace.clone().unwrap_or_else(|| DEFAULT_NAMESPACE.into());
        let line = names.insert((self.kind, namespace, name.clone()), self.node.line)?;
        let message = format!("{} {name:?} is already defined at line {line}; rename one of them", self.kind);
        Some(self.problem_at("metadata.name", message))
    }

    fn problem(&self, error: &FieldError) -> Problem {
        let may_be_secret = self.kind == "Secret" || FREE_TEXT.iter().any(|field| error.field.contains(field));
        let value = self.node.display_value(&error.field).filter(|_| !may_be_secret);
        let value = value.map(|value| format!(" {value}")).unwrap_or_default();
        let detail = match (error.detail.as_str(), error.kind) {
            ("", ErrorKind::Required) => "the field must be set",
            ("", ErrorKind::Duplicate) => "the value is already in use; choose another",
            ("", ErrorKind::NotFound) => "the name is not defined in the pod",
            (detail, _) => detail,
        };
        self.problem_at(&error.field, format!("{}{value}: {detail}", error.kind.label()))
    }

    fn problem_at(&self, field: &str, message: String) -> Problem {
        let path = if self.prefix.is_empty() { field.into() } else { format!("{}.{field}", self.prefix) };
        Problem { file: self.file.into(), document: self.index, line: Some(self.node.line_of(field)), path, message }
    }
}
