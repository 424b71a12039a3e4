//! Collects the metrics of pods, whose addresses a scraper cannot reach.
//!
//! The pod chooses the port and the path, so the right to read metrics gives access to nothing else.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::Request;
use hyper::body::Bytes;
use hyper::header::{ACCEPT, HOST};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::target::{Scheme, Target, pod_port};
use crate::http::api::Api;
use crate::http::exposition::{Exposition, Sample};
use crate::storage::Shared;

/// The series that tells whether a pod has delivered valid metrics.
const UP: &str = "husk_pod_scrape_up";
/// Name of the port that is scraped without an annotation.
const PORT_NAME: &str = "metrics";
/// Maximum time for one pod, and for all. The latter is below the default timeout of Prometheus.
const POD_TIMEOUT: Duration = Duration::from_secs(3);
const TOTAL_TIMEOUT: Duration = Duration::from_secs(8);
const MAX_CONCURRENT: usize = 8;
/// Maximum size of one pod's response in bytes.
const MAX_BYTES: usize = 512 << 10;
/// Maximum size of the responses of all pods in bytes, and maximum number of their series.
const MAX_TOTAL_BYTES: usize = 1 << 20;
const MAX_SAMPLES: usize = 10_000;

/// Returns the metrics of those of the running `pods` that offer any, with the labels `namespace` and `pod`.
pub async fn scrape_pods(api: &Api, pods: Vec<Shared>) -> Exposition {
    let deadline = Instant::now() + TOTAL_TIMEOUT;
    let attempt = async |pod: Shared| {
        let result = timeout_at(deadline.min(Instant::now() + POD_TIMEOUT), scrape(api, &pod)).await;
        (pod, result.unwrap_or_else(|_| Err("it did not respond in time".into())))
    };
    let attempts: Vec<_> = pods.into_iter().filter(|pod| offers_metrics(pod)).map(attempt).collect();
    let mut results = stream::iter(attempts).buffer_unordered(MAX_CONCURRENT);

    let mut all = Exposition::default();
    let mut room = Room { bytes: MAX_TOTAL_BYTES, samples: MAX_SAMPLES };
    while let Some((pod, result)) = results.next().await {
        let labels = [("namespace", "namespace"), ("pod", "name")];
        let labels = labels.map(|(label, field)| (label, pod["metadata"][field].as_str().unwrap_or_default()));
        let result = result.and_then(|body| room.parse(&String::from_utf8_lossy(&body)));

        let value = f64::from(result.is_ok());
        let mut own =
            result.inspect_err(|cause| tracing::debug!(pod = labels[1].1, "no metrics: {cause}")).unwrap_or_default();
        own.0.remove(UP);
        own.add(UP, Some("gauge"), Sample { name: UP.into(), labels: Default::default(), value });
        all.merge(own, &labels);
    }
    all
}

/// The rest of the limits for all pods.
struct Room {
    bytes: usize,
    samples: usize,
}

impl Room {
    /// Parses a response if it fits. The check comes first, because the result takes many times the memory of the text.
    fn parse(&mut self, text: &str) -> Result<Exposition, String> {
        let count = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).count();
        let Some((bytes, samples)) = self.bytes.checked_sub(text.len()).zip(self.samples.checked_sub(count)) else {
            return Err(format!("the node's pods have more than {MAX_SAMPLES} series or {MAX_TOTAL_BYTES} bytes"));
        };

        let parsed = Exposition::parse(text)?;
        *self = Self { bytes, samples };
        Ok(parsed)
    }
}

fn annotation<'a>(pod: &'a Value, name: &str) -> Option<&'a str> {
    pod["metadata"]["annotations"][format!("prometheus.io/{name}")].as_str()
}

fn offers_metrics(pod: &Value) -> bool {
    let is_wanted =
        annotation(pod, "scrape").map_or_else(|| pod_port(pod, PORT_NAME).is_some(), |value| value == "true");
    is_wanted && pod["status"]["phase"] == "Running"
}

async fn scrape(api: &Api, pod: &Shared) -> Result<Bytes, String> {
    let port = match annotation(pod, "port") {
        Some(port) => pod_port(pod, port),
        None => pod_port(pod, PORT_NAME).or_else(|| pod_port(pod, "")),
    };
    let scheme = if annotation(pod, "scheme") == Some("https") { Scheme::Https } else { Scheme::Http };
    let target = Target { scheme, pod: pod.clone(), port: port.ok_or("prometheus.io/port names no port")? };

    let path = format!("/{}", annotation(pod, "path").unwrap_or("metrics").trim_start_matches('/'));
    let request = Request::get(path).header(HOST, target.authority()).header(ACCEPT, "text/plain;version=0.0.4");
    let request = request.body(Full::default()).map_err(|error| error.to_string())?;

    let mut connection = JoinSet::new();
    let response = super::send(api, &target, request, &mut connection).await?;
    if !response.status().is_success() {
        return Err(format!("it responded with {}", response.status()));
    }

    let body = Limited::new(response.into_body(), MAX_BYTES).collect().await.map_err(|error| error.to_string())?;
    Ok(body.to_bytes())
}
