//! `/metrics/resource`, from which metrics-server computes the usage that `kubectl top` and autoscalers read.

use std::fmt::{Display, Write as _};

use jiff::Timestamp;

use crate::backend::{NodeUsage, Usage};
use crate::http::container;
use crate::node_pod_uid;
use crate::storage::Shared;

/// Returns the usage of the machine and of `pods` in the Prometheus text format.
///
/// Each value carries the time of the sample, because metrics-server divides CPU time by the difference of these times.
pub(super) fn render(usage: Option<&NodeUsage>, pods: &[Shared]) -> String {
    let mut text = String::new();
    if let Some(usage) = usage {
        write_usage(&mut text, usage, pods);
    }
    let help = "1 if there was an error while getting container metrics, 0 otherwise";
    write_header(&mut text, "resource_scrape_error", "gauge", help);
    write_sample(&mut text, "resource_scrape_error", "", &u8::from(usage.is_none()), None);
    text
}

fn write_usage(text: &mut String, usage: &NodeUsage, pods: &[Shared]) {
    let (mut pod_series, mut container_series, mut start_times) = (Vec::new(), Vec::new(), Vec::new());
    for pod in pods {
        let Some(used) = usage.pods.iter().find(|used| used.uid == node_pod_uid(pod)) else { continue };
        // These names are DNS names, which need no escaping.
        let [namespace, name] = ["namespace", "name"].map(|field| pod["metadata"][field].as_str().unwrap_or_default());
        let pod_labels = format!("namespace=\"{namespace}\",pod=\"{name}\"");
        pod_series.push((format!("{{{pod_labels}}}"), used.total));
        for (name, used) in &used.containers {
            let labels = format!("{{container=\"{name}\",{pod_labels}}}");
            let status = container::status(pod, name);
            let started = status.and_then(|status| status.state().running().started_at()?.parse().ok());
            match started {
                // The sample belongs to the previous instance of the container.
                Some(started) if started > usage.time => continue,
                Some(started) => start_times.push((labels.clone(), Timestamp::as_second(started))),
                None => {}
            }
            container_series.push((labels, *used));
        }
    }
    let node_series = usage.machine.map(|machine| (String::new(), machine));
    write_families(text, "container", &container_series, usage.time);
    write_families(text, "node", node_series.as_slice(), usage.time);
    write_families(text, "pod", &pod_series, usage.time);
    let name = "container_start_time_seconds";
    write_header(text, name, "gauge", "Start time of the container since unix epoch in seconds");
    for (labels, seconds) in &start_times {
        write_sample(text, name, labels, seconds, None);
    }
}

/// Writes the CPU and the memory family of a `scope`, such as `pod`.
fn write_families(text: &mut String, scope: &str, series: &[(String, Usage)], time: Timestamp) {
    let name = format!("{scope}_cpu_usage_seconds_total");
    write_header(text, &name, "counter", &format!("Cumulative cpu time consumed by the {scope} in core-seconds"));
    for (labels, usage) in series {
        write_sample(text, &name, labels, &usage.cpu.as_secs_f64(), Some(time));
    }
    let name = format!("{scope}_memory_working_set_bytes");
    write_header(text, &name, "gauge", &format!("Current working set of the {scope} in bytes"));
    for (labels, usage) in series {
        write_sample(text, &name, labels, &usage.memory, Some(time));
    }
}

fn write_header(text: &mut String, name: &str, kind: &str, help: &str) {
    // Writing to a `String` cannot fail.
    let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
}

fn write_sample(text: &mut String, name: &str, labels: &str, value: &dyn Display, time: Option<Timestamp>) {
    let _ = match time {
        Some(time) => writeln!(text, "{name}{labels} {value} {}", time.as_millisecond()),
        None => writeln!(text, "{name}{labels} {value}"),
    };
}
