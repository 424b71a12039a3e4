//! The JSON encoding of OTLP requests. Each record becomes text at once, because a tree of all would take megabytes.

use std::time::{SystemTime, UNIX_EPOCH};

use husk_apiserver::{Exposition, Sample};
use husk_util::SmallMap;
use serde_json::{Value, json};

use super::logs::{Line, Origin};

/// `AGGREGATION_TEMPORALITY_CUMULATIVE`.
const CUMULATIVE: u8 = 2;

/// Returns an `ExportLogsServiceRequest`, with one resource per container.
pub(super) fn logs(node: &str, lines: &[Line]) -> String {
    let mut by_origin: SmallMap<&Origin, Vec<String>> = SmallMap::default();
    for Line { origin, line } in lines {
        by_origin.get_or_insert_with(origin, Default::default).push(
            json!({
                "timeUnixNano": nanoseconds(line.time),
                "body": {"stringValue": String::from_utf8_lossy(&line.text)},
                "attributes": attributes([("log.iostream", line.stream.name())]),
            })
            .to_string(),
        );
    }

    let resource = |(origin, records): (&Origin, Vec<String>)| {
        let identity = [
            ("service.name", &*origin.container),
            ("k8s.node.name", node),
            ("k8s.namespace.name", &origin.namespace),
            ("k8s.pod.name", &origin.pod),
            ("k8s.pod.uid", &origin.uid),
            ("k8s.container.name", &origin.container),
        ];
        let identity = attributes(identity.into_iter().filter(|(_, value)| !value.is_empty()));
        let records = records.join(",");
        format!(r#"{{"resource":{{"attributes":{identity}}},"scopeLogs":[{{"logRecords":[{records}]}}]}}"#)
    };
    format!(r#"{{"resourceLogs":[{}]}}"#, Vec::from_iter(by_origin.into_iter().map(resource)).join(","))
}

/// Returns an `ExportMetricsServiceRequest`. Each series keeps its Prometheus name, so a histogram arrives as its
/// buckets, sum and count.
pub(super) fn metrics(node: &str, exposition: &Exposition, time: SystemTime) -> String {
    let mut by_name: SmallMap<&str, (bool, Vec<String>)> = SmallMap::default();
    for (family_name, family) in &exposition.0 {
        // JSON has no number for the others.
        for Sample { name, labels, value } in family.samples.iter().filter(|sample| sample.value.is_finite()) {
            let is_cumulative = family.kind == Some("counter") || (name != family_name && family.kind != Some("gauge"));
            let labels = attributes(labels.iter().map(|(label, value)| (label.as_str(), value.as_str())));
            let point = json!({"timeUnixNano": nanoseconds(time), "asDouble": value, "attributes": labels});
            by_name.get_or_insert_with(name, || (is_cumulative, Vec::new())).1.push(point.to_string());
        }
    }

    let metric = |(name, (is_cumulative, points)): (&str, (bool, Vec<String>))| {
        let kind = match is_cumulative {
            true => format!(r#""sum":{{"aggregationTemporality":{CUMULATIVE},"isMonotonic":true,"#),
            false => r#""gauge":{"#.to_owned(),
        };
        format!(r#"{{"name":{},{kind}"dataPoints":[{}]}}}}"#, Value::from(name), points.join(","))
    };
    let identity = attributes([("service.name", "husk"), ("service.instance.id", node), ("k8s.node.name", node)]);
    let metrics = Vec::from_iter(by_name.into_iter().map(metric)).join(",");
    format!(
        r#"{{"resourceMetrics":[{{"resource":{{"attributes":{identity}}},"scopeMetrics":[{{"metrics":[{metrics}]}}]}}]}}"#
    )
}

fn attributes<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Value {
    pairs.into_iter().map(|(key, value)| json!({"key": key, "value": {"stringValue": value}})).collect()
}

/// Returns a time as a string, which is how OTLP encodes 64-bit integers.
fn nanoseconds(time: SystemTime) -> String {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().to_string()
}
