//! Pushes the logs and the metrics of pods to an OTLP/HTTP receiver.
//!
//! While the receiver answers, nothing is written to the disk. Otherwise
//! the batches wait in a bounded [`Queue`], and are sent later, oldest first and with their original times.

mod encode;
mod logs;
mod queue;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use husk_apiserver::internal::{Exposition, Sample, scrape_pods};
use husk_apiserver::{Api, PODS};
use husk_engine::task::spawn_blocking;
use husk_images::internal::Poster;
use husk_util::internal::{SmallMap, Uplink};
use tokio::time::{Instant, sleep_until};

use self::logs::LogBuffer;
use self::queue::{Batch, Queue, Signal};
use crate::config::otlp::OtlpSettings;
use crate::node::LocalNode;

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
    uplink: Uplink,
    node_name: String,
    logs: Arc<LogBuffer>,
    queue: Queue,
    /// The new batches that are neither delivered nor queued yet.
    unsent: Vec<Batch>,
    poster: Option<Poster>,
    /// The last failure of each signal, until it ends. A receiver may take only one of them.
    failures: SmallMap<Signal, String>,
}

/// Exports until the future is dropped.
pub(crate) async fn run(settings: OtlpSettings, uplink: Uplink, api: Api, node: Arc<LocalNode>, dir: PathBuf) {
    let limit = settings.queue_size;
    let Ok(queue) = spawn_blocking(move || Queue::open(dir, limit)).await else { return };
    let logs = Arc::new(LogBuffer::default());
    let has_logs = settings.has_logs;
    let node_name = node.node_name().to_owned();
    let mut exporter = Exporter {
        settings,
        uplink,
        node_name,
        logs: logs.clone(),
        queue,
        unsent: Vec::new(),
        poster: None,
        failures: SmallMap::default(),
    };

    tokio::select! {
        () = logs::collect(api.objects(), node.logs(), logs), if has_logs => {}
        () = exporter.export(&api, &node) => {}
    }
}

impl Exporter {
    async fn export(&mut self, api: &Api, node: &LocalNode) {
        let mut next = Instant::now() + self.settings.interval;
        loop {
            let is_due = tokio::select! {
                () = sleep_until(next) => true,
                () = self.logs.filled() => false,
            };
            if is_due {
                next = Instant::now() + self.settings.interval;
                self.queue.retry_unreadable().await;
            }

            self.take_logs();
            if is_due && self.settings.has_metrics {
                let body = encode::metrics(&self.node_name, &self.metrics(api, node).await, SystemTime::now());
                self.unsent.push(Batch::new(Signal::Metrics, &body));
            }

            for signal in [Signal::Logs, Signal::Metrics] {
                // After a failure, only the regular interval causes another attempt.
                if is_due || !self.failures.contains_key(&signal) {
                    self.deliver(signal, next).await;
                }
            }
            self.queue_unsent().await;
        }
    }

    /// Sends the batches of a signal in their order. A backlog is interrupted when new data needs attention.
    async fn deliver(&mut self, signal: Signal, until: Instant) {
        while let Some(batch) = self.queue.front(signal).await {
            if !self.send(&batch).await {
                return;
            }
            self.queue.pop(signal).await;
            if Instant::now() >= until || self.logs.is_half_full() {
                break;
            }
        }

        while !self.queue.has(signal)
            && let Some(index) = self.unsent.iter().position(|batch| batch.signal == signal)
            && self.send(&self.unsent[index].clone()).await
        {
            self.unsent.remove(index);
        }
    }

    async fn queue_unsent(&mut self) {
        while !self.unsent.is_empty() {
            let batch = self.unsent.remove(0);
            self.queue.push(batch).await;
        }
    }

    fn take_logs(&mut self) {
        let batches = std::iter::repeat_with(|| self.logs.take()).take_while(|lines| !lines.is_empty());
        // Containers keep writing meanwhile.
        for lines in batches.take(logs::MAX_BATCHES) {
            self.unsent.push(Batch::new(Signal::Logs, &encode::logs(&self.node_name, &lines)));
        }
    }

    async fn metrics(&self, api: &Api, node: &LocalNode) -> Exposition {
        let pods = api.objects().list(&PODS.scope(None)).await.unwrap_or_default().items;
        let mut all = scrape_pods(api, pods).await;

        let mut own = Exposition::parse(&node.metrics().text()).unwrap_or_default();
        own.0.retain(|name, _| NODE_METRICS.contains(&name.as_str()));
        all.merge(own, &[]);

        for (name, count) in [
            ("husk_otlp_dropped_batches_total", self.queue.dropped),
            ("husk_otlp_dropped_lines_total", self.logs.dropped()),
        ] {
            all.add(
                name,
                Some("counter"),
                Sample { name: name.into(), labels: Default::default(), value: count as f64 },
            );
        }
        all
    }

    /// Sends a batch. Returns whether it is finished with, because it has arrived or can never be accepted.
    async fn send(&mut self, batch: &Batch) -> bool {
        let failure = match self.post(batch).await {
            Ok(200..300) => None,
            Ok(code @ (400 | 413)) => {
                tracing::warn!("the OTLP receiver rejects a batch with {code}; dropping it");
                self.queue.dropped += 1;
                return true;
            }
            // A wrong token or path can be corrected, so its data is kept too.
            Ok(code) => Some(format!("it responded with {code}")),
            Err(cause) => Some(cause),
        };

        let path = batch.signal.path();
        match &failure {
            _ if failure.as_ref() == self.failures.get(&batch.signal) => {}
            Some(cause) => tracing::warn!(path, "cannot reach the OTLP receiver, and queueing the data: {cause}"),
            None => tracing::info!(path, "the OTLP receiver accepts data again"),
        }
        self.failures.remove(&batch.signal);
        self.failures.extend(failure.map(|cause| (batch.signal, cause)));
        !self.failures.contains_key(&batch.signal)
    }

    async fn post(&mut self, batch: &Batch) -> Result<u16, String> {
        let poster = match &mut self.poster {
            Some(poster) => poster,
            empty => {
                let settings = self.settings.clone();
                let uplink = self.uplink.clone();
                let connected = spawn_blocking(move || connect(&settings, &uplink)).await;
                empty.insert(connected.map_err(|error| error.to_string())??)
            }
        };
        poster.post(batch.signal.path(), &batch.body).await
    }
}

impl Drop for Exporter {
    /// Keeps the last output of the pods for the next run.
    fn drop(&mut self) {
        self.take_logs();
        std::mem::take(&mut self.unsent).iter().for_each(|batch| self.queue.push_now(batch));
    }
}

fn connect(settings: &OtlpSettings, uplink: &Uplink) -> Result<Poster, String> {
    let own = settings.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let fixed = [("content-type", "application/json"), ("content-encoding", "gzip")];
    Poster::new(&settings.endpoint, own.chain(fixed), &uplink.trusting(settings.ca_file.as_deref()))
}
