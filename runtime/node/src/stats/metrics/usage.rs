//! CPU and memory usage of pods, with the metric names of cAdvisor and the kubelet's `/metrics/resource`.

use std::fmt;

use husk_core::cpu::Usage;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::TypedMetric;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::pods::ContainerLabels;
use crate::stats::usage::{ContainerUsage, PodResourceUsage, UsageSample, UsageSampler};

/// The collector that exports the latest usage sample.
#[derive(Debug)]
pub(super) struct UsageCollector(pub(super) UsageSampler);

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct PodLabels {
    pod: String,
    namespace: String,
}

/// A metric's name, help text and accessor.
type MetricDef<T, N> = (&'static str, &'static str, fn(&T) -> N);

/// Per-container counters in seconds. The encoder appends `_total` to their names.
const CONTAINER_SECONDS: [MetricDef<ContainerUsage, f64>; 2] = [
    ("container_cpu_usage_seconds", "Cumulative cpu time consumed by the container in core-seconds", |container| {
        container.cpu.cpu.as_secs_f64()
    }),
    ("container_cpu_cfs_throttled_seconds", "Total time duration the container has been throttled", |container| {
        container.cpu.quota.throttled.as_secs_f64()
    }),
];

const CONTAINER_COUNTERS: [MetricDef<ContainerUsage, u64>; 3] = [
    ("husk_container_fuel", "Fuel burnt by the container, about one unit for an instruction", |container| {
        container.fuel
    }),
    ("container_cpu_cfs_periods", "Number of elapsed enforcement period intervals", |container| {
        container.cpu.quota.periods
    }),
    ("container_cpu_cfs_throttled_periods", "Number of throttled period intervals", |container| {
        container.cpu.quota.throttled_periods
    }),
];

/// Per-container gauges. The first is really a counter, but cAdvisor's name for it has no `_total` suffix.
const CONTAINER_GAUGES: [MetricDef<ContainerUsage, u64>; 4] = [
    ("container_memory_failcnt", "Number of memory usage hits limits", |container| container.memory.refused),
    ("container_memory_working_set_bytes", "Current working set of the container in bytes", |container| {
        container.memory.used
    }),
    ("container_memory_max_usage_bytes", "Maximum memory usage recorded in bytes", |container| container.memory.peak),
    ("container_spec_memory_limit_bytes", "Memory limit for the container, 0 without one", |container| {
        container.memory.limit.unwrap_or(0)
    }),
];

impl Collector for UsageCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let Some(sample) = self.0.last() else { return Ok(()) };
        for (name, help, value_of) in CONTAINER_SECONDS {
            encode_containers(&mut encoder, &sample, name, help, |container| ConstCounter::new(value_of(container)))?;
        }
        for (name, help, value_of) in CONTAINER_COUNTERS {
            encode_containers(&mut encoder, &sample, name, help, |container| ConstCounter::new(value_of(container)))?;
        }
        for (name, help, value_of) in CONTAINER_GAUGES {
            encode_containers(&mut encoder, &sample, name, help, |container| {
                ConstGauge::new(saturating_i64(value_of(container)))
            })?;
        }
        let help = "Cumulative cpu time consumed by the pod in core-seconds";
        encode_pods(&mut encoder, &sample, "pod_cpu_usage_seconds", help, |pod| {
            let Usage { cpu, .. } = pod.cpu;
            ConstCounter::new(cpu.as_secs_f64())
        })?;
        let help = "Current working set of the pod in bytes";
        encode_pods(&mut encoder, &sample, "pod_memory_working_set_bytes", help, |pod| {
            ConstGauge::new(saturating_i64(pod.memory()))
        })?;
        let Some(machine) = sample.machine else { return Ok(()) };
        let cpu = ConstCounter::new(machine.cpu.as_secs_f64());
        let help = "Cumulative cpu time consumed by the node in core-seconds";
        cpu.encode(encoder.encode_descriptor("node_cpu_usage_seconds", help, None, cpu.metric_type())?)?;
        let memory = ConstGauge::new(saturating_i64(machine.memory));
        let help = "Current working set of the node in bytes";
        memory.encode(encoder.encode_descriptor("node_memory_working_set_bytes", help, None, memory.metric_type())?)
    }
}

fn encode_containers<M: EncodeMetric + TypedMetric>(
    encoder: &mut DescriptorEncoder<'_>,
    sample: &UsageSample,
    name: &str,
    help: &str,
    metric: impl Fn(&ContainerUsage) -> M,
) -> Result<(), fmt::Error> {
    let mut family = encoder.encode_descriptor(name, help, None, M::TYPE)?;
    for pod in sample.pods.values() {
        let PodLabels { pod: name, namespace } = labels(pod);
        for container in &pod.containers {
            let labels =
                ContainerLabels { container: container.name.clone(), pod: name.clone(), namespace: namespace.clone() };
            metric(container).encode(family.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

fn encode_pods<M: EncodeMetric + TypedMetric>(
    encoder: &mut DescriptorEncoder<'_>,
    sample: &UsageSample,
    name: &str,
    help: &str,
    metric: impl Fn(&PodResourceUsage) -> M,
) -> Result<(), fmt::Error> {
    let mut family = encoder.encode_descriptor(name, help, None, M::TYPE)?;
    for pod in sample.pods.values() {
        metric(pod).encode(family.encode_family(&labels(pod))?)?;
    }
    Ok(())
}

fn labels(pod: &PodResourceUsage) -> PodLabels {
    let text_of = |field: &Option<String>| field.clone().unwrap_or_default();
    PodLabels { pod: text_of(&pod.pod.metadata.name), namespace: text_of(&pod.pod.metadata.namespace) }
}

fn saturating_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
