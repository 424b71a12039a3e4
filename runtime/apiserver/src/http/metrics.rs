//! `/metrics`, in the exposition format that the scraper accepts.

use crate::backend::Metrics;
use crate::http::respond::{self, Response};

const OPENMETRICS: &str = "application/openmetrics-text";
pub(crate) const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Serves the metrics. As upstream, the Prometheus text format is the default.
pub(crate) fn serve(Metrics { content_type, text }: Metrics, accept: Option<&str>) -> Response {
    if content_type.starts_with(OPENMETRICS) && !prefers_openmetrics(accept.unwrap_or_default()) {
        respond::bytes(200, PROMETHEUS_TEXT, to_prometheus_text(&text).into())
    } else {
        respond::bytes(200, content_type, text.into())
    }
}

/// Returns whether OpenMetrics is the supported format with the highest weight. The first of equal ones wins.
fn prefers_openmetrics(accept: &str) -> bool {
    let (mut best_weight, mut is_openmetrics) = (0.0, false);
    for clause in accept.split(',') {
        let mut parts = clause.split(';').map(str::trim);
        let media_type = parts.next().unwrap_or_default();
        let weight: f64 = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0);
        if weight > best_weight && matches!(media_type, OPENMETRICS | "text/plain") {
            (best_weight, is_openmetrics) = (weight, media_type == OPENMETRICS);
        }
    }
    is_openmetrics
}

/// Converts OpenMetrics without exemplars or timestamps to the Prometheus text format. There, the `HELP` and `TYPE`
/// lines of a counter have the suffix `_total`, and `UNIT` and `EOF` do not exist.
fn to_prometheus_text(openmetrics: &str) -> String {
    let counters: Vec<&str> =
        openmetrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter")).collect();
    let mut text = String::with_capacity(openmetrics.len());
    for line in openmetrics.lines() {
        let Some(comment) = line.strip_prefix("# ") else {
            text.extend([line, "\n"]);
            continue;
        };
        let mut words = comment.splitn(3, ' ');
        if let (Some(keyword @ ("HELP" | "TYPE")), Some(name), Some(rest)) = (words.next(), words.next(), words.next())
        {
            let suffix = if counters.contains(&name) { "_total" } else { "" };
            let rest = if (keyword, rest) == ("TYPE", "unknown") { "untyped" } else { rest };
            text.extend(["# ", keyword, " ", name, suffix, " ", rest, "\n"]);
        }
    }
    text
}
