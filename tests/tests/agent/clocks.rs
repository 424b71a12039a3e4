//! Wall clock changes and reboots. The wall clock is used for display only and affects no decision.

use std::path::{Path, PathBuf};

use husk_test_support::world::{World, restarts, shell, shell_with_trap};
use serde_json::{Value, json};

use crate::agent::static_pods::{MANIFEST, write_manifest};

/// Length of a day in seconds, the unit of all clock offsets here.
const DAY: i64 = 86_400;
const YEAR: i64 = 365 * DAY;

/// Returns the path of the library that overrides a process's clock, built from `tests/prerequisites/examples/clock.rs`.
pub(crate) fn clock_library() -> PathBuf {
    husk_prerequisites::built::clock_library()
}

/// Starts an agent whose wall clock and boot ID the test controls.
fn world_with_fake_clock() -> World {
    let mut world = World::without_agent(&[]);
    let (wall, boot) = (world.path("wall"), world.path("boot"));
    world.environment = vec![("LD_PRELOAD", clock_library()), ("HUSK_TEST_WALL", wall), ("HUSK_TEST_BOOT", boot)];
    set_wall(&world, 0);
    set_boot(&world, "first");
    world.start();
    world
}

/// Replaces a file atomically.
fn replace(path: &Path, text: &str) {
    let new = path.with_extension("new");
    std::fs::write(&new, text).expect("written");
    std::fs::rename(new, path).expect("renamed");
}

/// Offsets the wall clock from the real time by `seconds`.
fn set_wall(world: &World, seconds: i64) {
    replace(&world.path("wall"), &seconds.to_string());
}

fn set_boot(world: &World, id: &str) {
    replace(&world.path("boot"), id);
}

fn container(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}

/// Parses a timestamp into seconds since the Unix epoch.
fn time(text: &Value) -> i64 {
    let text = text.as_str().unwrap_or_else(|| panic!("{text} is not a timestamp"));
    text.parse::<k8s_openapi::jiff::Timestamp>().expect("a time").as_second()
}

/// Returns the seconds between the container's last exit and its restart, according to the pod status.
fn backoff_seconds(pod: &Value) -> i64 {
    let container = container(pod);
    time(&container["state"]["running"]["startedAt"]) - time(&container["lastState"]["terminated"]["finishedAt"])
}

// spec: RESTART-12
#[test]
fn edge_36_wall_clock_jump_changes_no_delay() {
    let mut world = world_with_fake_clock();
    let mut bounded = shell("sleep 100000");
    bounded["activeDeadlineSeconds"] = 5000.into();
    world.create("bounded", &bounded);
    let mut probed = shell("sleep 100000");
    probed["containers"][0]["readinessProbe"] = json!({"exec": {"command": ["true"]}, "periodSeconds": 1});
    world.create("probed", &probed);
    world.create("loops", &shell("sleep 1; exit 1"));
    let bounded = world.wait_until_running("bounded");
    let probed = world.wait_until_running("probed");
    let mut count = 1;
    for step in [YEAR, -2 * YEAR] {
        world.pod_until("loops", |pod| restarts(pod) >= count);
        set_wall(&world, step);
        count += 1;
        let has_restarted = |pod: &Value| restarts(pod) >= count && !container(pod)["state"]["running"].is_null();
        let pod = world.pod_until("loops", has_restarted);
        let shown_offset =
            time(&container(&pod)["state"]["running"]["startedAt"]) - k8s_openapi::jiff::Timestamp::now().as_second();
        assert!((shown_offset - step).abs() < DAY, "timestamps follow the wall clock: {pod}");
        // The back-off is 10 s, then 20 s.
        let (waited, min_backoff) = (backoff_seconds(&pod), 10 << (count - 2));
        assert!((min_backoff - 1..=2 * min_backoff).contains(&waited), "{waited} s before restart {count}: {pod}");
        for (name, before) in [("bounded", &bounded), ("probed", &probed)] {
            let after = world.wait_until_running(name);
            assert_eq!(container(&after)["containerID"], container(before)["containerID"], "{after}");
            assert_eq!(restarts(&after), 0);
        }
    }
    // A manifest with a modification time in the future still runs, and a deleted pod still terminates.
    set_wall(&world, -2 * YEAR);
    write_manifest(&world, "beacon.yaml", MANIFEST);
    world.wait_until_running("beacon-edge-7");
    let mut ignores_term = shell_with_trap("");
    ignores_term["terminationGracePeriodSeconds"] = 3.into();
    world.create("deaf", &ignores_term);
    world.wait_for_trap("deaf");
    world.delete("deaf");
    set_wall(&world, -4 * YEAR);
    world.wait_until_gone("deaf");
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
}

// spec: RESTART-12, TERM-11
#[test]
fn agent_resumes_after_wall_clock_change() {
    let mut world = world_with_fake_clock();
    world.create("web", &shell("sleep 100000"));
    let mut ignores_term = shell_with_trap("");
    ignores_term["terminationGracePeriodSeconds"] = 600.into();
    world.create("deaf", &ignores_term);
    world.create("loops", &shell("exit 1"));
    world.wait_for_trap("deaf");
    let mut before = world.wait_until_running("web");
    let mut loops = world.pod_until("loops", |pod| restarts(pod) >= 2);
    world.delete("deaf");
    for step in [-30 * YEAR, YEAR] {
        world.kill();
        set_wall(&world, step);
        world.start();
        let after = world.wait_until_running("web");
        assert_eq!((&before["metadata"]["uid"], restarts(&before) + 1), (&after["metadata"]["uid"], restarts(&after)));
        let state = container(&after);
        let (ended, started) = (&state["lastState"]["terminated"], &state["state"]["running"]["startedAt"]);
        assert!(time(&ended["startedAt"]) <= time(&ended["finishedAt"]) && time(&ended["finishedAt"]) <= time(started));
        // The container waits for exactly the remainder of its back-off.
        let after_loops = world.pod("loops").expect("the pod exists");
        assert!(restarts(&after_loops) <= restarts(&loops) + 1, "{after_loops}");
        (before, loops) = (after, after_loops);
    }
    world.wait_until_gone("deaf");
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
}

// spec: INIT-06, STATE-04
#[test]
fn reboot_reruns_init_containers() {
    let mut world = world_with_fake_clock();
    let mut spec = shell("sleep 100000");
    let data = json!([{"name": "data", "mountPath": "/data"}]);
    spec["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    spec["initContainers"] = json!([{
        "name": "setup", "image": "busybox", "command": ["sh", "-c", "echo done >> /data/count"], "volumeMounts": data,
    }]);
    world.create("web", &spec);
    let first = world.wait_until_running("web");
    for (boot, reason, runs) in
        [("first", "AgentRestarted", 1), ("second", "NodeRebooted", 2), ("second", "AgentRestarted", 2)]
    {
        let before = restarts(&world.wait_until_running("web"));
        world.kill();
        set_boot(&world, boot);
        world.start();
        if reason == "NodeRebooted" {
            world.event("edge-7", "Rebooted", &format!("Node edge-7 has been rebooted, boot id: {boot}"));
        }
        let after = world.wait_until_running("web");
        assert_eq!(after["metadata"]["uid"], first["metadata"]["uid"]);
        assert_eq!(after["status"]["podIP"], first["status"]["podIP"]);
        assert_eq!(restarts(&after), before + 1, "{after}");
        assert_eq!(container(&after)["lastState"]["terminated"]["reason"], reason, "{after}");
        let uid = first["metadata"]["uid"].as_str().expect("a uid");
        let count = std::fs::read_to_string(world.data.join(format!("pods/{uid}/volumes/data/count")));
        assert_eq!(count.expect("the volume").lines().count(), runs, "{boot} {reason}");
    }
}
