//! `/metrics/cadvisor` and `/metrics/probes`: the parts of the node's metrics that a kubelet serves separately.

use crate::http::container;
use crate::http::exposition::{Exposition, Sample};
use crate::storage::Shared;

/// Returns the families whose names start with `prefix`, with only the series of `pods`.
pub(super) fn select(metrics: &str, prefix: &str, pods: &[Shared]) -> Exposition {
    let mut all = Exposition::parse(metrics).unwrap_or_default();
    all.0.retain(|name, _| name.starts_with(prefix));

    for family in all.0.values_mut() {
        family.samples.retain_mut(|sample| {
            let has =
                |label: &str, value: &serde_json::Value| sample.labels.get(label).map(String::as_str) == value.as_str();
            let found = pods
                .iter()
                .find(|pod| has("namespace", &pod["metadata"]["namespace"]) && has("pod", &pod["metadata"]["name"]));
            found.inspect(|pod| add_identity(sample, pod)).is_some()
        });
    }
    all
}

/// Adds the labels of cAdvisor by which the usual dashboards select the series of containers.
fn add_identity(sample: &mut Sample, pod: &Shared) {
    if !sample.name.starts_with("container_") {
        return;
    }
    let name = sample.labels.get("container").cloned().unwrap_or_default();
    let status = container::status(pod, &name).unwrap_or_default();

    let id = format!("/kubepods/pod{}/{name}", crate::node_pod_uid(pod));
    sample.labels.extend([
        ("id".into(), id),
        ("image".into(), status.image().to_owned()),
        ("name".into(), status.container_id().to_owned()),
    ]);
}
