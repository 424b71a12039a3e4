//! The example manifests from the project's requirements (`tests/manifests`), applied with `kubectl`.

use std::net::Ipv4Addr;

use husk_test_support::husk::seed;
use husk_test_support::probe_servers::{HealthService, Protocol};
use husk_test_support::world::restarts;
use serde_json::{Value, json};
use tonic_health::ServingStatus;

use crate::workloads::cluster::{Cluster, all_ready, name};

/// Images of the examples that Husk has no alias for, and the built-in images that stand in for them.
const STAND_INS: [(&str, &str); 5] = [
    ("fluent/fluent-bit:1.8", "pause"),
    ("registry.k8s.io/e2e-test-images/agnhost:2.40", "probe-target"),
    ("registry.k8s.io/e2e-test-images/agnhost:2.45", "busybox"),
    ("gcr.io/google-samples/node-hello:1.0", "pause"),
    ("training:v1", "pause"),
];

fn apply(cluster: &Cluster, example: &str) {
    let text = std::fs::read_to_string(seed(&format!("{example}.yaml"))).expect("the example exists");
    cluster.apply(STAND_INS.iter().fold(text, |text, (image, stand_in)| text.replace(image, stand_in)));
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
    cluster.kubectl("create namespace some-ns");
    let applied = cluster.kubectl(&format!("apply --dry-run=server -f {}", seed("").display()));
    assert_eq!(applied.matches(" created (server dry run)").count(), 29, "{applied}");
}

#[test]
fn workloads_run_their_templates() {
    let Some(mut cluster) = Cluster::start() else { return };
    for example in ["hello-job", "data-processor", "job-sidecar", "deployment-sidecar"] {
        apply(&cluster, example);
    }
    cluster.kubectl("wait job/data-processor job/myjob --for=condition=Complete --timeout=120s");
    assert_eq!(cluster.kubectl("logs job/data-processor"), "Processing data...\n");
    cluster.roll_out("deployment/myapp");
    let pods = cluster.list("pods");
    let pod = |prefix| pods.iter().map(name).find(|name| name.starts_with(prefix)).expect("a pod");
    wait_for_log(&mut cluster, pod("myapp-"), "logshipper", "logging");
    wait_for_log(&mut cluster, pod("hello-"), "hello", "Hello, Kubernetes!");
}

#[test]
fn restart_policies_apply() {
    let Some(mut cluster) = Cluster::start() else { return };
    let running = ["web-server", "app-with-sidecar", "on-failure-pod", "restart-on-exit-codes", "ml-worker"];
    for example in running.into_iter().chain(["migration-task", "fail-pod-if-init-fails"]) {
        apply(&cluster, example);
    }
    for pod in running {
        wait_for_phase(&mut cluster, pod, "Running");
    }
    for pod in ["migration-task", "fail-pod-if-init-fails"] {
        assert_eq!(restarts(&wait_for_phase(&mut cluster, pod, "Failed")), 0);
    }
    // The watcher exits with 88 after a minute, which restarts all containers.
    cluster.pod_until("ml-worker", |pod| restarts(pod) == 1);
    assert_eq!(restarts(&wait_for_phase(&mut cluster, "restart-on-exit-codes", "Succeeded")), 0);
    let statuses = &wait_for_phase(&mut cluster, "on-failure-pod", "Running")["status"]["containerStatuses"];
    let once = statuses.as_array().into_iter().flatten().find(|status| status["name"] == "try-once-container");
    assert_eq!(once.expect("a status")["state"]["terminated"]["exitCode"], 1);
}

#[test]
fn init_containers_wait_for_services() {
    let Some(mut cluster) = Cluster::start() else { return };
    apply(&cluster, "myapp-pod");
    wait_for_log(&mut cluster, "myapp-pod", "init-myservice", "waiting for myservice");
    apply(&cluster, "myapp-services");
    wait_for_log(&mut cluster, "myapp-pod", "myapp-container", "The app is running!");
}

#[test]
fn hostnames_and_security_contexts_apply() {
    let Some(mut cluster) = Cluster::start() else { return };
    for example in ["simple-pod", "hostname", "hostname-override", "security-context", "container-security-context"] {
        apply(&cluster, example);
    }
    cluster.list_until("pods", all_ready(5));
    assert_eq!(cluster.kubectl("exec busybox-1 -- hostname"), "busybox-1\n");
    let overridden = cluster.kubectl("exec busybox-2-busybox-example-domain -- hostname");
    assert_eq!(overridden, "busybox-2.busybox.example.domain\n");
    cluster.kubectl("delete pod security-context-demo --now");
    apply(&cluster, "pod-security-context");
    cluster.wait_until_running("security-context-demo");
}

#[test]
fn failing_readiness_probe_keeps_the_pod_running() {
    let Some(mut cluster) = Cluster::start() else { return };
    apply(&cluster, "probe-example");
    // The stand-in serves `/healthz`, but not `/ready`.
    cluster.event("probe-example", "Unhealthy", "Readiness probe failed: HTTP probe failed with statuscode: 404");
    let status = &wait_for_phase(&mut cluster, "probe-example", "Running")["status"]["containerStatuses"][0];
    assert_eq!((&status["started"], &status["ready"]), (&json!(true), &json!(false)));
}

#[test]
fn grpc_liveness_probe_restarts_only_an_unhealthy_container() {
    let Some(mut cluster) = Cluster::start() else { return };
    // No guest serves gRPC, so a sleeping container stands in for etcd and the test serves the pod's address.
    let text = std::fs::read_to_string(seed("grpc-liveness.yaml")).expect("the example exists");
    let text = text.replace("registry.k8s.io/etcd:3.5.1-0", "busybox");
    cluster.apply(text.replace(r#""/usr/local/bin/etcd""#, r#""sh", "-c", "sleep 100000""#));
    let pod = cluster.pod_until("etcd-with-grpc", |pod| pod["status"]["podIP"].is_string());
    let ip: Ipv4Addr = pod["status"]["podIP"].as_str().and_then(|ip| ip.parse().ok()).expect("an address");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let (_server, reporter) = runtime.block_on(HealthService::start((ip, 2379).into(), Protocol::Http2));

    // As many probes must succeed as would have to fail for a restart.
    for count in 1..=3 {
        cluster.until("a successful probe", |world| {
            let metrics = world.get("/metrics")?.body;
            let is_success = |line: &&str| line.starts_with("prober_probe_total") && line.contains("successful");
            let successes: u32 = metrics.lines().find(is_success)?.rsplit(' ').next()?.parse().ok()?;
            (successes >= count).then_some(())
        });
    }
    assert_eq!(restarts(&cluster.wait_until_running("etcd-with-grpc")), 0);
    runtime.block_on(reporter.set_service_status("", ServingStatus::NotServing));
    cluster.event("etcd-with-grpc", "Unhealthy", "Liveness probe failed: service unhealthy");
    cluster.event("etcd-with-grpc", "Killing", "failed liveness probe");
    cluster.pod_until("etcd-with-grpc", |pod| restarts(pod) > 0);
}

#[test]
fn classes_apply() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.apply("apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {name: myclass}\nhandler: wasmtime");
    for example in ["priority-class", "priority-pod", "runtime-class-pod"] {
        apply(&cluster, example);
    }
    assert_eq!(cluster.wait_until_running("nginx")["spec"]["priority"], 10000);
    cluster.wait_until_running("mypod");
}

#[test]
fn pods_wait_for_matching_node_and_neighbour() {
    let Some(mut cluster) = Cluster::start() else { return };
    for (example, pod) in
        [("node-selector", "nginx"), ("node-affinity", "with-node-affinity"), ("pod-affinity", "with-pod-affinity")]
    {
        apply(&cluster, example);
        cluster.event(pod, "FailedScheduling", "didn't match");
    }
    cluster.kubectl("label node edge-7 disktype=ssd topology.kubernetes.io/zone=antarctica-east1");
    cluster.wait_until_running("nginx");
    cluster.wait_until_running("with-node-affinity");
    cluster.kubectl("run database --image=pause --labels=app=database");
    cluster.wait_until_running("with-pod-affinity");
}

#[test]
fn pod_waits_for_its_scheduling_group() {
    let Some(cluster) = Cluster::configured("featureGates: {GenericWorkload: true}") else { return };
    cluster.kubectl("create namespace some-ns");
    apply(&cluster, "scheduling-group");
    cluster.kubectl("wait -n some-ns pod/worker-0 --for=condition=PodScheduled=False --timeout=60s");
    cluster.apply(json!({
        "apiVersion": "scheduling.k8s.io/v1beta1", "kind": "PodGroup",
        "metadata": {"name": "training-worker-0", "namespace": "some-ns"},
        "spec": {"schedulingPolicy": {"basic": {}}},
    }));
    cluster.kubectl("wait -n some-ns pod/worker-0 --for=condition=Ready --timeout=120s");
}
