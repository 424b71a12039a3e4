//! Restart counts of containers, with the names and labels of kube-state-metrics.

use std::collections::HashMap;

use husk_core::io::PodUid;
use husk_core::status::PodStatus;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Labels {
    namespace: String,
    pod: String,
    uid: String,
    container: String,
}

/// The restart counters of all pods.
#[derive(Default)]
pub(super) struct Restarts {
    containers: Family<Labels, Counter>,
    init_containers: Family<Labels, Counter>,
    /// The series of each pod.
    series: HashMap<PodUid, Vec<Labels>>,
}

impl Restarts {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let restarts = Self::default();
        let help = "The number of container restarts per container";
        registry.register("kube_pod_container_status_restarts", help, restarts.containers.clone());
        let help = "The number of restarts for the init container";
        registry.register("kube_pod_init_container_status_restarts", help, restarts.init_containers.clone());
        restarts
    }

    /// Raises the counters of a pod to the restart counts in its status.
    pub(super) fn observe(&mut self, uid: &PodUid, namespace: &str, pod: &str, status: &PodStatus) {
        let series = self.series.entry(uid.clone()).or_default();
        let lists =
            [(&self.containers, &status.container_statuses), (&self.init_containers, &status.init_container_statuses)];
        for (family, containers) in lists {
            for container in containers {
                let (namespace, pod) = (namespace.to_owned(), pod.to_owned());
                let labels = Labels { namespace, pod, uid: uid.to_string(), container: container.name.clone() };
                let counter = family.get_or_create(&labels).clone();
                counter.inc_by(u64::from(container.restart_count).saturating_sub(counter.get()));
                if !series.contains(&labels) {
                    series.push(labels);
                }
            }
        }
    }

    /// Removes the series of a pod.
    pub(super) fn forget(&mut self, uid: &PodUid) {
        for labels in self.series.remove(uid).unwrap_or_default() {
            self.containers.remove(&labels);
            self.init_containers.remove(&labels);
        }
    }
}
