//! Defaults of pods and pod templates.

use std::collections::BTreeMap;

use husk_core::resources::{is_pod_level, pod_limits, pod_requests};
use husk_core::spec::PodSpec;
use k8s_openapi::api::core::v1 as k8s;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::container::{self, default_string, fields, requests_from_limits};
use super::volumes;
use crate::{amount, core_spec};

/// Applies the defaults that Kubernetes sets when a pod is created.
pub fn default_pod(pod: &mut k8s::Pod) {
    fill_pod(pod);
    pod.spec.iter_mut().for_each(sync_deprecated_fields);
}

/// Applies the defaults of a pod template. Values derived from other fields are set only on the pod itself.
pub fn default_template(template: &mut k8s::PodTemplateSpec) {
    fill_template(template);
    template.spec.iter_mut().for_each(sync_deprecated_fields);
}

/// Keeps the deprecated `serviceAccount` equal to `serviceAccountName`. Upstream does this in conversion, not in
/// defaulting.
fn sync_deprecated_fields(spec: &mut k8s::PodSpec) {
    match spec.service_account_name.clone().filter(|name| !name.is_empty()) {
        Some(name) => spec.service_account = Some(name),
        None => spec.service_account_name = spec.service_account.clone(),
    }
}

/// Applies the pod defaults without setting deprecated field aliases.
pub(super) fn fill_pod(pod: &mut k8s::Pod) {
    let spec = pod.spec.get_or_insert_default();
    spec.enable_service_links.get_or_insert(true);
    let host_network = spec.host_network.unwrap_or_default();
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        container.resources.iter_mut().for_each(requests_from_limits);
        for port in container.ports.iter_mut().flatten().filter(|_| host_network) {
            if port.host_port.unwrap_or_default() == 0 {
                port.host_port = Some(port.container_port);
            }
        }
    }
    // Sum the original quantities. They are rounded afterwards.
    pod_resources(spec);
    fill_pod_spec(spec);
}

/// Applies the template defaults without setting deprecated field aliases.
pub(super) fn fill_template(template: &mut k8s::PodTemplateSpec) {
    fill_pod_spec(template.spec.get_or_insert_default());
}

fn fill_pod_spec(spec: &mut k8s::PodSpec) {
    default_string(&mut spec.dns_policy, "ClusterFirst");
    default_string(&mut spec.restart_policy, "Always");
    default_string(&mut spec.scheduler_name, "default-scheduler");
    spec.termination_grace_period_seconds.get_or_insert(30);
    spec.security_context.get_or_insert_default();
    spec.volumes.iter_mut().flatten().for_each(volumes::apply);
    for container in spec.init_containers.iter_mut().flatten().chain(&mut spec.containers) {
        container::apply(fields!(container));
    }
    for container in spec.ephemeral_containers.iter_mut().flatten() {
        container::apply(fields!(container));
    }
    spec.overhead.iter_mut().flat_map(|overhead| overhead.values_mut()).for_each(amount::round_to_milli);
    spec.resources.iter_mut().for_each(container::requirements);
}

/// Derives missing pod-level requests and limits from those of the containers, if any pod-level resource is set.
fn pod_resources(spec: &mut k8s::PodSpec) {
    let Some(resources) = &spec.resources else { return };
    let has = |list: &Option<BTreeMap<String, Quantity>>| list.as_ref().is_some_and(|list| !list.is_empty());
    let (has_limits, has_requests) = (has(&resources.limits), has(&resources.requests));
    let containers_only_spec = containers_only_spec(spec);
    let (requested, limited) = (pod_requests(&containers_only_spec), pod_limits(&containers_only_spec));
    let Some(resources) = &mut spec.resources else { return };
    if has_limits || has_requests {
        for (name, amount) in limited.iter().filter(|(name, _)| name.starts_with("hugepages-")) {
            let limits = resources.limits.get_or_insert_default();
            limits.entry(name.clone()).or_insert_with(|| Quantity(amount.to_string()));
        }
    }
    let Some(limits) = resources.limits.clone().filter(|limits| !limits.is_empty()) else { return };
    let requests = resources.requests.get_or_insert_default();
    for (name, amount) in requested.iter().filter(|(name, _)| matches!(name.as_str(), "cpu" | "memory")) {
        requests.entry(name.clone()).or_insert_with(|| Quantity(amount.to_string()));
    }
    for (name, amount) in limits.iter().filter(|(name, _)| is_pod_level(name)) {
        requests.entry(name.clone()).or_insert_with(|| amount.clone());
    }
    if requests.is_empty() {
        resources.requests = None;
    }
}

/// Converts a pod spec for the core, omitting the pod-level resources and the overhead.
pub(crate) fn containers_only_spec(spec: &k8s::PodSpec) -> PodSpec {
    let spec = k8s::PodSpec { resources: None, overhead: None, ..spec.clone() };
    core_spec(&k8s::Pod { spec: Some(spec), ..k8s::Pod::default() })
}
