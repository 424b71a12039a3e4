//! The resource metrics of a board, for `kubectl top` without a cluster.

use husk_apiserver::Usage;
use husk_mcu_node::Handle;
use husk_mcu_node::messages::meta;
use serde_json::json;

use crate::status::metrics_storage::{MetricsSource, Report, usage};

pub(super) struct BoardMetrics {
    pub(super) handle: Handle,
    pub(super) node: String,
}

impl MetricsSource for BoardMetrics {
    fn revision(&self) -> u64 {
        self.handle.samples().map_or(0, |(_, latest, _)| latest.time.as_second().unsigned_abs())
    }

    fn report(&self) -> Option<Report> {
        let (previous, latest, objects) = self.handle.samples()?;
        let window = latest.time.duration_since(previous.time).unsigned_abs();
        let rate = |now: Usage, before: Option<Usage>| {
            // A container that has started since the previous sample counts from zero.
            let cpu = before.and_then(|before| now.cpu.checked_sub(before.cpu)).unwrap_or(now.cpu);
            usage(cpu.div_duration_f64(window).min(1.0), now.memory.next_multiple_of(1024))
        };

        let mut report = Report::new(latest.time.into(), window);
        report.add_node(&self.node, rate(latest.machine?, previous.machine));

        for pod in &latest.pods {
            let Some(object) = objects.iter().find(|object| meta(object, "uid") == pod.uid) else { continue };
            let containers = pod.containers.iter().map(|(name, now)| {
                let mut earlier = previous.pods.iter().filter(|it| it.uid == pod.uid).flat_map(|it| &it.containers);
                let before = earlier.find(|(known, _)| known == name).map(|(_, before)| *before);
                json!({"name": name, "usage": rate(*now, before)})
            });

            let labels = object["metadata"]["labels"].clone();
            report.add_pod(meta(object, "namespace"), meta(object, "name"), labels, containers.collect());
        }
        Some(report)
    }
}
