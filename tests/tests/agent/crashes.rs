//! State that survives SIGKILL and SIGTERM of the agent.

use husk_test_support::husk::output;
use husk_test_support::world::{PODS, World, is_ready, restarts, shell, shell_with_trap};
use serde_json::json;

// spec: TERM-11, STATE-04, NODE-04
#[test]
fn pod_resumes_after_sigkill() {
    let mut world = World::new(&[]);
    let mut spec = shell("sleep 1000");
    spec["initContainers"] = json!([{
        "name": "once", "image": "busybox", "command": ["sh", "-c", "echo done >> /data/count"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }]);
    spec["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    world.create("web", &spec);
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"a": "1"}});
    world.send("POST", "/api/v1/namespaces/default/configmaps", &config).ok();
    let mut before = world.wait_until_running("web");
    for round in 1..=3 {
        // Any reported status is already on disk, so the power may fail at any time.
        let count = restarts(&before);
        world.kill();
        world.start();
        let after = world.wait_until_running("web");
        assert_eq!(before["metadata"]["uid"], after["metadata"]["uid"]);
        assert_eq!(before["status"]["podIP"], after["status"]["podIP"]);
        assert_eq!(restarts(&after), count + 1, "round {round}: {after}");
        let last_state = &after["status"]["containerStatuses"][0]["lastState"]["terminated"];
        assert_eq!(last_state["reason"], "AgentRestarted", "{after}");
        let init = &after["status"]["initContainerStatuses"][0];
        assert_eq!((&init["restartCount"], &init["state"]["terminated"]["exitCode"]), (&json!(0), &json!(0)));
        before = after;
    }
    let uid = before["metadata"]["uid"].as_str().expect("a uid");
    let count =
        std::fs::read_to_string(world.path(&format!("data/pods/{uid}/volumes/data/count"))).expect("the volume");
    assert_eq!(count, "done\n", "the init container ran once");
    let config = world.get("/api/v1/namespaces/default/configmaps/c").expect("a response").ok();
    assert_eq!(config["data"]["a"], "1");
}

// spec: TERM-11
#[test]
fn restored_terminal_pod_does_not_reclaim_its_ip() {
    let mut world = World::new(&[]);
    let mut spec = shell("exit 0");
    spec["restartPolicy"] = "Never".into();
    world.create("once", &spec);
    let once = world.pod_until("once", |pod| pod["status"]["phase"] == "Succeeded");
    let ip = |pod: &serde_json::Value| pod["status"]["podIP"].clone();
    let mut others = (0..10).map(|n| {
        world.create(&format!("web-{n}"), &shell("sleep 1000"));
        world.wait_until_running(&format!("web-{n}"))
    });
    let web = others.find(|pod| ip(pod) == ip(&once)).expect("a released address is reused");
    let name = web["metadata"]["name"].as_str().expect("a name").to_owned();
    world.kill();
    world.start();
    assert_eq!(ip(&world.wait_until_running(&name)), ip(&web));
    assert_eq!(ip(&world.pod("once").expect("the pod exists")), ip(&once), "the status keeps the old address");
}

// spec: TERM-07
#[test]
fn deletion_resumes_after_sigkill() {
    let mut world = World::new(&[]);
    let mut spec = shell_with_trap("");
    spec["terminationGracePeriodSeconds"] = 60.into();
    world.create("web", &spec);
    world.wait_for_trap("web");
    world.delete("web");
    world.pod_until("web", |pod| !pod["metadata"]["deletionTimestamp"].is_null());
    world.kill();
    world.start();
    // No container is running or restarted, so the pod is removed at once.
    world.wait_until_gone("web");
}

// spec: TERM-07, TERM-11
#[test]
fn requests_just_before_a_crash_take_effect() {
    let mut world = World::new(&[]);
    let mut spec = shell_with_trap("");
    spec["terminationGracePeriodSeconds"] = 600.into();
    for n in 0..5 {
        for name in [format!("changes-{n}"), format!("leaves-{n}")] {
            world.create(&name, &spec);
            world.wait_for_trap(&name);
        }
    }
    let image = |pod: &serde_json::Value| pod["status"]["containerStatuses"][0]["image"].clone();
    let change = |world: &World, name: &str| {
        let mut pod = world.pod(name).expect("the pod exists");
        pod["spec"]["containers"][0]["image"] = "alpine".into();
        world.send("PUT", &format!("{PODS}/{name}"), &pod).ok();
    };
    for n in 0..5 {
        change(&world, &format!("changes-{n}"));
    }
    world.kill();
    world.start();
    for n in 0..5 {
        world.pod_until(&format!("changes-{n}"), |pod| image(pod) == "alpine" && is_ready(pod));
    }
    for n in 0..5 {
        world.delete(&format!("leaves-{n}"));
    }
    world.kill();
    world.start();
    for n in 0..5 {
        // The containers are not restarted just to wait out the grace period.
        world.wait_until_gone(&format!("leaves-{n}"));
    }
}

// spec: TERM-07, PHASE-08
#[test]
fn edge_24_terminated_pod_with_finalizer_is_not_restarted() {
    let mut world = World::new(&[]);
    let mut spec = shell("echo once; exit 0");
    spec["restartPolicy"] = "Never".into();
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "spec": spec,
        "metadata": {"name": "held", "finalizers": ["example.com/mine"]},
    });
    world.send("POST", PODS, &pod).ok();
    world.pod_until("held", |pod| pod["status"]["phase"] == "Succeeded");
    world.delete("held");
    let is_terminated = |pod: &serde_json::Value| pod["metadata"]["deletionGracePeriodSeconds"] == 0;
    let before = world.pod_until("held", is_terminated);
    // Times are left out because they are rounded.
    let final_status = |pod: &serde_json::Value| {
        let status = &pod["status"];
        let container = &status["containerStatuses"][0];
        let exit = &container["state"]["terminated"]["exitCode"];
        [&status["phase"], &status["podIP"], &container["containerID"], &container["restartCount"], exit]
            .map(Clone::clone)
    };
    for _ in 0..2 {
        world.kill();
        world.start();
        let after = world.pod("held").expect("the finalizer keeps the pod");
        assert_eq!(final_status(&before), final_status(&after), "{after}");
    }
    world.create("web", &shell("sleep 1000"));
    world.wait_until_running("web");
    let after = world.pod("held").expect("the finalizer keeps the pod");
    assert_eq!(final_status(&before), final_status(&after));
    let remove_finalizers = json!({"metadata": {"finalizers": null}});
    world.send("PATCH", &format!("{PODS}/held"), &remove_finalizers).ok();
    world.wait_until_gone("held");
    world.terminate();
    let boot = husk_store::Boot { id: "a test".into(), uptime: std::time::Duration::ZERO };
    let options = husk_store::Options::new(boot);
    let opened = husk_store::Store::open(&world.data.join("state.redb"), options).expect("the store is unlocked");
    let records: Vec<_> = opened.records.iter().map(|record| record.uid().0.to_string()).collect();
    assert!(!records.iter().any(|uid| before["metadata"]["uid"] == **uid), "{records:?}");
}

// spec: TERM-10
#[test]
fn shutdown_with_grace_period_fails_pods_and_recreates_them() {
    let mut world = World::configured("shutdownGracePeriod: 30s\n");
    world.create("web", &shell("sleep 1000"));
    let mut once = shell("sleep 1000");
    once["restartPolicy"] = "Never".into();
    world.create("once", &once);
    let before = world.wait_until_running("web");
    world.wait_until_running("once");
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
    world.start();
    let after = world.wait_until_running("web");
    assert_ne!(before["metadata"]["uid"], after["metadata"]["uid"], "the pod is recreated");
    assert_eq!(restarts(&after), 0);
    let ended = world.pod("once").expect("the pod exists");
    assert_eq!((&ended["status"]["phase"], &ended["status"]["reason"]), (&json!("Failed"), &json!("Terminated")));
    let conditions = ended["status"]["conditions"].as_array().cloned().unwrap_or_default();
    let target = conditions.iter().find(|condition| condition["type"] == "DisruptionTarget").cloned();
    assert_eq!(target.expect("a target")["reason"], "TerminationByKubelet");
}

// spec: TERM-11
#[test]
fn every_pod_has_a_status_right_after_a_crash() {
    let mut world = World::new(&[]);
    for round in 0..3 {
        // The agent is killed before it has written the records of the last pods.
        for n in 0..20 {
            world.create(&format!("p{round}-{n}"), &shell("sleep 1000"));
        }
        world.kill();
        world.start();
        let pods = world.get(PODS).expect("a response").ok();
        let pods = pods["items"].as_array().expect("items");
        assert_eq!(pods.len(), 20 * (round + 1));
        for pod in pods {
            assert!(pod["status"]["phase"].is_string() && pod["status"]["qosClass"].is_string(), "{pod}");
        }
    }
}

#[test]
fn second_agent_is_rejected() {
    let world = World::new(&[]);
    let (data, other) = (world.path("data"), world.path("other.sock"));
    let refused =
        output(&["agent", "--data-dir", &data.display().to_string(), "--socket", &other.display().to_string()]);
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(2), "{stderr}");
    assert!(stderr.contains("another agent (process") && stderr.contains("--data-dir"), "{stderr}");
}
