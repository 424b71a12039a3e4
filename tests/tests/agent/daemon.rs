//! Pods created through the API, from creation to deletion.

use husk_test_support::world::{World, shell};
use serde_json::json;

#[test]
fn pod_lifecycle_shows_in_logs_events_and_metrics() {
    let mut world = World::new(&[]);
    world.create("web", &shell("echo up; sleep 1000"));
    let pod = world.wait_until_running("web");
    assert_eq!(pod["spec"]["nodeName"], "edge-7");
    assert!(pod["status"]["podIP"].as_str().is_some_and(|ip| ip.starts_with("127.")), "{pod}");
    let log = world.until("a log line", |world| {
        let log = world.get("/api/v1/namespaces/default/pods/web/log")?;
        (log.code == 200 && !log.body.is_empty()).then_some(log.body)
    });
    assert_eq!(log, "up\n");
    let reasons = world.until("its events", |world| {
        let events = world.get("/api/v1/namespaces/default/events")?.ok();
        let reasons: Vec<String> = events["items"]
            .as_array()?
            .iter()
            .filter(|event| event["involvedObject"]["name"] == "web")
            .filter_map(|event| event["reason"].as_str().map(str::to_owned))
            .collect();
        reasons.iter().any(|reason| reason == "Started").then_some(reasons)
    });
    for expected in ["Scheduled", "Pulled", "Created", "Started"] {
        assert!(reasons.iter().any(|reason| reason == expected), "{expected}: {reasons:?}");
    }
    let metrics = world.get("/metrics").expect("a response");
    assert_eq!(metrics.code, 200);
    for line in ["kubelet_running_pods 1", "kubelet_running_containers{container_state=\"running\"} 1"] {
        assert!(metrics.body.lines().any(|known| known == line), "{line}: {}", metrics.body);
    }
    world.delete("web");
    world.wait_until_gone("web");
    assert_eq!(world.terminate(), Some(0));
}

#[test]
fn client_conditions_satisfy_readiness_gates() {
    let mut world = World::new(&[]);
    let mut spec = shell("sleep 1000");
    spec["readinessGates"] = json!([{"conditionType": "example.com/open"}]);
    world.create("gated", &spec);
    world.pod_until("gated", |pod| pod["status"]["phase"] == "Running");
    let open = json!({"status": {"conditions": [{"type": "example.com/open", "status": "True"}]}});
    world.send("PATCH", "/api/v1/namespaces/default/pods/gated/status", &open).ok();
    world.wait_until_running("gated");
}

// spec: NODE-01
#[test]
fn node_reports_capacity_and_can_be_cordoned() {
    let mut world = World::new(&[]);
    let node = world.get("/api/v1/nodes/edge-7").expect("a response").ok();
    assert_eq!(node["metadata"]["labels"]["kubernetes.io/hostname"], "edge-7");
    assert_eq!(node["status"]["allocatable"]["pods"], "1k");
    assert!(node["status"]["capacity"]["memory"].is_string(), "{node}");
    let cordoned = json!({"spec": {"unschedulable": true}});
    world.send("PATCH", "/api/v1/nodes/edge-7", &cordoned).ok();
    world.create("late", &shell("sleep 1000"));
    let is_unschedulable = |pod: &serde_json::Value| {
        let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        conditions.into_iter().any(|c| c["type"] == "PodScheduled" && c["status"] == "False")
    };
    world.pod_until("late", is_unschedulable);
    world.send("PATCH", "/api/v1/nodes/edge-7", &json!({"spec": {"unschedulable": null}})).ok();
    world.wait_until_running("late");
}

#[test]
fn invalid_configurations_are_rejected_with_a_remedy() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("config.yaml");
    for (text, expected) in [
        ("staticPodPaths: /x\n", "staticPodPaths"),
        ("featureGates: {NoSuchThing: true}\n", "featureGates.NoSuchThing: unknown feature gate"),
        ("shutdownGracePeriod: soon\n", "`soon` is not a valid duration"),
        ("husk: {listen: '0.0.0.0:80'}\n", "not a loopback address"),
    ] {
        std::fs::write(&file, text).expect("written");
        let output = husk_test_support::husk::output(&["agent", "--config", &file.display().to_string()]);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(stderr.contains("config.yaml") && stderr.contains(expected), "{stderr}");
    }
}
