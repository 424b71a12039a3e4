//! Defaults of objects other than pods.

use k8s_openapi::api::apps::v1::{
    DaemonSet, DaemonSetUpdateStrategy, Deployment, DeploymentStrategy, ReplicaSet, RollingUpdateDaemonSet,
    RollingUpdateDeployment, RollingUpdateStatefulSetStrategy, StatefulSet,
    StatefulSetPersistentVolumeClaimRetentionPolicy, StatefulSetUpdateStrategy,
};
use k8s_openapi::api::batch::v1::{CronJob, Job, JobSpec};
use k8s_openapi::api::core::v1 as k8s;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use super::pod::fill_pod_spec;
use super::{default_string, spec};
use crate::schema::Struct;
use crate::typed::edit_as_json;

const ROLLING_UPDATE: &str = "RollingUpdate";
/// Default `revisionHistoryLimit` of a workload.
const REVISIONS: i32 = 10;

/// Applies the Kubernetes defaults to an object in JSON form.
///
/// Supports more kinds than `default_object` and does not set deprecated field aliases. An object of a kind without
/// defaults is returned unchanged. Returns `None` if a value has the wrong type.
pub fn default_json(json: &Json) -> Option<Json> {
    let kind = json["kind"].as_str().unwrap_or_default();
    let mut object = match kind {
        "Pod" => {
            let mut pod = crate::pod_from_json(json).ok()?;
            edit_as_json(pod.spec.get_or_insert_default(), fill_pod_spec);
            serde_json::to_value(pod).ok()
        }
        "Job" => apply_typed(json, job),
        "CronJob" => apply_typed(json, cron_job),
        "Deployment" => apply_typed(json, deployment),
        "ReplicaSet" => apply_typed(json, replica_set),
        "DaemonSet" => apply_typed(json, daemon_set),
        "StatefulSet" => apply_typed(json, stateful_set).map(|object| without_added_types(object, json)),
        "Service" => default_service_json(json),
        "PersistentVolumeClaim" => default_claim_json(json),
        "Secret" => apply_typed(json, secret),
        _ => return Some(json.clone()),
    }?;

    let path = if kind == "CronJob" { "/spec/jobTemplate/spec/template" } else { "/spec/template" };
    if let Some(Json::Object(template)) = object.pointer_mut(path) {
        spec::apply(Struct::POD_SPEC, template.entry("spec").or_insert(serde_json::json!({"containers": []})));
    }
    Some(object)
}

/// Like [`default_json`] for a Service, without linking the code for other kinds.
pub fn default_service_json(json: &Json) -> Option<Json> {
    apply_typed(json, service)
}

/// Like [`default_json`] for a PersistentVolumeClaim, without linking the code for other kinds.
pub fn default_claim_json(json: &Json) -> Option<Json> {
    apply_typed(json, claim)
}

fn apply_typed<T: DeserializeOwned + Serialize>(json: &Json, apply: impl FnOnce(&mut T)) -> Option<Json> {
    let mut object: T = crate::from_json(json).ok()?;
    apply(&mut object);
    serde_json::to_value(object).ok()
}

fn secret(secret: &mut k8s::Secret) {
    default_string(&mut secret.type_, "Opaque");
}

/// Removes `apiVersion` and `kind` from a StatefulSet's claim templates unless the input had them.
fn without_added_types(mut object: Json, written: &Json) -> Json {
    const CLAIMS: &str = "/spec/volumeClaimTemplates";
    let written = written.pointer(CLAIMS).and_then(Json::as_array).cloned().unwrap_or_default();
    let claims = object.pointer_mut(CLAIMS).and_then(Json::as_array_mut);
    for (claim, written) in claims.into_iter().flatten().zip(&written) {
        if let Some(claim) = claim.as_object_mut() {
            claim.retain(|key, _| !matches!(key.as_str(), "apiVersion" | "kind") || written.get(key).is_some());
        }
    }
    object
}

pub(super) fn job(job: &mut Job) {
    let spec = job.spec.get_or_insert_default();
    if spec.completions.is_none() && spec.parallelism.is_none() {
        (spec.completions, spec.parallelism) = (Some(1), Some(1));
    }
    spec.parallelism.get_or_insert(1);
    let per_index = spec.backoff_limit_per_index.is_some();
    spec.backoff_limit.get_or_insert(if per_index { i32::MAX } else { 6 });
    spec.completion_mode.get_or_insert_with(|| "NonIndexed".into());
    spec.suspend.get_or_insert(false);
    spec.manual_selector.get_or_insert(false);
    let policy = if spec.pod_failure_policy.is_some() { "Failed" } else { "TerminatingOrFailed" };
    spec.pod_replacement_policy.get_or_insert_with(|| policy.into());
    failure_policy(spec);
    // A Job without labels inherits those of its template.
    let labels = spec.template.metadata.as_ref().and_then(|metadata| metadata.labels.clone());
    if job.metadata.labels.as_ref().is_none_or(|labels| labels.is_empty()) {
        job.metadata.labels = labels.or(job.metadata.labels.take());
    }
}

fn failure_policy(spec: &mut JobSpec) {
    let rules = spec.pod_failure_policy.iter_mut().flat_map(|policy| &mut policy.rules);
    for pattern in rules.flat_map(|rule| rule.on_pod_conditions.iter_mut().flatten()) {
        default_string(&mut pattern.status, "True");
    }
}

pub(super) fn cron_job(cron_job: &mut CronJob) {
    let spec = &mut cron_job.spec;
    default_string(&mut spec.concurrency_policy, "Allow");
    spec.suspend.get_or_insert(false);
    spec.successful_jobs_history_limit.get_or_insert(3);
    spec.failed_jobs_history_limit.get_or_insert(1);
    // Job-level defaults are applied when each Job is created. Only nested objects are defaulted here.
    if let Some(spec) = &mut spec.job_template.spec {
        failure_policy(spec);
    }
}

pub(super) fn deployment(deployment: &mut Deployment) {
    let spec = &mut deployment.spec;
    spec.replicas.get_or_insert(1);
    spec.revision_history_limit.get_or_insert(REVISIONS);
    spec.progress_deadline_seconds.get_or_insert(600);
    let strategy = spec.strategy.get_or_insert_with(DeploymentStrategy::default);
    default_string(&mut strategy.type_, ROLLING_UPDATE);
    if strategy.type_.as_deref() == Some(ROLLING_UPDATE) {
        let rolling = strategy.rolling_update.get_or_insert_with(RollingUpdateDeployment::default);
        let quarter = || IntOrString::String("25%".into());
        rolling.max_surge.get_or_insert_with(quarter);
        rolling.max_unavailable.get_or_insert_with(quarter);
    }
}

pub(super) fn replica_set(replica_set: &mut ReplicaSet) {
    let spec = &mut replica_set.spec;
    spec.replicas.get_or_insert(1);
    spec.template.get_or_insert_default();
}

pub(super) fn daemon_set(daemon_set: &mut DaemonSet) {
    let spec = &mut daemon_set.spec;
    spec.revision_history_limit.get_or_insert(REVISIONS);
    let strategy = spec.update_strategy.get_or_insert_with(DaemonSetUpdateStrategy::default);
    default_string(&mut strategy.type_, ROLLING_UPDATE);
    if strategy.type_.as_deref() == Some(ROLLING_UPDATE) {
        let rolling = strategy.rolling_update.get_or_insert_with(RollingUpdateDaemonSet::default);
        rolling.max_unavailable.get_or_insert(IntOrString::Int(1));
        rolling.max_surge.get_or_insert(IntOrString::Int(0));
    }
}

pub(super) fn stateful_set(stateful_set: &mut StatefulSet) {
    let spec = &mut stateful_set.spec;
    spec.replicas.get_or_insert(1);
    spec.revision_history_limit.get_or_insert(REVISIONS);
    default_string(&mut spec.pod_management_policy, "OrderedReady");
    let strategy = spec.update_strategy.get_or_insert_with(StatefulSetUpdateStrategy::default);
    if strategy.type_.as_deref().unwrap_or_default().is_empty() {
        strategy.type_ = Some(ROLLING_UPDATE.into());
        strategy.rolling_update.get_or_insert_with(RollingUpdateStatefulSetStrategy::default);
    }
    if strategy.type_.as_deref() == Some(ROLLING_UPDATE) {
        strategy.rolling_update.iter_mut().for_each(|rolling| _ = rolling.partition.get_or_insert(0));
    }
    let retention = spec
        .persistent_volume_claim_retention_policy
        .get_or_insert_with(StatefulSetPersistentVolumeClaimRetentionPolicy::default);
    default_string(&mut retention.when_deleted, "Retain");
    default_string(&mut retention.when_scaled, "Retain");
    spec.volume_claim_templates.iter_mut().flatten().for_each(claim);
}

fn claim(claim: &mut k8s::PersistentVolumeClaim) {
    default_string(&mut claim.status.get_or_insert_default().phase, "Pending");
    edit_as_json(claim.spec.get_or_insert_default(), |spec| spec::apply(Struct::PERSISTENT_VOLUME_CLAIM_SPEC, spec));
}

pub(super) fn service(service: &mut k8s::Service) {
    let spec = service.spec.get_or_insert_default();
    default_string(&mut spec.session_affinity, "None");
    match spec.session_affinity.as_deref() {
        Some("ClientIP") => {
            let client = spec.session_affinity_config.get_or_insert_default().client_ip.get_or_insert_default();
            client.timeout_seconds.get_or_insert(3 * 60 * 60);
        }
        Some("None") => spec.session_affinity_config = None,
        _ => {}
    }
    default_string(&mut spec.type_, "ClusterIP");
    let kind = spec.type_.as_deref().unwrap_or_default();
    let is_externally_accessible = matches!(kind, "NodePort" | "LoadBalancer")
        || (kind == "ClusterIP" && spec.external_ips.as_ref().is_some_and(|ips| !ips.is_empty()));
    if is_externally_accessible {
        default_string(&mut spec.external_traffic_policy, "Cluster");
    }
    if matches!(kind, "NodePort" | "LoadBalancer" | "ClusterIP") {
        spec.internal_traffic_policy.get_or_insert_with(|| "Cluster".into());
    }
    if kind == "LoadBalancer" {
        spec.allocate_load_balancer_node_ports.get_or_insert(true);
        let status = service.status.as_mut().and_then(|status| status.load_balancer.as_mut());
        for ingress in status.and_then(|balancer| balancer.ingress.as_mut()).into_iter().flatten() {
            if ingress.ip.as_deref().is_some_and(|ip| !ip.is_empty()) {
                ingress.ip_mode.get_or_insert_with(|| "VIP".into());
            }
        }
    }
    for port in spec.ports.iter_mut().flatten() {
        default_string(&mut port.protocol, "TCP");
        let is_unset = match &port.target_port {
            None | Some(IntOrString::Int(0)) => true,
            Some(IntOrString::String(name)) => name.is_empty(),
            Some(IntOrString::Int(_)) => false,
        };
        if is_unset {
            port.target_port = Some(IntOrString::Int(port.port));
        }
    }
}
