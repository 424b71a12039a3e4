//! Enforces LimitRanges, as upstream's admission plugin `LimitRanger` does.

use husk_api::view;
use husk_core::quantity::Quantity;
use husk_core::resources::{pod_limits, pod_requests};
use husk_core::spec::{ResourceList, Resources};
use serde_json::Value;

use super::Admission;
use crate::quota::usage::pod_spec;
use crate::registry::Registry;
use crate::resource::Resource;
use crate::resources::pods::qos_class;
use crate::resources::quantities::resource_list;
use crate::resources::{LIMIT_RANGES, PERSISTENT_VOLUME_CLAIMS, PODS, items};
use crate::status::{ApiError, MAX_CAUSES, api_error};
use crate::storage::Shared;

/// The annotation that lists the defaults that a pod has received.
const ANNOTATION: &str = "kubernetes.io/limit-ranger";

async fn ranges(registry: &Registry, object: &Value) -> Result<Vec<Shared>, ApiError> {
    let scope = LIMIT_RANGES.scope(Some(view::meta(object).namespace()));
    Ok(registry.objects().list(&scope).await.map_err(|error| api_error(error, &LIMIT_RANGES, ""))?.items)
}

/// Gives the containers of a new pod the default requests and limits that they lack.
pub(super) async fn apply_defaults(admission: &mut Admission<'_>) -> Result<(), ApiError> {
    if admission.resource.kind != PODS.kind || admission.old.is_some() {
        return Ok(());
    }

    let pod = &mut *admission.object;
    for range in ranges(admission.registry, pod).await? {
        let Some(item) = items(&range["spec"]["limits"]).iter().find(|item| item["type"] == "Container") else {
            continue;
        };
        let mut notes = Vec::new();
        for (list, noun) in [("containers", "container"), ("initContainers", "init container")] {
            for container in pod["spec"].get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
                notes.extend(default_container(container, noun, item));
            }
        }

        if !notes.is_empty() {
            pod["metadata"]["annotations"][ANNOTATION] = format!("LimitRanger plugin set: {}", notes.join("; ")).into();
            let class = qos_class(view::Pod::new(pod).spec());
            pod["status"]["qosClass"] = class.as_str().into();
        }
    }
    Ok(())
}

/// Applies the defaults of a LimitRange's item, and describes them for the annotation.
fn default_container(container: &mut Value, noun: &str, item: &Value) -> Vec<String> {
    let mut notes = Vec::new();
    for (defaults, field, what) in [("defaultRequest", "requests", "request"), ("default", "limits", "limit")] {
        let mut set = Vec::new();
        for (name, amount) in item[defaults].as_object().into_iter().flatten() {
            if container["resources"][field].get(name).is_none() {
                container["resources"][field][name] = amount.clone();
                set.push(name.as_str());
            }
        }

        if !set.is_empty() {
            let name = view::Container::new(container).name();
            notes.push(format!("{} {what} for {noun} {name}", set.join(", ")));
        }
    }
    notes
}

/// Returns why a valid pod or claim violates a LimitRange, if it does. A stored object is checked only if its resources
/// change, so that it can still be updated and deleted after the ranges have become stricter.
pub(super) async fn violation(
    registry: &Registry,
    resource: &Resource,
    object: &Value,
    old: Option<&Value>,
) -> Result<Option<String>, ApiError> {
    let is_limited = resource.kind == PODS.kind || resource.kind == PERSISTENT_VOLUME_CLAIMS.kind;
    if !is_limited || old.is_some_and(|old| old["spec"] == object["spec"]) {
        return Ok(None);
    }
    let ranges = ranges(registry, object).await?;
    if ranges.is_empty() {
        return Ok(None);
    }
    let checked = subjects(object);
    if old.is_some_and(|old| subjects(old) == checked) {
        return Ok(None);
    }

    for range in ranges {
        let mut messages: Vec<String> = Vec::new();
        for item in items(&range["spec"]["limits"]) {
            let of_type = checked.iter().filter(|(kind, _)| item["type"] == *kind);
            for message in of_type.flat_map(|(kind, resources)| check(item, kind, resources)) {
                if messages.len() < MAX_CAUSES && !messages.contains(&message) {
                    messages.push(message);
                }
            }
        }

        match messages.as_slice() {
            [] => {}
            [only] => return Ok(Some(only.clone())),
            all => return Ok(Some(format!("[{}]", all.join(", ")))),
        }
    }
    Ok(None)
}

/// Returns the parts of a pod or a claim that a LimitRange restricts, each with its type of limit.
fn subjects(object: &Value) -> Vec<(&'static str, Resources)> {
    if object["kind"] == PERSISTENT_VOLUME_CLAIMS.kind {
        let requests = resource_list(&object["spec"]["resources"]["requests"]);
        return vec![(PERSISTENT_VOLUME_CLAIMS.kind, Resources { requests, limits: ResourceList::new() })];
    }

    let Some(mut spec) = pod_spec(object) else { return Vec::new() };
    spec.overhead.clear();
    let total = Resources { requests: pod_requests(&spec), limits: pod_limits(&spec) };
    let containers = spec.containers.into_iter().chain(spec.init_containers);
    containers.map(|container| ("Container", container.resources)).chain([("Pod", total)]).collect()
}

/// Returns upstream's message for each constraint of an item that the resources violate.
fn check(item: &Value, kind: &str, resources: &Resources) -> Vec<String> {
    let is_claim = kind == PERSISTENT_VOLUME_CLAIMS.kind;
    let request = |name: &str| ("request", resources.requests.get(name));
    let limit = |name: &str| ("limit", resources.limits.get(name));
    let mut messages = Vec::new();

    for (name, min) in resource_list(&item["min"]) {
        let cause = out_of_range(request(&name), limit(&name), |amount| *amount < min);
        messages.extend(cause.map(|cause| format!("minimum {name} usage per {kind} is {min}{cause}")));
    }
    for (name, max) in resource_list(&item["max"]) {
        let required = if is_claim { request(&name) } else { limit(&name) };
        let cause = out_of_range(required, request(&name), |amount| *amount > max);
        messages.extend(cause.map(|cause| format!("maximum {name} usage per {kind} is {max}{cause}")));
    }
    for (name, max) in resource_list(&item["maxLimitRequestRatio"]).into_iter().filter(|_| !is_claim) {
        let cause = excessive_ratio(request(&name).1, limit(&name).1, &max);
        messages
            .extend(cause.map(|cause| format!("{name} max limit to request ratio per {kind} is {max}, but {cause}")));
    }
    messages
}

/// The word `request` or `limit`, and the amount if it is set.
type Setting<'a> = (&'static str, Option<&'a Quantity>);

fn out_of_range(
    required: Setting<'_>,
    optional: Setting<'_>,
    is_outside: impl Fn(&Quantity) -> bool,
) -> Option<String> {
    if let (noun, None) = required {
        return Some(format!(".  No {noun} is specified"));
    }
    let describe = |(noun, amount): Setting<'_>| {
        amount.filter(|amount| is_outside(amount)).map(|amount| format!(", but {noun} is {amount}"))
    };
    describe(required).or_else(|| describe(optional))
}

fn excessive_ratio(request: Option<&Quantity>, limit: Option<&Quantity>, max: &Quantity) -> Option<String> {
    let [request, limit] = [request, limit].map(|amount| amount.map_or(0, Quantity::milli_value));
    if request == 0 || limit == 0 {
        let noun = if request == 0 { "request" } else { "limit" };
        return Some(format!("no {noun} is specified or {noun} is 0"));
    }

    let is_excessive = i128::from(limit) * 1000 > i128::from(request) * i128::from(max.milli_value());
    is_excessive.then(|| format!("provided ratio is {:.6}", limit as f64 / request as f64))
}
