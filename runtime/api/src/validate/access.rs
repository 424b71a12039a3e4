//! Validation of roles and bindings.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use super::errors::{Errors, Path};
use super::{metadata, names};
use crate::placement::selector;
use crate::view;

const RBAC_GROUP: &str = "rbac.authorization.k8s.io";

/// Checks a Role or a ClusterRole.
pub(super) fn role(object: &Value, errors: &mut Errors) {
    let role = view::ClusterRole::new(object);
    policy_rules(role, errors);

    let path = Path::new("aggregationRule.clusterRoleSelectors");
    let selectors = role.aggregation_rule().cluster_role_selectors();
    if role.aggregation_rule().is_set() && selectors.is_empty() {
        errors.required(&path, "at least one clusterRoleSelector required if aggregationRule is non-nil");
    }
    for (index, written) in selectors.enumerate() {
        if let Err(error) = selector(written) {
            errors.invalid(&path.index(index), error.to_string());
        }
    }
}

/// Validates the metadata of a new RBAC object. Its name may be any path segment, such as `system:discovery`.
pub(super) fn validate_metadata(written: &ObjectMeta, errors: &mut Errors) {
    let path = Path::new("metadata");
    let mut metadata = written.clone();
    if let Some(name) = metadata.name.as_mut().filter(|name| !name.is_empty()) {
        path_segment(name, &path.child("name"), errors);
        // The common rules would require a DNS subdomain.
        *name = "checked".into();
    }
    metadata.generate_name = None;
    metadata.namespace.get_or_insert_with(|| crate::DEFAULT_NAMESPACE.into());
    metadata::validate(&metadata, &path, errors);
}

fn path_segment(name: &str, path: &Path, errors: &mut Errors) {
    if matches!(name, "." | "..") {
        errors.invalid(path, format!("may not be '{name}'"));
    }
    for forbidden in ['/', '%'].into_iter().filter(|forbidden| name.contains(*forbidden)) {
        errors.invalid(path, format!("may not contain '{forbidden}'"));
    }
    errors.invalid_if(name.contains(char::is_control), path, "may not contain control characters");
}

fn policy_rules(role: view::ClusterRole<'_>, errors: &mut Errors) {
    let is_namespaced = role.kind() == "Role";
    for (index, rule) in role.rules().enumerate() {
        let path = Path::new("rules").index(index);
        if rule.verbs().is_empty() {
            errors.required(&path.child("verbs"), "verbs must contain at least one value");
        }
        if !rule.non_resource_urls().is_empty() {
            let path = path.child("nonResourceURLs");
            errors.invalid_if(is_namespaced, &path, "namespaced rules cannot apply to non-resource URLs");
            let is_mixed =
                !rule.api_groups().is_empty() || !rule.resources().is_empty() || !rule.resource_names().is_empty();
            errors.invalid_if(is_mixed, &path, "rules cannot apply to both regular resources and non-resource URLs");
            continue;
        }
        if rule.api_groups().is_empty() {
            errors.required(&path.child("apiGroups"), "resource rules must supply at least one api group");
        }
        if rule.resources().is_empty() {
            errors.required(&path.child("resources"), "resource rules must supply at least one resource");
        }
    }
}

/// Checks a RoleBinding or a ClusterRoleBinding.
pub(super) fn binding(object: &Value, errors: &mut Errors) {
    let binding = view::RoleBinding::new(object);
    let is_namespaced = binding.kind() == "RoleBinding";
    let role = binding.role_ref();

    let path = Path::new("roleRef");
    api_group(role.api_group(), RBAC_GROUP, &path, errors);
    let kinds: &[&str] = if is_namespaced { &["Role", "ClusterRole"] } else { &["ClusterRole"] };
    errors.one_of(role.kind(), &path.child("kind"), kinds);
    errors.required_text(Some(role.name()), &path.child("name"), "");
    path_segment(role.name(), &path.child("name"), errors);
    for (index, subject) in binding.subjects().enumerate() {
        let path = Path::new("subjects").index(index);
        errors.required_text(Some(subject.name()), &path.child("name"), "");
        match subject.kind() {
            "ServiceAccount" => {
                if !subject.name().is_empty() {
                    errors.invalid_all(&path.child("name"), names::subdomain(subject.name()));
                }
                api_group(subject.api_group(), "", &path, errors);
                if !is_namespaced {
                    errors.required_text(Some(subject.namespace()), &path.child("namespace"), "");
                }
            }
            "User" | "Group" => api_group(subject.api_group(), RBAC_GROUP, &path, errors),
            _ => errors.not_supported(&path.child("kind"), &["ServiceAccount", "User", "Group"]),
        }
    }
}

/// Checks the `apiGroup` of a reference. An empty one defaults to the expected group.
fn api_group(written: &str, expected: &str, path: &Path, errors: &mut Errors) {
    errors.one_of(if written.is_empty() { expected } else { written }, &path.child("apiGroup"), &[expected]);
}

pub(super) fn same_role(new: &Value, old: &Value, errors: &mut Errors) {
    let [new, old] = [new, old].map(|binding| view::RoleBinding::new(binding).role_ref());
    let is_changed = old.kind() != new.kind() || old.name() != new.name();
    errors.invalid_if(is_changed, &Path::new("roleRef"), "cannot change roleRef");
}
