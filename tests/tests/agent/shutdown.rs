//! Node shutdown under load, and shutdowns that are interrupted.

use husk_test_support::husk::output;
use husk_test_support::world::{LOOPBACK_ONLY, PODS, World, is_ready, restarts, shell, shell_with_trap, sleeper};
use serde_json::{Value, json};

use crate::agent::static_pods::{MANIFEST, write_manifest};

const POD_COUNT: usize = 30;

/// Returns a pod that, on SIGTERM, waits a second and then appends its name to a shared file.
fn writer(world: &World, name: &str) -> Value {
    let mut spec = shell_with_trap(&format!("sleep 1; echo {name} >> /shared/order; exit 0"));
    spec["terminationGracePeriodSeconds"] = 120.into();
    spec["volumes"] = json!([{"name": "shared", "hostPath": {"path": world.path("shared")}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "shared", "mountPath": "/shared"}]);
    spec
}

fn all_ready(world: &World) -> Option<Vec<Value>> {
    let pods = world.get(PODS)?.ok()["items"].as_array().cloned()?;
    pods.iter().all(is_ready).then_some(pods)
}

// spec: TERM-10
#[test]
fn loaded_node_stops_in_order_and_rejects_second_agent() {
    let mut world = World::new(&[]);
    std::fs::create_dir(world.path("shared")).expect("a directory");
    let mut critical = writer(&world, "critical");
    critical["priority"] = 2_000_000_000.into();
    world.create("critical", &critical);
    for n in 0..POD_COUNT {
        world.create(&format!("p{n}"), &writer(&world, &format!("p{n}")));
        if n == POD_COUNT / 2 {
            let (data, other) = (world.data.display().to_string(), world.path("other.sock").display().to_string());
            let refused = output(&["agent", "--data-dir", &data, "--socket", &other]);
            let stderr = String::from_utf8_lossy(&refused.stderr);
            assert_eq!(refused.status.code(), Some(2), "{stderr}");
            assert!(stderr.contains("another agent (process"), "{stderr}");
        }
    }
    let before = world.until("all are ready", all_ready);
    assert_eq!(before.len(), POD_COUNT + 1);
    assert!(before.iter().all(|pod| restarts(pod) == 0), "the second agent touched nothing");
    for pod in &before {
        world.wait_for_trap(pod["metadata"]["name"].as_str().expect("a name"));
    }
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
    let order = std::fs::read_to_string(world.path("shared/order")).expect("they wrote");
    let order: Vec<&str> = order.lines().collect();
    assert_eq!((order.len(), order.last()), (POD_COUNT + 1, Some(&"critical")), "{order:?}");
    world.start();
    let after = world.until("all resume", all_ready);
    assert_eq!(after.len(), POD_COUNT + 1);
    let uids = |pods: &[Value]| pods.iter().map(|pod| pod["metadata"]["uid"].to_string()).collect::<Vec<_>>();
    assert_eq!(uids(&after), uids(&before));
}

// spec: TERM-07, TERM-10
#[test]
fn interrupted_shutdown_completes_after_restart() {
    let mut world = World::configured("shutdownGracePeriod: 30s\n");
    let mut ignores_term = shell_with_trap("");
    ignores_term["terminationGracePeriodSeconds"] = 600.into();
    for name in ["a", "b", "c"] {
        world.create(name, &ignores_term);
    }
    let mut once = ignores_term.clone();
    once["restartPolicy"] = "Never".into();
    world.create("once", &once);
    world.create("leaving", &ignores_term);
    let before = world.until("all are ready", |world| all_ready(world).filter(|pods| pods.len() == 5));
    for pod in &before {
        world.wait_for_trap(pod["metadata"]["name"].as_str().expect("a name"));
    }
    world.delete("leaving");
    world.pod_until("leaving", |pod| !pod["metadata"]["deletionTimestamp"].is_null());
    world.signal("TERM");
    // Once the events are visible, the state they report is on disk.
    for name in ["a", "b", "c", "once"] {
        world.event(name, "Killing", "app");
    }
    world.kill();
    world.start();
    world.wait_until_gone("leaving");
    for name in ["a", "b", "c"] {
        let old = before.iter().find(|pod| pod["metadata"]["name"] == name).expect("the pod existed");
        let new = world.wait_until_running(name);
        assert_ne!(old["metadata"]["uid"], new["metadata"]["uid"], "{name} is recreated");
    }
    let once = world.pod_until("once", |pod| pod["status"]["phase"] == "Failed");
    assert_eq!(once["status"]["reason"], "Terminated");
    assert!(world.pod("leaving").is_none());
}

// spec: TERM-10
#[test]
fn clean_restart_keeps_uid_restart_count_and_volumes() {
    // The agent of another test could claim the pod's address while this one is stopped.
    if !husk_test_support::namespace::is_isolated() {
        return;
    }
    let mut world = World::new(&[]);
    let mount = json!([{"name": "data", "mountPath": "/data"}]);
    let script = "trap 'echo stop >> /data/log; exit 0' TERM; echo start >> /data/log; cat /data/log; \
                  while true; do sleep 1; done";
    let mut spec = shell(script);
    spec["terminationGracePeriodSeconds"] = 60.into();
    spec["restartPolicy"] = "OnFailure".into();
    spec["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    spec["containers"][0]["volumeMounts"] = mount.clone();
    spec["initContainers"] = json!([{
        "name": "init", "image": "busybox", "command": ["sh", "-c", "echo init >> /data/log"], "volumeMounts": mount,
    }]);
    world.create("web", &spec);
    write_manifest(&world, "beacon.yaml", MANIFEST);
    let (first, beacon) = (world.wait_until_running("web"), world.wait_until_running("beacon-edge-7"));
    let mut expected = "init\nstart\n".to_owned();
    for round in 0..3 {
        world.until("the log of the volume", |world| world.container_log("web", "app").filter(|log| *log == expected));
        let pod = world.wait_until_running("web");
        assert_eq!((&pod["metadata"]["uid"], restarts(&pod)), (&first["metadata"]["uid"], round), "{pod}");
        assert_eq!(pod["status"]["podIP"], first["status"]["podIP"]);
        let pod = world.wait_until_running("beacon-edge-7");
        assert_eq!((&pod["metadata"]["uid"], restarts(&pod)), (&beacon["metadata"]["uid"], round), "{pod}");
        assert_eq!(world.terminate(), Some(0), "{}", world.log());
        world.start();
        expected += "stop\nstart\n";
    }
}

/// Stops and starts an agent with far more pods than `terminatedPodGCThreshold`. Returns the pods before and after.
fn restart_a_thousand_pods(configuration: &str) -> Option<[Vec<Value>; 2]> {
    let mut world = World::isolated(LOOPBACK_ONLY)?;
    world.configure(&format!("{configuration}husk: {{terminatedPodGCThreshold: 5}}\n"));
    world.start();
    let image = world.path("sleeper.wat");
    std::fs::write(&image, sleeper("")).expect("written");
    for n in 0..1000 {
        world.create(&format!("p{n}"), &json!({"containers": [{"name": "app", "image": image}]}));
    }
    let all_running = |world: &mut World| {
        // Listing 1,000 pods is expensive, so it waits for one of them first.
        world.wait_until_running("p999");
        world.until("all are ready", all_ready)
    };
    let before = all_running(&mut world);
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
    world.start();
    let after = all_running(&mut world);
    assert_eq!((before.len(), after.len()), (1000, 1000));
    Some([before, after])
}

// spec: TERM-10
#[test]
fn clean_restart_resumes_a_thousand_pods() {
    let Some([before, after]) = restart_a_thousand_pods("") else { return };
    for (old, new) in before.iter().zip(&after) {
        assert_eq!((&old["metadata"]["uid"], 1), (&new["metadata"]["uid"], restarts(new)));
    }
}

// spec: TERM-09, TERM-10
#[test]
fn shutdown_with_grace_period_recreates_a_thousand_pods() {
    let Some([before, after]) = restart_a_thousand_pods("shutdownGracePeriod: 60s\n") else { return };
    for (old, new) in before.iter().zip(&after) {
        assert_eq!(old["metadata"]["name"], new["metadata"]["name"]);
        assert_ne!(old["metadata"]["uid"], new["metadata"]["uid"]);
    }
}

// spec: TERM-10
#[test]
fn pending_pods_do_not_displace_recreated_pods() {
    let mut world = World::configured("shutdownGracePeriod: 30s\nmaxPods: 2\n");
    write_manifest(&world, "beacon.yaml", MANIFEST);
    world.wait_until_running("beacon-edge-7");
    world.create("web", &shell("sleep 1000"));
    world.wait_until_running("web");
    for name in ["a", "b"] {
        world.create(name, &shell("sleep 1000"));
        world.event(name, "FailedScheduling", "Too many pods");
    }
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
    world.start();
    world.wait_until_running("beacon-edge-7");
    world.wait_until_running("web");
    world.pod_until("a", |pod| pod["status"]["conditions"][0]["reason"] == "Unschedulable");
    world.delete("web");
    world.wait_until_running("a");
}

// spec: META-12
#[test]
fn rejected_static_pod_is_admitted_again_at_the_next_start() {
    let mut world = World::configured("maxPods: 1\n");
    world.create("web", &shell("sleep 1000"));
    world.wait_until_running("web");
    write_manifest(&world, "beacon.yaml", MANIFEST);
    world.pod_until("beacon-edge-7", |pod| pod["status"]["reason"] == "OutOfpods");
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
    world.configure("maxPods: 2\n");
    world.start();
    world.wait_until_running("beacon-edge-7");
}
