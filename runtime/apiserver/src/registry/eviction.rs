//! The eviction subresource: pod deletion subject to disruption budgets.

use husk_api::view;
use husk_core::time::Instant;
use serde_json::Value;

use crate::metadata::{instant, labels, now, timestamp};
use crate::registry::delete::{self, DeleteOptions};
use crate::registry::{Registry, budgets, replicas};
use crate::resources::{BUDGETS, PODS};
use crate::status::{ApiError, Cause, api_error};
use crate::storage::{Key, Shared};

/// Deletes a pod if its disruption budget allows it.
pub(super) async fn evict(registry: &Registry, key: Key, mut options: DeleteOptions) -> Result<(), ApiError> {
    let found = registry.objects().get(&key).await.map_err(|error| api_error(error, &PODS, &key.name))?;
    let pod = found.ok_or_else(|| ApiError::not_found(&PODS, &key.name))?;
    replicas::check_writable(&PODS, &pod)?;
    // Check preconditions before charging the budget or changing the status. Then pin the UID, so that a new pod with
    // the same name is not affected.
    delete::preconditions(&PODS, &key.name, &pod, &options)?;
    options.preconditions.get_or_insert_default().uid = pod["metadata"]["uid"].as_str().map(str::to_owned);
    if is_subject_to_budget(&pod) {
        charge_budget(registry, &key, &pod, options.is_dry()).await?;
    }
    if !options.is_dry() {
        add_disruption_condition(registry, &key, &mut options).await?;
    }
    delete::remove(registry, &PODS, &key, &options).await.map(drop)
}

/// Returns whether budgets apply to the pod. They do not if it is pending, finished or already being deleted.
fn is_subject_to_budget(pod: &Value) -> bool {
    let pod = view::Pod::new(pod);
    !matches!(pod.status().phase(), "Succeeded" | "Failed" | "Pending") && !pod.meta().is_terminating()
}

/// Checks the pod's budget and decrements its allowed disruptions.
async fn charge_budget(registry: &Registry, pod_key: &Key, pod: &Shared, dry_run: bool) -> Result<(), ApiError> {
    let scope = BUDGETS.scope(Some(&pod_key.namespace));
    let page = registry.objects().list(&scope).await.map_err(|error| api_error(error, &BUDGETS, ""))?;
    let labels = labels(pod);
    let matching: Vec<Shared> =
        page.items.into_iter().filter(|budget| budgets::selector(budget).matches(&labels)).collect();
    let budget = match matching.as_slice() {
        [] => return Ok(()),
        [budget] => budget,
        _ => {
            let message =
                "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
            return Err(ApiError::internal(message));
        }
    };
    let key = BUDGETS.key(&pod_key.namespace, view::meta(budget).name());
    // Recompute the status, which may be stale.
    budgets::refresh(registry.objects(), &key).await.map_err(|error| api_error(error, &BUDGETS, &key.name))?;
    let mut refusal = None;
    let at = instant(now());
    let mut charge = |budget: &mut Value| {
        refusal = check_allowed(budget, pod).err();
        if refusal.is_some() || dry_run || is_exempt(budget, pod) {
            return false;
        }
        record_disruption(budget, &pod_key.name, at);
        true
    };
    registry.objects().modify(&key, &mut charge).await.map_err(|error| api_error(error, &BUDGETS, &key.name))?;
    refusal.map_or(Ok(()), Err)
}

/// Returns whether an unhealthy pod may be evicted without charging the budget: the budget is met, or its policy is
/// `AlwaysAllow`.
fn is_exempt(budget: &Value, pod: &Value) -> bool {
    let status = view::PodDisruptionBudget::new(budget).status();
    let always = view::PodDisruptionBudget::new(budget).spec().unhealthy_pod_eviction_policy() == "AlwaysAllow";
    let is_met = status.desired_healthy() > Some(0) && status.current_healthy() >= status.desired_healthy();
    !budgets::is_ready(view::Pod::new(pod).status()) && (always || is_met)
}

fn check_allowed(budget: &Value, pod: &Value) -> Result<(), ApiError> {
    let status = view::PodDisruptionBudget::new(budget).status();
    if is_exempt(budget, pod) || status.disruptions_allowed() > Some(0) {
        return Ok(());
    }
    let name = view::meta(budget).name();
    let needed = status.desired_healthy().unwrap_or(0);
    let current = status.current_healthy().unwrap_or(0);
    let message = "Cannot evict pod as it would violate the pod's disruption budget.";
    // Omit `retryAfterSeconds`. With it, clients retry silently many times before they report the error.
    Err(ApiError::new(429, "TooManyRequests", message).causes([Cause {
        reason: "DisruptionBudget",
        message: format!("The disruption budget {name} needs {needed} healthy pods and has {current} currently"),
        field: String::new(),
    }]))
}

fn record_disruption(budget: &mut Value, pod: &str, at: Instant) {
    let allowed = view::PodDisruptionBudget::new(budget).status().disruptions_allowed().unwrap_or(0);
    budget["status"]["disruptionsAllowed"] = (allowed - 1).max(0).into();
    budget["status"]["disruptedPods"][pod] = timestamp(at).to_string().into();
}

/// Adds the `DisruptionTarget` condition. This changes the resource version, so that precondition is checked here and
/// then cleared.
async fn add_disruption_condition(registry: &Registry, key: &Key, options: &mut DeleteOptions) -> Result<(), ApiError> {
    use husk_core::disruption::Disruption;

    let (reason, message) = (Disruption::EvictionByEvictionApi.as_str(), Disruption::EvictionByEvictionApi.message());
    let condition = serde_json::json!({
        "type": "DisruptionTarget", "status": "True", "reason": reason, "message": message,
        "lastTransitionTime": now().to_string(),
    });
    let mut precondition_result = Ok(());
    let mut add = |pod: &mut Value| {
        precondition_result = delete::preconditions(&PODS, &key.name, pod, options);
        if precondition_result.is_err() {
            return false;
        }
        let mut conditions = pod["status"]["conditions"].as_array().cloned().unwrap_or_default();
        if conditions.iter().any(|condition| condition["type"] == "DisruptionTarget") {
            return false;
        }
        conditions.push(condition.clone());
        pod["status"]["conditions"] = conditions.into();
        true
    };
    registry.objects().modify(key, &mut add).await.map_err(|error| api_error(error, &PODS, &key.name))?;
    precondition_result?;
    options.preconditions.get_or_insert_default().resource_version = None;
    Ok(())
}
