//! Validation of objects other than pods: namespaces, nodes, ConfigMaps, Secrets, events, leases and disruption
//! budgets.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1 as k8s;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::errors::{Errors, FieldError, Path};
use super::{metadata, names, resources, update};
use crate::placement::selector;
use crate::typed::{DecodeError, from_json};
use crate::view;

/// Maximum total size of the data in a ConfigMap or Secret.
const MAX_DATA_BYTES: usize = 1 << 20;
const IMMUTABLE: &str = "field is immutable when `immutable` is set";

/// The Kubernetes validation rules for one object kind.
pub trait ObjectRules: Sized {
    /// Returns the errors that prevent the object from being created.
    fn validate(&self) -> Vec<FieldError> {
        let mut errors = Errors::default();
        validate_metadata(self.object_meta(), &mut errors);
        self.rules(&mut Report(&mut errors));
        errors.into_sorted()
    }

    /// Returns the errors that prevent the object from replacing `old`.
    fn validate_update(&self, old: &Self) -> Vec<FieldError> {
        let mut errors = Errors::default();
        update::object_meta(old.object_meta(), self.object_meta(), &Path::new("metadata"), &mut errors);
        self.rules(&mut Report(&mut errors));
        self.update_rules(old, &mut Report(&mut errors));
        errors.into_sorted()
    }

    /// Validates the JSON of a new object, or of one that replaces `old`.
    fn validate_json(new: &Value, old: Option<&Value>) -> Result<Vec<FieldError>, DecodeError>
    where
        Self: DeserializeOwned,
    {
        let old = old.map(from_json::<Self>).transpose()?;
        let new = from_json::<Self>(new)?;
        Ok(match &old {
            Some(old) => new.validate_update(old),
            None => new.validate(),
        })
    }

    /// Returns the object's metadata.
    fn object_meta(&self) -> &ObjectMeta;

    /// Checks the kind-specific rules that apply both on creation and on update.
    fn rules(&self, _report: &mut Report<'_>) {}

    /// Checks the kind-specific rules that apply only on update.
    fn update_rules(&self, _old: &Self, _report: &mut Report<'_>) {}
}

/// Sink for validation errors.
pub struct Report<'a>(pub(super) &'a mut Errors);

/// Validates metadata without requiring a namespace. The caller, which knows the resource's scope, checks that.
pub(super) fn validate_metadata(metadata: &ObjectMeta, errors: &mut Errors) {
    let mut metadata = metadata.clone();
    metadata.namespace.get_or_insert_with(|| crate::DEFAULT_NAMESPACE.into());
    metadata::validate(&metadata, &Path::new("metadata"), errors);
}

/// Checks that `metadata.name` is an RFC 1123 label.
pub(super) fn name_is_label(name: &str, errors: &mut Errors) {
    // A name that is not even a valid subdomain has already been reported.
    if !name.is_empty() && names::subdomain(name).is_empty() {
        errors.invalid_all(&Path::new("metadata.name"), names::label(name));
    }
}

pub(super) fn namespace(object: &Value, errors: &mut Errors) {
    let namespace = view::Namespace::new(object);
    name_is_label(namespace.meta().name(), errors);

    for (index, name) in namespace.spec().finalizers().enumerate() {
        let path = Path::new("spec.finalizers").index(index);
        errors.invalid_all(&path, names::qualified(name));
        let is_known = name.contains('/') || matches!(name, "kubernetes" | "orphan" | "foregroundDeletion");
        errors.invalid_if(!is_known, &path, "name is neither a standard finalizer name nor is it fully qualified");
    }
}

pub(super) fn node(object: &Value, errors: &mut Errors) {
    let node = view::Node::new(object);
    let taints = node.spec().taints();
    let mut known = BTreeSet::new();
    for (index, taint) in taints.enumerate() {
        let path = Path::new("spec.taints").index(index);
        errors.invalid_all(&path.child("key"), names::qualified(taint.key()));
        errors.invalid_all(&path.child("value"), names::label_value(taint.value()));
        let effects = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
        errors.required_one_of(Some(taint.effect()), &path.child("effect"), &effects);
        if !known.insert((taint.key(), taint.effect())) {
            errors.duplicate(&path);
        }
    }

    let status = node.status();
    for (field, list) in [("status.capacity", status.capacity()), ("status.allocatable", status.allocatable())] {
        for (name, written) in list.iter() {
            let path = Path::new(field).child(name);
            match written.quantity() {
                Some(amount) => resources::quantity_value(name, &amount, &path, errors),
                None => errors.invalid(&path, "must be a quantity, such as 4 or 500Mi"),
            }
        }
    }
}

impl ObjectRules for k8s::ConfigMap {
    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        let (empty, no_binary) = (BTreeMap::new(), BTreeMap::new());
        let data = self.data.as_ref().unwrap_or(&empty);
        let binary = self.binary_data.as_ref().unwrap_or(&no_binary);
        for key in data.keys() {
            let path = Path::new("data").key(key);
            errors.invalid_all(&path, names::config_key(key));
            errors.invalid_if(binary.contains_key(key), &path, "duplicate of key present in binaryData");
        }
        for key in binary.keys() {
            errors.invalid_all(&Path::new("binaryData").key(key), names::config_key(key));
        }
        let bytes = data.values().map(String::len).chain(binary.values().map(|value| value.0.len())).sum::<usize>();
        if bytes > MAX_DATA_BYTES {
            errors.too_long(&Path::new(""), MAX_DATA_BYTES);
        }
    }

    fn update_rules(&self, old: &Self, Report(errors): &mut Report<'_>) {
        if old.immutable == Some(true) {
            errors.forbidden_if(self.immutable != Some(true), &Path::new("immutable"), IMMUTABLE);
            errors.forbidden_if(!same(&self.data, &old.data), &Path::new("data"), IMMUTABLE);
            errors.forbidden_if(!same(&self.binary_data, &old.binary_data), &Path::new("binaryData"), IMMUTABLE);
        }
    }
}

impl ObjectRules for k8s::Secret {
    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        let empty = BTreeMap::new();
        let data = self.data.as_ref().unwrap_or(&empty);
        for key in data.keys() {
            errors.invalid_all(&Path::new("data").key(key), names::config_key(key));
        }
        if data.values().map(|value| value.0.len()).sum::<usize>() > MAX_DATA_BYTES {
            errors.too_long(&Path::new("data"), MAX_DATA_BYTES);
        }
        let required_keys: &[&str] = match self.type_.as_deref().unwrap_or_default() {
            "kubernetes.io/tls" => &["tls.crt", "tls.key"],
            "kubernetes.io/ssh-auth" => &["ssh-privatekey"],
            "kubernetes.io/dockercfg" => &[".dockercfg"],
            "kubernetes.io/dockerconfigjson" => &[".dockerconfigjson"],
            "kubernetes.io/basic-auth" if !data.contains_key("password") => &["username"],
            _ => &[],
        };
        for key in required_keys.iter().filter(|key| !data.contains_key(**key)) {
            errors.required(&Path::new("data").key(key), "");
        }
        for key in [".dockercfg", ".dockerconfigjson"].iter().filter(|key| required_keys.contains(key)) {
            let is_json =
                |ByteString(bytes): &ByteString| serde_json::from_slice::<serde::de::IgnoredAny>(bytes).is_ok();
            let broken = data.get(*key).is_some_and(|value| !is_json(value));
            errors.invalid_if(broken, &Path::new("data").key(key), "<secret contents redacted>");
        }
    }

    fn update_rules(&self, old: &Self, Report(errors): &mut Report<'_>) {
        errors.invalid_if(self.type_ != old.type_, &Path::new("type"), "field is immutable");
        if old.immutable == Some(true) {
            errors.forbidden_if(self.immutable != Some(true), &Path::new("immutable"), IMMUTABLE);
            errors.forbidden_if(!same(&self.data, &old.data), &Path::new("data"), IMMUTABLE);
        }
    }
}

pub(super) fn event(object: &Value, errors: &mut Errors) {
    let event = view::Event::new(object);
    let object_namespace = Some(event.involved_object().namespace()).filter(|namespace| !namespace.is_empty());
    // Events about cluster-scoped objects belong to the default namespace.
    let namespace = object_namespace.unwrap_or(crate::DEFAULT_NAMESPACE);
    let differs = event.meta().json().get("namespace").as_str().is_some_and(|own| own != namespace);
    errors.invalid_if(differs, &Path::new("involvedObject.namespace"), "does not match event.namespace");
}

pub(super) fn lease(object: &Value, errors: &mut Errors) {
    let lease = view::Lease::new(object);
    let spec = lease.spec();
    let path = Path::new("spec");
    let seconds = spec.lease_duration_seconds().unwrap_or(1);
    errors.invalid_if(seconds <= 0, &path.child("leaseDurationSeconds"), "must be greater than 0");
    errors.not_negative(spec.lease_transitions().unwrap_or(0), &path.child("leaseTransitions"));
}

pub(super) fn budget(object: &Value, errors: &mut Errors) {
    let budget = view::PodDisruptionBudget::new(object);
    let spec = budget.spec();
    let path = Path::new("spec");
    let both = spec.min_available().is_set() && spec.max_unavailable().is_set();
    errors.invalid_if(both, &path, "minAvailable and maxUnavailable cannot be both set");
    for (share, field) in [(spec.min_available(), "minAvailable"), (spec.max_unavailable(), "maxUnavailable")] {
        validate_int_or_percent(share, &path.child(field), errors);
    }
    if let Err(error) = selector(spec.selector()) {
        errors.invalid(&path.child("selector"), error.to_string());
    }
    if let Some(policy) = spec.unhealthy_pod_eviction_policy_opt() {
        errors.one_of(policy, &path.child("unhealthyPodEvictionPolicy"), &["AlwaysAllow", "IfHealthyBudget"]);
    }
}

fn validate_int_or_percent(share: view::Json<'_>, path: &Path, errors: &mut Errors) {
    match share.as_str() {
        None => errors.not_negative(share.as_i64().unwrap_or(0), path),
        Some(text) => match text.strip_suffix('%').map(str::parse::<u32>) {
            Some(Ok(percent)) => errors.invalid_if(percent > 100, path, "must not be greater than 100%"),
            _ => {
                let rule = "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or \
                    '93%', regex used for validation is '[0-9]+%')";
                errors.invalid(path, rule);
            }
        },
    }
}

/// Compares two maps, treating an empty map as equal to an absent one.
fn same<T: PartialEq>(a: &Option<BTreeMap<String, T>>, b: &Option<BTreeMap<String, T>>) -> bool {
    let full = |map: &Option<BTreeMap<String, T>>| map.as_ref().is_some_and(|map| !map.is_empty());
    if full(a) || full(b) { a == b } else { true }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::policy::v1::PodDisruptionBudget;

    use super::*;

    fn read<T: serde::de::DeserializeOwned>(kind: &str, version: &str, rest: serde_json::Value) -> T {
        let mut json = serde_json::json!({
            "apiVersion": version, "kind": kind,
            "metadata": {"name": "a", "namespace": "default", "resourceVersion": "1"},
        });
        for (key, value) in rest.as_object().expect("fields") {
            json[key] = value.clone();
        }
        serde_json::from_value(json).expect("an object")
    }

    fn messages(errors: &[FieldError]) -> Vec<String> {
        errors.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn immutable_config_map_rejects_changes() {
        let map = |rest| read::<k8s::ConfigMap>("ConfigMap", "v1", rest);
        let old = map(serde_json::json!({"immutable": true, "data": {"a": "1"}}));
        assert_eq!(messages(&old.validate()), Vec::<String>::new());
        let new = map(serde_json::json!({"data": {"a": "2"}}));
        let fields: Vec<String> = new.validate_update(&old).into_iter().map(|error| error.field).collect();
        assert_eq!(fields, ["data", "immutable"]);
        let broken = map(serde_json::json!({"data": {"a/b": "1", "c": "2"}, "binaryData": {"c": ""}}));
        assert_eq!(broken.validate().len(), 2);
    }

    #[test]
    fn secret_type_is_enforced() {
        let secret = |rest| read::<k8s::Secret>("Secret", "v1", rest);
        let tls = secret(serde_json::json!({"type": "kubernetes.io/tls", "data": {"tls.crt": ""}}));
        assert_eq!(messages(&tls.validate()), ["data[tls.key]: Required value"]);
        let plain = secret(serde_json::json!({"type": "Opaque"}));
        assert_eq!(messages(&plain.validate_update(&tls)), ["type: Invalid value: field is immutable"]);
    }

    #[test]
    fn budget_allows_only_one_valid_limit() {
        let budget = |spec| {
            read::<PodDisruptionBudget>("PodDisruptionBudget", "policy/v1", serde_json::json!({"spec": spec}))
                .validate()
        };
        assert_eq!(budget(serde_json::json!({"minAvailable": "30%"})), []);
        assert_eq!(budget(serde_json::json!({"minAvailable": 1, "maxUnavailable": -1})).len(), 2);
        assert_eq!(budget(serde_json::json!({"maxUnavailable": "lots"})).len(), 1);
    }
}
