//! Network counters of pods. The byte counters have cAdvisor's names.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use husk_engine::net::Network as _;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;

use crate::net::{NodeNetwork, PodNetwork};

/// The collector that exports the counters of all pods that have an address.
#[derive(Debug)]
pub(super) struct NetworkCollector(pub(super) NodeNetwork);

/// A series of a metric: the value of its label `direction`, if it has one, and its accessor.
type Series = (Option<&'static str>, fn(&PodNetwork) -> &AtomicU64);

/// The names, help texts and series of the counters. The encoder appends `_total` to the names.
const COUNTERS: [(&str, &str, &[Series]); 4] = [
    ("container_network_receive_bytes", "Cumulative count of bytes received", &[(None, |pod| &pod.traffic().received)]),
    ("container_network_transmit_bytes", "Cumulative count of bytes transmitted", &[(None, |pod| &pod.traffic().sent)]),
    (
        "husk_network_denied",
        "Connections, datagrams and lookups that a policy denied",
        &[(Some("ingress"), |pod| &pod.denied_ingress), (Some("egress"), |pod| &pod.denied_egress)],
    ),
    (
        "husk_network_dropped",
        "Incoming connections and datagrams that the pod had no capacity for",
        &[(None, |pod| &pod.traffic().dropped)],
    ),
];

impl Collector for NetworkCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let mut pods = self.0.pods();
        pods.sort_by(|one, other| (&one.namespace, &one.name).cmp(&(&other.namespace, &other.name)));
        // A force-deleted pod can briefly coexist with its successor, and a series must not appear twice.
        pods.dedup_by(|one, other| (&one.namespace, &one.name) == (&other.namespace, &other.name));
        for (name, help, series) in COUNTERS {
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (pod, (direction, counter)) in pods.iter().flat_map(|pod| series.iter().map(move |each| (pod, each))) {
                let mut labels = vec![("pod", pod.name.as_str()), ("namespace", pod.namespace.as_str())];
                labels.extend(direction.map(|direction| ("direction", direction)));
                ConstCounter::new(counter(pod).load(Ordering::Relaxed)).encode(metric.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
