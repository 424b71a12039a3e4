//! The manifests in `tests/manifests`, applied with `kubectl`.

use std::net::Ipv4Addr;

use husk_test_support::husk::{container, seed};
use husk_test_support::probe_servers::{HealthService, Protocol};
use husk_test_support::world::{is_ready, restarts};
use serde_json::{Value, json};
use tonic_health::ServingStatus;

use crate::workloads::cluster::{Cluster, all_ready, name};

fn apply(cluster: &Cluster, example: &str) {
    cluster.apply(std::fs::read_to_string(seed(&format!("{example}.yaml"))).expect("the example exists"));
}

/// Creates the file that a script of the pod waits for.
fn create_file(cluster: &Cluster, pod: &str, container: &str, path: &str) {
    // The file may end the container before `touch` has exited, so callers check the effect and not the exit code.
    let output = cluster.run(&format!("exec {pod} -c {container} -- touch {path}"));
    println!("touch {path}: {output:?}");
}

fn wait_for_log(cluster: &mut Cluster, pod: &str, container: &str, text: &str) {
    cluster.until(text, |world| world.container_log(pod, container).filter(|log| log.contains(text)));
}

fn wait_for_phase(cluster: &mut Cluster, pod: &str, phase: &str) -> Value {
    cluster.pod_until(pod, |pod| pod["status"]["phase"] == phase)
}

#[test]
fn every_example_is_accepted_unmodified() {
    let Some(cluster) = Cluster::start() else { return };
    cluster.kubectl("create namespace substation");
    let applied = cluster.kubectl(&format!("apply --dry-run=server -f {}", seed("").display()));
    assert_eq!(applied.matches(" created (server dry run)").count(), 26, "{applied}");
}

#[test]
fn workloads_run_their_templates() {
    let Some(mut cluster) = Cluster::start() else { return };
    for example in ["noise-survey", "daily-total", "meter-readout", "flow-meter"] {
        apply(&cluster, example);
    }
    cluster.kubectl("wait job/daily-total job/meter-readout --for=condition=Complete --timeout=120s");
    assert_eq!(cluster.kubectl("logs job/daily-total"), "897 kWh\n");
    cluster.roll_out("deployment/flow-meter");
    let pods = cluster.list("pods");
    let pod = |prefix| pods.iter().map(name).find(|name| name.starts_with(prefix)).expect("a pod");
    wait_for_log(&mut cluster, pod("flow-meter-"), "uplink", "litres,25");
    wait_for_log(&mut cluster, pod("noise-survey-"), "microphone", "recording for 48 hours");
}

#[test]
fn restart_policies_apply() {
    let Some(mut cluster) = Cluster::start() else { return };
    let running = ["status-page", "operator-panel", "weather-station", "modem-upload", "bus-poller"];
    for example in running.into_iter().chain(["battery-check", "valve-controller"]) {
        apply(&cluster, example);
    }
    for pod in running {
        wait_for_phase(&mut cluster, pod, "Running");
    }
    for pod in ["battery-check", "valve-controller"] {
        assert_eq!(restarts(&wait_for_phase(&mut cluster, pod, "Failed")), 0);
    }

    cluster.pod_until("bus-poller", is_ready);
    create_file(&cluster, "bus-poller", "line-monitor", "/bus/fault");
    cluster.pod_until("bus-poller", |pod| restarts(pod) == 1);

    create_file(&cluster, "modem-upload", "dialer", "/modem/hangup");
    assert_eq!(restarts(&wait_for_phase(&mut cluster, "modem-upload", "Succeeded")), 0);

    let station = cluster.pod_until("weather-station", |pod| {
        container(&pod["status"], "rain-gauge")["state"]["terminated"]["exitCode"] == 6
    });
    assert_eq!(station["status"]["phase"], "Running");
    assert_eq!(container(&station["status"], "rain-gauge")["restartCount"], 0);
}

#[test]
fn init_containers_wait_for_services() {
    let Some(mut cluster) = Cluster::start() else { return };
    apply(&cluster, "gateway");
    wait_for_log(&mut cluster, "gateway", "find-broker", "broker has no address");
    apply(&cluster, "gateway-services");
    wait_for_log(&mut cluster, "gateway", "forwarder", "forwarding readings");
}

#[test]
fn hostnames_and_security_contexts_apply() {
    let Some(mut cluster) = Cluster::start() else { return };
    for example in ["status-page", "door-sensor", "heat-meter", "radio-decoder"] {
        apply(&cluster, example);
    }
    cluster.list_until("pods", all_ready(4));

    assert_eq!(cluster.kubectl("exec door-sensor -- hostname"), "door-sensor\n");
    assert_eq!(cluster.kubectl("exec heat-meter -- hostname"), "hm204.boiler-house.plant.example\n");

    cluster.kubectl("delete pod door-sensor --now");
    apply(&cluster, "door-sensor");
    cluster.wait_until_running("door-sensor");
    assert_eq!(cluster.kubectl("exec door-sensor -- id -u"), "741\n");
    assert_eq!(cluster.kubectl("exec door-sensor -- id -g"), "740\n");
}

#[test]
fn failing_readiness_probe_keeps_the_pod_running() {
    let Some(mut cluster) = Cluster::start() else { return };
    apply(&cluster, "gas-sensor");
    cluster.event("gas-sensor", "Unhealthy", "Readiness probe failed: HTTP probe failed with statuscode: 404");

    let pod = cluster.pod_until("gas-sensor", |pod| container(&pod["status"], "sensor")["started"] == true);
    assert_eq!(pod["status"]["phase"], "Running");
    assert_eq!(container(&pod["status"], "sensor")["ready"], false);
}

#[test]
fn grpc_liveness_probe_restarts_only_an_unhealthy_container() {
    let Some(mut cluster) = Cluster::start() else { return };
    apply(&cluster, "vibration-monitor");

    // No guest serves gRPC, so the test serves the pod's address. The init container delays the probes until then.
    let pod = cluster.pod_until("vibration-monitor", |pod| {
        pod["status"]["podIP"].is_string() && container(&pod["status"], "wait-for-link")["state"]["running"].is_object()
    });
    let ip: Ipv4Addr = pod["status"]["podIP"].as_str().and_then(|ip| ip.parse().ok()).expect("an address");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let (_server, reporter) = runtime.block_on(HealthService::start((ip, 7420).into(), Protocol::Http2));
    create_file(&cluster, "vibration-monitor", "wait-for-link", "/link/up");

    // As many probes must succeed as would have to fail for a restart.
    for count in 1..=3 {
        cluster.until("a successful probe", |world| {
            let metrics = world.get("/metrics")?.body;
            let is_success = |line: &&str| line.starts_with("prober_probe_total") && line.contains("successful");
            let successes: u32 = metrics.lines().find(is_success)?.rsplit(' ').next()?.parse().ok()?;
            (successes >= count).then_some(())
        });
    }
    assert_eq!(restarts(&cluster.wait_until_running("vibration-monitor")), 0);
    runtime.block_on(reporter.set_service_status("", ServingStatus::NotServing));
    cluster.event("vibration-monitor", "Unhealthy", "Liveness probe failed: service unhealthy");
    cluster.event("vibration-monitor", "Killing", "failed liveness probe");
    cluster.pod_until("vibration-monitor", |pod| restarts(pod) > 0);
}

#[test]
fn classes_apply() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.apply("apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {name: third-party}\nhandler: wasmtime");
    for example in ["alarm-priority", "smoke-alarm", "vendor-driver"] {
        apply(&cluster, example);
    }
    assert_eq!(cluster.wait_until_running("smoke-alarm")["spec"]["priority"], 7500);
    cluster.wait_until_running("vendor-driver");
}

#[test]
fn pods_wait_for_matching_node_and_neighbour() {
    let Some(mut cluster) = Cluster::start() else { return };
    for pod in ["modbus-reader", "frost-guard", "leak-detector"] {
        apply(&cluster, pod);
        cluster.event(pod, "FailedScheduling", "didn't match");
    }
    cluster.kubectl("label node edge-7 plant.example/fieldbus=rs485 plant.example/area=pump-house");
    cluster.wait_until_running("modbus-reader");
    cluster.wait_until_running("frost-guard");
    cluster.kubectl("run sump-pump --image=pause --labels=drives=pump");
    cluster.wait_until_running("leak-detector");
}

#[test]
fn pod_waits_for_its_scheduling_group() {
    let Some(cluster) = Cluster::configured("featureGates: {GenericWorkload: true}") else { return };
    cluster.kubectl("create namespace substation");
    apply(&cluster, "phase-meter");
    cluster.kubectl("wait -n substation pod/phase-meter --for=condition=PodScheduled=False --timeout=60s");
    cluster.apply(json!({
        "apiVersion": "scheduling.k8s.io/v1beta1", "kind": "PodGroup",
        "metadata": {"name": "feeder-9", "namespace": "substation"},
        "spec": {"schedulingPolicy": {"basic": {}}},
    }));
    cluster.kubectl("wait -n substation pod/phase-meter --for=condition=Ready --timeout=120s");
}
