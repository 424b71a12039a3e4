//! Pushes the logs and the metrics of pods to an OTLP/HTTP receiver.
//!
//! While the receiver answers, nothing is written to the disk. Otherwise
//! the batches wait in a bounded [`Queue`], and are sent later, oldest first and with their original times.

mod delivery;
mod encode;
mod logs;
mod outcome;
mod queue;
mod spool;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use husk_apiserver::{Api, Exposition, PODS, Sample, scrape_pods};
use husk_node::Kubelet;
use husk_util::Uplink;
use husk_util::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};

use self::delivery::Delivery;
use self::logs::LogBuffer;
use self::queue::{Batch, Queue, Signal};
use self::spool::Spool;
use crate::config::otlp::OtlpSettings;

/// The node's own metrics that are exported. The others would multiply the traffic.
const NODE_METRICS: [&str; 5] = [
    "container_cpu_usage_seconds_total",
    "container_memory_working_set_bytes",
    "kube_pod_container_status_restarts_total",
    "node_cpu_usage_seconds_total",
    "node_memory_working_set_bytes",
];

struct Exporter {
    settings: OtlpSettings,
    node_name: String,
    logs: Arc<LogBuffer>,
    delivery: Delivery,
}

/// Exports until the future is dropped.
pub(crate) async fn run(settings: OtlpSettings, uplink: Uplink, api: Api, node: Arc<Kubelet>, dir: PathBuf) {
    let limit = settings.queue_size;
    let Ok(queue) = spawn_blocking(move || Queue::open(dir, limit)).await else { return };
    let has_logs = settings.has_logs;
    let spool = node.logs().store().and_then(|store| store.buffer_dir()).filter(|_| has_logs).map(Spool::new);
    let logs = Arc::new(LogBuffer::new(spool));
    let node_name = node.node_name().to_owned();
    let delivery = Delivery::new(settings.clone(), uplink, queue);
    let mut exporter = Exporter { settings, node_name, logs: logs.clone(), delivery };

    tokio::select! {
        () = logs::collect(api.objects(), node.logs(), logs.clone()), if has_logs => {}
        () = logs.spool_lines() => {}
        () = exporter.export(&api, &node) => {}
    }
}

impl Exporter {
    async fn export(&mut self, api: &Api, node: &Kubelet) {
        let mut next = Instant::now() + self.settings.interval;
        loop {
            let is_due = tokio::select! {
                () = sleep_until(next) => true,
                () = self.logs.filled() => false,
            };
            if is_due {
                next = Instant::now() + self.settings.interval;
                self.delivery.queue.retry_unreadable().await;
            }

            self.take_logs();
            if is_due && self.settings.has_metrics {
                let body = encode::metrics(&self.node_name, &self.metrics(api, node).await, SystemTime::now());
                self.delivery.unsent.push(Batch::new(Signal::Metrics, &body));
            }

            let must_yield = || Instant::now() >= next || self.logs.is_half_full();
            for signal in [Signal::Logs, Signal::Metrics] {
                // After a failure, only the regular interval causes another attempt.
                if is_due || !self.delivery.is_failing(signal) {
                    self.delivery.deliver(signal, &must_yield).await;
                }
                self.delivery.queue_unsent(signal).await;
                if signal == Signal::Logs {
                    self.logs.confirm();
                }
            }
        }
    }

    fn take_logs(&mut self) {
        let batches = std::iter::repeat_with(|| self.logs.take()).take_while(|lines| !lines.is_empty());
        // Containers keep writing meanwhile.
        for lines in batches.take(logs::MAX_BATCHES) {
            self.delivery.unsent.push(Batch::new(Signal::Logs, &encode::logs(&self.node_name, &lines)));
        }
    }

    async fn metrics(&self, api: &Api, node: &Kubelet) -> Exposition {
        let pods = api.objects().list(&PODS.scope(None)).await.unwrap_or_default().items;
        let mut all = scrape_pods(api, pods).await;

        let mut own = Exposition::parse(&node.metrics().text()).unwrap_or_default();
        own.0.retain(|name, _| NODE_METRICS.contains(&name.as_str()));
        all.merge(own, &[]);

        for (name, count) in [
            ("husk_otlp_dropped_batches_total", self.delivery.queue.dropped),
            ("husk_otlp_dropped_lines_total", self.logs.dropped().saturating_add(self.delivery.rejected(Signal::Logs))),
            ("husk_otlp_dropped_points_total", self.delivery.rejected(Signal::Metrics)),
        ] {
            all.add(
                name,
                Some("counter"),
                Sample { name: name.into(), labels: Default::default(), value: count as f64 },
            );
        }
        all
    }
}

impl Drop for Exporter {
    /// Keeps the last output of the pods for the next run.
    fn drop(&mut self) {
        self.take_logs();
        std::mem::take(&mut self.delivery.unsent).iter().for_each(|batch| self.delivery.queue.push_now(batch));
        self.logs.close();
    }
}
