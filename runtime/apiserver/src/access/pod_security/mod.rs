//! Pod Security admission: applies the level in a namespace's labels to its pods and pod templates.

mod baseline;
mod images;
mod policy;
mod restricted;
mod rule;
mod subject;

use std::collections::BTreeMap;

use husk_api::manifest::template_path;
use husk_api::view;
use husk_api::view::Pod;
use serde_json::Value;

use self::images::{images, with_stored_names};
use self::policy::{Level, Policy, Standard};
use self::rule::{Rule, Violation};
use self::subject::Subject;
use crate::objects::Objects;
use crate::resource::Resource;
use crate::resources::{NAMESPACES, PODS};
use crate::status::{ApiError, api_error};

/// Checks an object that is being written, and returns warnings for the client. Under an enforced level, the paths of a
/// pod's uploaded modules become the names of their stored copies.
pub(crate) async fn admit(
    objects: &Objects,
    resource: &Resource,
    object: &mut Value,
    old: Option<&Value>,
) -> Result<Vec<String>, ApiError> {
    let is_pod = resource.kind == PODS.kind;
    // Other changes must stay possible for a pod that is older than the label.
    let has_old_images = |pod: &Value| is_pod && old.is_some_and(|old| images(old) == images(pod));
    let pod = match resource.kind {
        "Namespace" => return admit_namespace(objects, object, old).await,
        "Pod" => &*object,
        kind => template_path(kind).unwrap_or("spec.template").split('.').fold(&*object, |value, field| &value[field]),
    };
    if pod.is_null() || has_old_images(pod) {
        return Ok(Vec::new());
    }

    let policy = read_policy(objects, view::meta(object).namespace()).await?;
    let policy = policy.filter(|it| it.enforce.level != Level::Privileged || it.warn.level != Level::Privileged);
    let Some(Policy { enforce, warn, .. }) = policy else { return Ok(Vec::new()) };

    let renamed = with_stored_names(pod, old.filter(|_| is_pod));
    let pod = renamed.as_ref().unwrap_or(pod);
    if let Some(found) = (is_pod && !has_old_images(pod)).then(|| describe(enforce, pod)).flatten() {
        return Err(ApiError::forbidden(resource, view::meta(object).name(), &format!("violates {found}")));
    }

    let warning = describe(warn, pod).map(|found| format!("would violate {found}"));
    if let Some(renamed) = renamed.filter(|_| is_pod && enforce.level != Level::Privileged) {
        *object = renamed;
    }
    Ok(warning.into_iter().collect())
}

/// Returns whether a namespace enforces a level that forbids image paths.
pub(crate) async fn is_enforced(objects: &Objects, namespace: &str) -> Result<bool, ApiError> {
    Ok(read_policy(objects, namespace).await?.is_some_and(|policy| policy.enforce.level != Level::Privileged))
}

/// Returns the policy of a namespace, if the namespace exists.
async fn read_policy(objects: &Objects, name: &str) -> Result<Option<Policy>, ApiError> {
    let namespace =
        objects.read(&NAMESPACES.key("", name)).await.map_err(|error| api_error(error, &NAMESPACES, name))?;
    Ok(namespace.map(|namespace| Policy::from_labels(namespace.labels())))
}

/// Validates the labels of a namespace, and warns about the pods that violate a new enforced level.
async fn admit_namespace(objects: &Objects, namespace: &Value, old: Option<&Value>) -> Result<Vec<String>, ApiError> {
    let name = view::meta(namespace).name();
    let new = Policy::from_labels(view::meta(namespace).labels());
    let old = old.map(|old| Policy::from_labels(view::meta(old).labels()));
    if !new.errors.is_empty() && old.as_ref().is_none_or(|old| old.errors != new.errors) {
        return Err(ApiError::invalid(&NAMESPACES, name, &new.errors));
    }
    let standard = new.enforce;
    let is_tightened = |old: Policy| old.enforce.level < standard.level || old.enforce.minor != standard.minor;
    if standard.level == Level::Privileged || !old.is_some_and(is_tightened) {
        return Ok(Vec::new());
    }
    let pods = objects.read_all(&PODS.scope(Some(name))).await.map_err(|error| api_error(error, &PODS, ""))?;
    // For each list of reasons, the first pod and the number of further ones.
    let mut by_reasons = BTreeMap::<String, (&str, usize)>::new();
    for pod in &pods {
        let reasons: Vec<&str> =
            violations(standard, &pod.without_managed_fields()).iter().map(|(reason, _)| *reason).collect();
        if !reasons.is_empty() {
            let first = (pod.name(), 0);
            by_reasons.entry(reasons.join(", ")).and_modify(|(_, others)| *others += 1).or_insert(first);
        }
    }
    let line = |(reasons, (pod, others))| match others {
        0 => format!("{pod}: {reasons}"),
        1 => format!("{pod} (and 1 other pod): {reasons}"),
        _ => format!("{pod} (and {others} other pods): {reasons}"),
    };
    let mut warnings: Vec<String> = by_reasons.into_iter().map(line).collect();
    warnings.sort();
    if !warnings.is_empty() {
        let summary =
            format!("existing pods in namespace {name:?} violate the new PodSecurity enforce level \"{standard}\"");
        warnings.insert(0, summary);
    }
    Ok(warnings)
}

/// Returns the violations of a pod or a pod template, in upstream's order.
fn violations(standard: Standard, pod: &Value) -> Vec<Violation> {
    let rules: &[&[Rule]] = match standard.level {
        Level::Privileged => &[],
        Level::Baseline => &[baseline::RULES],
        Level::Restricted => &[baseline::RULES, restricted::RULES],
    };
    let subject = Subject { pod: Pod::new(pod), minor: standard.minor.unwrap_or(u32::MAX) };
    rules.iter().copied().flatten().filter_map(|rule| rule.check(standard.level, &subject)).collect()
}

/// Describes the standard and its violations, or returns `None` if the pod complies.
fn describe(standard: Standard, pod: &Value) -> Option<String> {
    let found: Vec<String> =
        violations(standard, pod).iter().map(|(reason, detail)| format!("{reason} ({detail})")).collect();
    (!found.is_empty()).then(|| format!("PodSecurity \"{standard}\": {}", found.join(", ")))
}
