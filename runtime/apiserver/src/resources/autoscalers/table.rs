//! The table of HorizontalPodAutoscalers.

use husk_api::view;
use jiff::Timestamp;
use serde_json::Value;

use crate::resource::Column;
use crate::resources::network::{items, plain_text};
use crate::resources::typed::{age, text};

/// Maximum number of metrics in a table cell.
const MAX_SHOWN_METRICS: usize = 2;

pub(super) const COLUMNS: &[Column] = &[
    Column::text("Name", "Name of the autoscaler"),
    Column::text("Reference", "Kind and name of the scaled workload"),
    Column::text("Targets", "Current and target value of each metric"),
    Column::text("MinPods", "Minimum number of replicas"),
    Column::text("MaxPods", "Maximum number of replicas"),
    Column::text("Replicas", "Current number of replicas"),
    Column::text("Age", "Time since creation"),
];

pub(super) fn row(autoscaler: &Value, now: Timestamp) -> Vec<Value> {
    let spec = &autoscaler["spec"];
    let status = &autoscaler["status"];
    let metrics = items(&spec["metrics"]);
    let shown = metrics.iter().take(MAX_SHOWN_METRICS).enumerate();
    let shown: Vec<String> = shown.map(|(index, metric)| target(metric, &status["currentMetrics"][index])).collect();
    let targets = match metrics.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} + {more} more...", shown.join(", ")),
    };

    vec![
        view::meta(autoscaler).name().into(),
        format!("{}/{}", text(spec, "/scaleTargetRef/kind", ""), text(spec, "/scaleTargetRef/name", "")).into(),
        targets.into(),
        spec["minReplicas"].as_i64().unwrap_or(1).to_string().into(),
        spec["maxReplicas"].as_i64().unwrap_or(0).into(),
        status["currentReplicas"].as_i64().unwrap_or(0).into(),
        age(autoscaler, now).into(),
    ]
}

/// Formats the current and the target value of a metric, as in `cpu: <unknown>/80%`.
fn target(metric: &Value, status: &Value) -> String {
    let sources = ["resource", "containerResource", "pods", "object", "external"];
    let source = sources.into_iter().find(|source| metric[source].is_object()).unwrap_or_default();
    let target = &metric[source]["target"];
    let is_resource = matches!(source, "resource" | "containerResource");
    let (field, unit) = match target.get("averageValue") {
        Some(_) => ("averageValue", ""),
        None if is_resource => ("averageUtilization", "%"),
        None => ("value", ""),
    };

    let format = |value: &Value| value.get(field).map_or("<unknown>".into(), |value| plain_text(value) + unit);
    let values = format!("{}/{}", format(&status[source]["current"]), format(target));
    match source {
        _ if is_resource => format!("{}: {values}", text(&metric[source], "/name", "")),
        "object" | "external" if field == "averageValue" => format!("{values} (avg)"),
        _ => values,
    }
}
