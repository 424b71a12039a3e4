//! Validation of ServiceAccounts, roles and bindings.

use k8s_openapi::api::core::v1::ServiceAccount;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::errors::{Errors, FieldError, Path};
use super::objects::{ObjectRules, Report};
use super::{metadata, names};
use crate::label_selector;

const RBAC_GROUP: &str = "rbac.authorization.k8s.io";

impl ObjectRules for ServiceAccount {
    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }
}

impl ObjectRules for Role {
    fn validate(&self) -> Vec<FieldError> {
        validate_new(&self.metadata, &|report| self.rules(report))
    }

    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        policy_rules(self.rules.as_deref(), true, errors);
    }
}

impl ObjectRules for ClusterRole {
    fn validate(&self) -> Vec<FieldError> {
        validate_new(&self.metadata, &|report| self.rules(report))
    }

    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        policy_rules(self.rules.as_deref(), false, errors);
        let Some(aggregation) = &self.aggregation_rule else { return };
        let path = Path::new("aggregationRule").child("clusterRoleSelectors");
        let selectors = aggregation.cluster_role_selectors.as_deref().unwrap_or_default();
        if selectors.is_empty() {
            errors.required(&path, "at least one clusterRoleSelector required if aggregationRule is non-nil");
        }
        for (index, selector) in selectors.iter().enumerate() {
            if let Err(error) = label_selector(Some(selector)) {
                errors.invalid(&path.index(index), error.to_string());
            }
        }
    }
}

impl ObjectRules for RoleBinding {
    fn validate(&self) -> Vec<FieldError> {
        validate_new(&self.metadata, &|report| self.rules(report))
    }

    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        binding(&self.role_ref, self.subjects.as_deref(), true, errors);
    }

    fn update_rules(&self, old: &Self, Report(errors): &mut Report<'_>) {
        same_role(&old.role_ref, &self.role_ref, errors);
    }
}

impl ObjectRules for ClusterRoleBinding {
    fn validate(&self) -> Vec<FieldError> {
        validate_new(&self.metadata, &|report| self.rules(report))
    }

    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        binding(&self.role_ref, self.subjects.as_deref(), false, errors);
    }

    fn update_rules(&self, old: &Self, Report(errors): &mut Report<'_>) {
        same_role(&old.role_ref, &self.role_ref, errors);
    }
}

/// Validates a new RBAC object. Its name may be any path segment, such as `system:discovery`.
fn validate_new(written: &ObjectMeta, rules: &dyn Fn(&mut Report<'_>)) -> Vec<FieldError> {
    let (mut errors, path, mut metadata) = (Errors::default(), Path::new("metadata"), written.clone());
    if let Some(name) = metadata.name.as_mut().filter(|name| !name.is_empty()) {
        path_segment(name, &path.child("name"), &mut errors);
        // The common rules would require a DNS subdomain.
        *name = "checked".into();
    }
    metadata.generate_name = None;
    metadata.namespace.get_or_insert_with(|| crate::DEFAULT_NAMESPACE.into());
    metadata::validate(&metadata, &path, &mut errors);
    rules(&mut Report(&mut errors));
    errors.into_sorted()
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

fn policy_rules(rules: Option<&[PolicyRule]>, is_namespaced: bool, errors: &mut Errors) {
    let has = |list: &Option<Vec<String>>| list.as_ref().is_some_and(|list| !list.is_empty());
    for (index, rule) in rules.unwrap_or_default().iter().enumerate() {
        let path = Path::new("rules").index(index);
        if rule.verbs.is_empty() {
            errors.required(&path.child("verbs"), "verbs must contain at least one value");
        }
        if has(&rule.non_resource_urls) {
            let path = path.child("nonResourceURLs");
            errors.invalid_if(is_namespaced, &path, "namespaced rules cannot apply to non-resource URLs");
            let is_mixed = has(&rule.api_groups) || has(&rule.resources) || has(&rule.resource_names);
            errors.invalid_if(is_mixed, &path, "rules cannot apply to both regular resources and non-resource URLs");
            continue;
        }
        if !has(&rule.api_groups) {
            errors.required(&path.child("apiGroups"), "resource rules must supply at least one api group");
        }
        if !has(&rule.resources) {
            errors.required(&path.child("resources"), "resource rules must supply at least one resource");
        }
    }
}

fn binding(role: &RoleRef, subjects: Option<&[Subject]>, is_namespaced: bool, errors: &mut Errors) {
    let path = Path::new("roleRef");
    api_group(role.api_group.as_deref(), RBAC_GROUP, &path, errors);
    let kinds: &[&str] = if is_namespaced { &["Role", "ClusterRole"] } else { &["ClusterRole"] };
    errors.one_of(&role.kind, &path.child("kind"), kinds);
    errors.required_text(Some(&role.name), &path.child("name"), "");
    path_segment(&role.name, &path.child("name"), errors);
    for (index, subject) in subjects.unwrap_or_default().iter().enumerate() {
        let path = Path::new("subjects").index(index);
        errors.required_text(Some(&subject.name), &path.child("name"), "");
        match subject.kind.as_str() {
            "ServiceAccount" => {
                if !subject.name.is_empty() {
                    errors.invalid_all(&path.child("name"), names::subdomain(&subject.name));
                }
                api_group(subject.api_group.as_deref(), "", &path, errors);
                if !is_namespaced {
                    errors.required_text(subject.namespace.as_deref(), &path.child("namespace"), "");
                }
            }
            "User" | "Group" => api_group(subject.api_group.as_deref(), RBAC_GROUP, &path, errors),
            _ => errors.not_supported(&path.child("kind"), &["ServiceAccount", "User", "Group"]),
        }
    }
}

/// Checks the `apiGroup` of a reference. An empty one defaults to the expected group.
fn api_group(written: Option<&str>, expected: &str, path: &Path, errors: &mut Errors) {
    errors.one_of(written.filter(|group| !group.is_empty()).unwrap_or(expected), &path.child("apiGroup"), &[expected]);
}

fn same_role(old: &RoleRef, new: &RoleRef, errors: &mut Errors) {
    errors.invalid_if(old.kind != new.kind || old.name != new.name, &Path::new("roleRef"), "cannot change roleRef");
}
