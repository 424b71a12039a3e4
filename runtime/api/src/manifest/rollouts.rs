//! Warnings about workloads whose rolling update cannot finish on one node.
//!
//! The controller keeps an old pod until a new one is available, and the node admits the new pod only after the old one
//! has released its peripherals, host ports and exclusive claims. Trials and hand-overs only delay a deletion, and an
//! optional peripheral is still exclusive, so no annotation changes that.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use serde_json::json;

use super::{Entry, Manifest};
use crate::k8s::{Container, PersistentVolumeClaim, PodSpec};
use crate::rollout::{RolloutLimits, resolve};
use crate::{Object, Problem, WorkloadDefaults as _, amount, containers, view};

/// The end of the domain of every kind of peripheral, such as `gpio.husk.dev`.
const PERIPHERAL_DOMAIN: &str = ".husk.dev";

/// A strategy that keeps an old pod until a new one is available.
struct Overlap {
    field: &'static str,
    remedy: String,
}

/// Returns a warning for each workload that cannot roll on one node. A manifest with errors has none.
pub fn blocked_rollouts(manifest: &Manifest, file: &str) -> Vec<Problem> {
    if !manifest.errors.is_empty() {
        return Vec::new();
    }
    manifest.entries.iter().filter_map(|entry| warning(manifest, entry, file)).collect()
}

fn warning(manifest: &Manifest, entry: &Entry, file: &str) -> Option<Problem> {
    let spec = entry.pod.as_ref()?.spec.as_ref()?;
    let Overlap { field, remedy } = match entry.object()? {
        Object::Deployment(deployment) => deployment_overlap(deployment, spec),
        Object::DaemonSet(set) => daemon_set_overlap(set),
        _ => None,
    }?;

    let claims = exclusive_claims(spec, &entry.namespace, manifest);
    let held: BTreeSet<String> = peripherals(spec).chain(host_ports(spec)).chain(claims).collect();
    if held.is_empty() {
        return None;
    }

    let message = format!(
        "{} {:?} cannot roll on one node: the new pod needs {}, which the old pod holds until the new one is \
         available; {remedy}",
        entry.kind,
        entry.name,
        Vec::from_iter(held).join(" and "),
    );
    Some(entry.written.problem(file, field, message))
}

fn deployment_overlap(deployment: &Deployment, pod: &PodSpec) -> Option<Overlap> {
    let mut deployment = deployment.clone();
    deployment.apply_defaults();

    let deployment = json!(deployment);
    let spec = view::Deployment::new(&deployment).spec();
    let replicas = spec.replicas().unwrap_or(1);

    // The controller stops a running pod only if the replicas that have no node may be unavailable too.
    let running = if is_for_cluster(pod) { replicas } else { 1 };
    let unplaced = replicas - running;
    if replicas == 0 || spec.strategy().type_() == "Recreate" || RolloutLimits::new(spec).max_unavailable > unplaced {
        return None;
    }

    // `apply` cannot switch to `Recreate`, because the stored object keeps its defaulted `rollingUpdate`.
    let strategy = "`strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}`, or in a bundle or a new Deployment \
                    `strategy: {type: Recreate}`";
    let remedy = match unplaced {
        0 => format!("set {strategy}"),
        _ => format!("a node runs only 1 of the {replicas} replicas, so set `replicas: 1` and {strategy}"),
    };
    Some(Overlap { field: "spec.strategy", remedy })
}

/// Returns whether a pod may get past the taint of Husk's nodes in a cluster, where each replica can have its own node.
fn is_for_cluster(pod: &PodSpec) -> bool {
    pod.runtime_class_name.is_some() || pod.tolerations.as_ref().is_some_and(|all| !all.is_empty())
}

fn daemon_set_overlap(set: &DaemonSet) -> Option<Overlap> {
    let set = json!(set);
    let strategy = view::DaemonSet::new(&set).spec().update_strategy();
    let has_surge = strategy.type_() != "OnDelete" && resolve(strategy.rolling_update().max_surge(), 1, 99) > 0;

    has_surge.then(|| Overlap {
        field: "spec.updateStrategy.rollingUpdate.maxSurge",
        remedy: "set `maxSurge: 0` and `maxUnavailable: 1`".into(),
    })
}

/// Returns the peripherals of a pod. It holds those of an init container for its whole life.
fn peripherals(spec: &PodSpec) -> impl Iterator<Item = String> {
    let is_peripheral =
        |name: &str| name.split_once('/').is_some_and(|(domain, _)| domain.ends_with(PERIPHERAL_DOMAIN));
    let limits = containers(Some(spec)).filter_map(|container| container.resources.as_ref()?.limits.as_ref());

    limits
        .flatten()
        .filter(move |(name, count)| is_peripheral(name) && amount::parse_or_zero(count).value() > 0)
        .map(|(name, _)| name.clone())
}

/// Returns the host ports of a pod's app containers and sidecars. Those of other init containers are not reserved.
fn host_ports(spec: &PodSpec) -> impl Iterator<Item = String> {
    let is_sidecar = |container: &&Container| container.restart_policy.as_deref() == Some("Always");
    let long_running = spec.init_containers.iter().flatten().filter(is_sidecar).chain(&spec.containers);

    long_running.flat_map(|container| container.ports.iter().flatten()).filter_map(|port| {
        let protocol = port.protocol.as_deref().filter(|name| !name.is_empty()).unwrap_or("TCP");
        match spec.host_network {
            Some(true) => Some(format!("port {}/{protocol} of the host network", port.container_port)),
            _ => port.host_port.filter(|number| *number > 0).map(|number| format!("hostPort {number}/{protocol}")),
        }
    })
}

/// Returns the claims of a pod that the same manifest defines with the access mode `ReadWriteOncePod`.
fn exclusive_claims(spec: &PodSpec, namespace: &str, manifest: &Manifest) -> impl Iterator<Item = String> {
    let is_exclusive = |entry: &Entry| {
        let claim = crate::from_json::<PersistentVolumeClaim>(&entry.written.json).ok();
        let modes = claim.and_then(|claim| claim.spec?.access_modes);
        modes.is_some_and(|modes| modes.iter().any(|mode| mode == "ReadWriteOncePod"))
    };
    let defined = move |name: &str| {
        let mut claims = manifest.entries.iter().filter(|entry| entry.kind == "PersistentVolumeClaim");
        claims.find(|entry| entry.namespace == namespace && entry.name == name)
    };

    spec.volumes
        .iter()
        .flatten()
        .filter_map(move |volume| defined(&volume.persistent_volume_claim.as_ref()?.claim_name))
        .filter(move |entry| is_exclusive(entry))
        .map(|entry| format!("the ReadWriteOncePod claim {:?}", entry.name))
}
