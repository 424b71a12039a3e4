//! Tests for the Prometheus metrics of pods and their probes.

use husk_test_support::probe_servers::{Protocol, Server};

use crate::probes::node::{EVERY_SECOND, Node};

/// Returns the value of a series in the text exposition format.
fn value(text: &str, series: &str) -> Option<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '))?;
    line.parse().ok()
}

/// Waits until a series reaches at least the given value.
async fn until(node: &Node, series: &str, least: f64) -> f64 {
    let wait = async {
        loop {
            if let Some(value) = value(&node.metrics(), series).filter(|value| *value >= least) {
                return value;
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(std::time::Duration::from_secs(60), wait).await;
    waited.unwrap_or_else(|_| panic!("no {series} in\n{}", node.metrics()))
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_use_the_kubelet_names() {
    let server = Server::start(Protocol::Http1).await;
    let mut node = Node::start();
    let probe = |kind: &str, path: &str| format!("{kind}: {{{EVERY_SECOND}, {}}}", server.get(path, ""));
    let containers = [
        ("well", format!("{}, {}", probe("readinessProbe", "/200"), probe("startupProbe", "/200"))),
        ("ill", probe("readinessProbe", "/500")),
        ("lost", "env: [{name: A, valueFrom: {configMapKeyRef: {name: missing, key: a}}}]".into()),
    ];
    let pod = node.apply("counted", &containers);
    node.wait_until_ready(&pod, "well").await;
    let probe_series = |kind: &str, result: &str, container: &str| {
        format!(
            "prober_probe_total{{probe_type=\"{kind}\",result=\"{result}\",container=\"{container}\",pod=\"counted\",\
             namespace=\"default\",pod_uid=\"counted\"}}"
        )
    };
    until(&node, &probe_series("Readiness", "successful", "well"), 2.0).await;
    until(&node, &probe_series("Readiness", "failed", "ill"), 2.0).await;
    assert_eq!(until(&node, &probe_series("Startup", "successful", "well"), 1.0).await, 1.0);
    let durations = "prober_probe_duration_seconds_count{probe_type=\"Startup\",container=\"well\",pod=\"counted\",\
                     namespace=\"default\"}";
    assert_eq!(until(&node, durations, 1.0).await, 1.0);
    until(&node, "kubelet_running_containers{container_state=\"running\"}", 2.0).await;
    let errors =
        "kubelet_started_containers_errors_total{container_type=\"container\",code=\"CreateContainerConfigError\"}";
    until(&node, errors, 1.0).await;
    let text = node.metrics();
    for (series, expected) in [
        ("kubelet_node_name{node=\"test\"}", 1.0),
        ("kubelet_running_pods", 1.0),
        ("kubelet_started_pods_total", 1.0),
        ("kubelet_started_containers_total{container_type=\"container\"}", 2.0),
        (errors, 1.0),
    ] {
        assert_eq!(value(&text, series), Some(expected), "{series} in\n{text}");
    }
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970").as_secs_f64();
    let started = "container_start_time_seconds{container=\"well\",pod=\"counted\",namespace=\"default\"}";
    for at in [started, "process_start_time_seconds"] {
        let at = value(&text, at).unwrap_or_default();
        assert!(now - 3600.0 < at && at <= now + 1.0, "{at}");
    }
    for process_metric in ["process_resident_memory_bytes", "process_cpu_seconds_total", "process_open_fds"] {
        assert!(value(&text, process_metric).is_some_and(|value| value > 0.0), "{process_metric}");
    }
    assert!(text.ends_with("# EOF\n"));
    // Per-pod series are removed with the pod. Node-wide counters remain.
    node.delete(&pod).await;
    let text = node.metrics();
    assert!(!text.contains("\"counted\""), "{text}");
    assert_eq!(value(&text, "kubelet_running_pods"), Some(0.0));
    assert_eq!(value(&text, "kubelet_running_containers{container_state=\"running\"}"), Some(0.0));
    assert_eq!(value(&text, "kubelet_started_pods_total"), Some(1.0));
    node.shutdown().await;
}
