//! Prometheus metrics, with the kubelet's names where they exist. A pod's series are removed with the pod.

mod claims;
mod loops;
mod machine;
mod network;
mod pods;
mod releases;
mod restarts;
mod usage;
mod writes;

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use husk_core::eviction::Signal;
use husk_core::io::{InstanceRef, PodUid, ProbeOutcome};
use husk_core::spec::ProbeKind;
use husk_util::Supervisor;
use k8s_openapi::api::core::v1::Pod;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;

use self::claims::ClaimCollector;
use self::loops::LoopCollector;
use self::machine::ThisProcess;
use self::network::NetworkCollector;
use self::pods::Pods;
use self::releases::ReleaseCollector;
use self::usage::UsageCollector;
use self::writes::WriteCollector;
use crate::host::clock::Clock;
use crate::net::NodeNetwork;
use crate::stats::usage::{UsageSample, UsageSampler};
use crate::updates::NodeUpdate;
use crate::volumes::MountedClaims;
use crate::write_budget::WriteBudget;

/// The metrics of a node.
#[derive(Clone, Debug)]
pub struct Metrics(Arc<Inner>);

struct Inner {
    registry: Registry,
    pods: Mutex<Pods>,
    sampler: UsageSampler,
    releases: ReleaseCollector,
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

impl Metrics {
    /// The `Content-Type` of [`text`](Self::text).
    pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

    /// Creates the metrics of a node whose time starts at `epoch`, including the pods' resource usage.
    pub(crate) fn new(
        node_name: &str,
        epoch: SystemTime,
        measures: UsageSampler,
        network: NodeNetwork,
        claims: MountedClaims,
        budget: WriteBudget,
        clock: Clock,
    ) -> Self {
        let mut registry = Registry::default();
        let pods = Pods::new(&mut registry, node_name, epoch);
        registry.register_collector(Box::new(ThisProcess::new()));
        registry.register_collector(Box::new(UsageCollector(measures.clone())));
        registry.register_collector(Box::new(NetworkCollector(network)));
        registry.register_collector(Box::new(ClaimCollector::new(claims)));
        registry.register_collector(Box::new(WriteCollector(budget, clock)));
        if let Some(supervisor) = Supervisor::current() {
            registry.register_collector(Box::new(LoopCollector(supervisor)));
        }
        let releases = ReleaseCollector::default();
        registry.register_collector(Box::new(releases.clone()));
        Self(Arc::new(Inner { registry, pods: Mutex::new(pods), sampler: measures, releases }))
    }

    /// Returns all metrics in the OpenMetrics text format.
    pub fn text(&self) -> String {
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = encode(&mut text, &self.0.registry);
        text
    }

    /// Returns the latest sample of resource usage, or `None` before the first.
    pub fn usage(&self) -> Option<Arc<UsageSample>> {
        self.0.sampler.last()
    }

    /// Replaces the series about the releases of bundles.
    pub fn set_releases(&self, releases: &[husk_images::bundle::Release]) {
        self.0.releases.set(releases);
    }

    /// Updates the metrics from an update about a pod.
    pub(crate) fn observe(&self, update: &NodeUpdate) {
        self.pods(|pods| pods.observe(update));
    }

    /// Registers a pod. `has_users` specifies whether it has its own user namespace.
    pub(crate) fn add_pod(&self, pod: &Pod, has_users: bool) {
        let text_of = |field: &Option<String>| field.clone().unwrap_or_default();
        let meta = &pod.metadata;
        self.pods(|pods| {
            pods.add_pod(PodUid::from(&*text_of(&meta.uid)), text_of(&meta.namespace), text_of(&meta.name), has_users)
        });
    }

    /// Records the result of a probe.
    pub(crate) fn probed(&self, instance: &InstanceRef, kind: ProbeKind, outcome: ProbeOutcome, took: Duration) {
        self.pods(|pods| pods.probed(instance, kind, outcome, took));
    }

    /// Counts a node-pressure eviction.
    pub(crate) fn evicted(&self, signal: Signal) {
        self.pods(|pods| pods.evicted(signal));
    }

    fn pods(&self, change: impl FnOnce(&mut Pods)) {
        change(&mut self.0.pods.lock().unwrap_or_else(PoisonError::into_inner));
    }
}
