//! Metrics and logs, with a real Prometheus and a real OpenTelemetry collector.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use husk_control_plane::{Link, Options, Process, wait_for};
use husk_prerequisites::{PROMETHEUS, ROTEL, find_program, rotel};
use husk_test_support::hosts::CLUSTER;
use husk_test_support::husk::root;
use husk_test_support::ports;
use husk_test_support::world::{World, is_ready, restarts, shell};
use serde_json::{Value, json};

use crate::fleet::plant::{Plant, http_get, report};

#[test]
fn prometheus_scrapes_pods_behind_the_relay() {
    scrape_with("prometheus.yml");
}

#[test]
fn prometheus_needs_no_kubernetes_discovery() {
    scrape_with("prometheus-static.yml");
}

fn scrape_with(example: &str) {
    let Some(program) = PROMETHEUS.check_some(find_program("prometheus")) else { return };
    let Some(plant) = Plant::start(Options::default()) else { return };
    let _relay = plant.fleet.start_relay();
    plant.release(3, &["old"]);
    let _devices = [
        plant.add_device("direct", &json!({})),
        plant.add_device("relayed", &json!({"cluster": {"relay": format!("{CLUSTER}:10270")}})),
    ];
    let probe = json!({"httpGet": {"port": 8080}, "periodSeconds": 1});
    plant.deploy("3", "true", json!({"ports": [{"name": "metrics", "containerPort": 8080}], "readinessProbe": probe}));
    let annotations = json!({"prometheus.io/scrape": "true", "prometheus.io/port": "9"});
    let spec = json!({"nodeName": "direct", "runtimeClassName": "husk", "containers": [{"name": "a", "image": plant.image("3")}]});
    plant.fleet.plane.create(
        husk_test_support::world::PODS,
        &json!({"metadata": {"name": "silent", "annotations": annotations}, "spec": spec}),
    );

    let kubectl = |line: &str| plant.fleet.kubectl().ok(&Vec::from_iter(line.split(' ')));
    kubectl("create serviceaccount prometheus");
    kubectl("create clusterrole scraper --verb=get --resource=nodes/metrics");
    kubectl("create clusterrolebinding scraper --clusterrole=scraper --serviceaccount=default:prometheus");
    plant.write("token", kubectl("create token prometheus").trim());
    fs::copy(plant.fleet.plane.admin_kubeconfig(), plant.path("kubeconfig")).expect("copied");
    let example = fs::read_to_string(root().join("examples/monitoring").join(example)).expect("the example");
    plant.write("prometheus.yml", &example.replace("scrape_interval: 1m", "scrape_interval: 5s"));

    let template = root().join("examples/monitoring/targets.jsonpath");
    let output = format!("--output=jsonpath-file={}", template.display());
    let targets = wait_for("the addresses of the nodes", || {
        let targets = plant.fleet.kubectl().ok(&["get", "nodes", "-l", "husk.dev/runtime=wasm", &output]);
        (targets.matches(CLUSTER).count() == 2 && !targets.contains(":0'")).then_some(targets)
    });
    plant.write("nodes.yml", &targets);

    let port = ports::reserve();
    let mut prometheus = Command::new(program);
    prometheus.current_dir(plant.path("")).arg(format!("--web.listen-address={CLUSTER}:{port}"));
    let mut prometheus = Process::spawn(prometheus, &plant.path("prometheus.log"));
    let mut query = |expression: &str, count: usize| -> Vec<Value> {
        let encoded: String = expression.bytes().map(|byte| format!("%{byte:02x}")).collect();
        wait_for(expression, || {
            prometheus.assert_running();
            let response: Value =
                serde_json::from_str(&http_get(port, &format!("/api/v1/query?query={encoded}"))?).ok()?;
            response["data"]["result"].as_array().filter(|series| series.len() == count).cloned()
        })
    };

    query("up == 1", 6);
    let series = query("meter_version{namespace='default',pod=~'meter-.*'} == 3", 2);
    assert_eq!(
        Vec::from_iter(BTreeSet::from_iter(series.iter().filter_map(|it| it["metric"]["instance"].as_str()))),
        ["direct", "relayed"]
    );
    query("husk_pod_scrape_up{pod='silent'} == 0", 1);
    query("container_memory_working_set_bytes{job='husk-cadvisor',container='meter',image=~'.*meter:3'} > 0", 2);
    query("prober_probe_total{job='husk-probes',result='successful'} > 0", 2);
}

#[test]
fn otlp_export_leaves_no_gap() {
    let Some(program) = ROTEL.check_some(rotel::installed()) else { return };
    let mut world = World::without_agent(&[]);
    let port = ports::reserve();
    let receivers = ["logs", "metrics"].map(|signal| {
        let port = if signal == "logs" { port } else { ports::reserve() };
        let mut rotel = Command::new(&program);
        rotel.args(["start", "--exporter=blackhole", "--debug-log-verbosity=detailed", "--debug-log", signal]);
        rotel.args([
            format!("--otlp-http-endpoint=127.0.0.1:{port}"),
            format!("--otlp-grpc-endpoint=127.0.0.1:{}", ports::reserve()),
        ]);
        (Process::spawn(rotel, &world.path(signal)), port)
    });
    let (logs, metrics) = (world.path("logs"), world.path("metrics"));
    let numbers = || -> BTreeSet<u32> {
        let received = fs::read_to_string(&logs).unwrap_or_default();
        received.split("reading-").skip(1).filter_map(|rest| rest.split('-').next()?.parse().ok()).collect()
    };

    let link = Link::to(port);
    world.configure(&format!("husk: {{otlp: {{endpoint: 'http://127.0.0.1:{}', interval: 1s}}}}", link.port()));
    world.start();
    world.seed_code_cache();
    let script = "trap 'exit 0' TERM; n=$(cat /state/n || echo 0); while true; do echo reading-$n-; n=$((n+1)); echo $n > /state/n; sleep 0.2; done";
    let mut spec = shell(script);
    spec["volumes"] = json!([{"name": "state", "emptyDir": {}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "state", "mountPath": "/state"}]);
    world.create("meter", &spec);
    wait_for("the first lines", || numbers().pop_last());

    // The agent restarts during the outage, and the pod is deleted before it ends.
    link.cut();
    let queue = world.data.join("otlp");
    let queued = || fs::read_dir(&queue).map_or(0, Iterator::count);
    wait_for("a backlog", || (queued() > 3).then_some(()));
    world.terminate();
    world.start();
    world.pod_until("meter", |pod| restarts(pod) == 1 && is_ready(pod));
    let last: u32 = world.until("more lines", |world| {
        let log = world.container_log("meter", "app")?;
        log.lines().nth(5)?.split('-').nth(1)?.parse().ok()
    });
    world.delete("meter");
    world.wait_until_gone("meter");
    assert!(!numbers().contains(&last));

    link.restore();
    wait_for("every line", || Some(numbers()).filter(|numbers| (0..=last).all(|number| numbers.contains(&number))));
    wait_for("an empty queue", || (queued() == 0).then_some(()));
    assert!(fs::read_to_string(&logs).expect("a log").contains("k8s.pod.name"));

    world.create("second", &shell("sleep 100000"));
    link.redirect(receivers[1].1);
    link.cut();
    link.restore();
    wait_for("the metrics", || {
        fs::read_to_string(&metrics).ok().filter(|it| it.contains("container_memory_working_set_bytes"))
    });
    assert!(!world.log().contains("rejects a batch"), "{}", world.log());
}

#[test]
fn otlp_export_of_a_meter_is_small() {
    const INTERVALS: usize = 20;
    let Some(program) = ROTEL.check_some(rotel::installed()) else { return };
    let mut world = World::without_agent(&[]);
    let port = ports::reserve();
    let mut rotel = Command::new(&program);
    rotel.args(["start", "--exporter=blackhole", "--debug-log-verbosity=detailed", "--debug-log", "metrics"]);
    rotel.args([
        format!("--otlp-http-endpoint=127.0.0.1:{port}"),
        format!("--otlp-grpc-endpoint=127.0.0.1:{}", ports::reserve()),
    ]);
    let received = world.path("metrics");
    let _receiver = Process::spawn(rotel, &received);

    let link = Link::to(port);
    world.configure(&format!("husk: {{otlp: {{endpoint: 'http://127.0.0.1:{}', interval: 1s}}}}", link.port()));
    world.start();
    world.seed_code_cache();
    world.create("meter", &shell("while true; do echo \"$(date) 230.1 V 4.35 A 15302.7 kWh\"; sleep 1; done"));
    world.wait_until_running("meter");

    // Each export of metrics has this series once.
    let exports = || fs::read_to_string(&received).unwrap_or_default().matches("husk_otlp_dropped_lines_total").count();
    let sample = |least: usize| {
        wait_for("an export", || Some((exports(), link.bytes(), link.connections())).filter(|it| it.0 >= least))
    };
    let before = sample(exports() + 3);
    let after = sample(before.0 + INTERVALS);

    let bytes = (after.1 - before.1) / (after.0 - before.0) as u64;
    report(&format!("OTLP: {bytes} bytes per interval, {} connections in {INTERVALS}", after.2 - before.2));
    assert!(bytes < 4096, "{bytes}");
}
