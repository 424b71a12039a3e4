//! Restart counts of containers, with the names and labels of kube-state-metrics.

use std::collections::HashMap;

use husk_core::io::PodUid;
use husk_core::status::PodStatus;
use husk_util::SmallMap;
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

impl Labels {
    fn new(uid: &PodUid, namespace: &str, pod: &str, container: &str) -> Self {
        Self { namespace: namespace.into(), pod: pod.into(), uid: uid.to_string(), container: container.into() }
    }
}

/// The restart counters of all pods.
#[derive(Default)]
pub(super) struct Restarts {
    containers: Family<Labels, Counter>,
    init_containers: Family<Labels, Counter>,
    /// The series of each pod, by container.
    series: HashMap<PodUid, SmallMap<String, Counter>>,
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
                let counter = series.get_or_insert_with(container.name.clone(), || {
                    family.get_or_create(&Labels::new(uid, namespace, pod, &container.name)).clone()
                });
                counter.inc_by(u64::from(container.restart_count).saturating_sub(counter.get()));
            }
        }
    }

    /// Removes the series of a pod.
    pub(super) fn forget(&mut self, uid: &PodUid, namespace: &str, pod: &str) {
        for container in self.series.remove(uid).unwrap_or_default().keys() {
            let labels = Labels::new(uid, namespace, pod, container);
            self.containers.remove(&labels);
            self.init_containers.remove(&labels);
        }
    }
}
