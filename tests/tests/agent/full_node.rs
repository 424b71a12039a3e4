//! A node that runs short releases its leftovers, then refuses new work, and only then ends a pod.

use std::fs;
use std::process::Command;

use crate::soak::disk::output_of;
use husk_test_support::world::{PODS, World, is_ready, restarts, shell};
use serde_json::{Value, json};

use crate::agent::memory_qos::small_node;
use crate::agent::static_pods::write_manifest;

/// Wrapper that gives the agent a tmpfs of 4 MiB.
const SMALL_TMPFS: &[&str] = &[
    "unshare",
    "--map-root-user",
    "--mount",
    "sh",
    "-c",
    "mount -t tmpfs -o size=4m,mode=755 run /run && exec \"$0\" \"$@\"",
];

/// Returns the spec of a pod that starts with `initial` MiB, grows to `total` MiB, prints a line and sleeps.
pub(super) fn holding(world: &World, initial: u32, total: u32) -> Value {
    let module = format!(
        r#"(module
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") {})
  (data (i32.const 256) "\08\01\00\00\05\00\00\00held\n")
  (func (export "_start")
    (drop (memory.grow (i32.const {})))
    (drop (call $write (i32.const 1) (i32.const 256) (i32.const 1) (i32.const 280)))
    (i64.store (i32.const 24) (i64.const 3600000000000))
    (loop (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 128))) (br 0))))"#,
        initial * 16,
        (total - initial) * 16
    );

    let image = world.path(&format!("holds-{initial}-{total}.wat"));
    fs::write(&image, module).expect("written");
    json!({"containers": [{"name": "app", "image": image}]})
}

pub(super) fn wait_for_log(world: &mut World, pod: &str, end: &str) -> String {
    world
        .until(&format!("{pod} prints {end}"), |world| world.container_log(pod, "app").filter(|log| log.ends_with(end)))
}

pub(super) fn assert_undisturbed(world: &mut World, name: &str) {
    assert_eq!(restarts(&world.wait_until_running(name)), 0, "{name}");
}

// spec: RES-09
#[test]
fn pod_furthest_beyond_its_request_yields_memory() {
    // The hog pays whether or not the growing pod has a request, and although a static pod cannot be evicted.
    for (resources, mib) in [(json!({"limits": {"cpu": "1", "memory": "52Mi"}}), 50), (json!({}), 24)] {
        let mut world = small_node("None");
        let hog =
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "hog"}, "spec": holding(&world, 1, 48)});
        write_manifest(&world, "hog.yaml", &hog.to_string());
        wait_for_log(&mut world, "hog-edge-7", "held\n");
        world.create("small", &holding(&world, 1, 2));
        wait_for_log(&mut world, "small", "held\n");

        let mut service = holding(&world, 1, mib);
        service["containers"][0]["resources"] = resources;
        world.create("service", &service);
        wait_for_log(&mut world, "service", "held\n");

        world.event("hog-edge-7", "OOMKilling", "because the node is out of memory");
        let hog = world.pod_until("hog-edge-7", |pod| restarts(pod) > 0 && !is_ready(pod));
        assert_eq!(hog["status"]["containerStatuses"][0]["lastState"]["terminated"]["reason"], "OOMKilled");
        assert_undisturbed(&mut world, "service");
        assert_undisturbed(&mut world, "small");
    }
}

#[test]
fn force_deleted_pod_yields_memory_first() {
    let mut world = small_node("None");
    let mut hog = holding(&world, 1, 48);
    hog["containers"][0]["resources"] = json!({"requests": {"memory": "50Mi"}});
    hog["containers"][0]["lifecycle"] = json!({"preStop": {"sleep": {"seconds": 30}}});
    world.create("hog", &hog);
    wait_for_log(&mut world, "hog", "held\n");

    // The hook keeps the hog's memory in use for another second.
    world.send("DELETE", &format!("{PODS}/hog"), &json!({"gracePeriodSeconds": 0})).ok();
    world.create("service", &holding(&world, 1, 24));
    wait_for_log(&mut world, "service", "held\n");
    assert_undisturbed(&mut world, "service");
}

#[test]
fn replicas_that_do_not_fit_wait_for_room() {
    let mut world = small_node("None");
    let spec = holding(&world, 14, 14);
    let names: Vec<String> = (0..12).map(|number| format!("replica-{number}")).collect();
    for name in &names {
        world.create(name, &spec);
    }

    let running =
        |world: &World| Vec::from_iter(names.iter().filter(|name| world.pod(name).is_some_and(|it| is_ready(&it))));
    let first = world.until("four run", |world| Some(running(world)).filter(|running| running.len() == 4));
    for name in names.iter().filter(|name| !first.contains(name)) {
        world.event(name, "Failed", "the node is low on memory");
    }

    world.delete(first[0]);
    world.wait_until_gone(first[0]);
    for name in world.until("four run again", |world| Some(running(world)).filter(|running| running.len() == 4)) {
        assert_undisturbed(&mut world, name);
    }
}

#[test]
fn full_memory_volume_leaves_room_for_neighbours() {
    let Some(mut world) = World::isolated(SMALL_TMPFS) else { return };
    world.start();
    world.seed_code_cache();
    let with_volume = |script: &str, volume: Value| {
        let mut spec = shell(&format!("{script}; sleep 100000"));
        spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
        spec["volumes"] = json!([volume]);
        spec
    };

    let unlimited = json!({"name": "v", "emptyDir": {"medium": "Memory"}});
    let oversized = json!({"name": "v", "emptyDir": {"medium": "Memory", "sizeLimit": "1Gi"}});
    for (name, volume) in [("unlimited", unlimited.clone()), ("oversized", oversized)] {
        world.create(name, &with_volume("dd if=/dev/zero of=/v/all bs=64k count=80; echo full", volume));
        let log = wait_for_log(&mut world, name, "full\n");
        assert!(log.starts_with("dd: /v/all: "), "{log}");
    }

    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}, "stringData": {"user": "meter\n"}});
    world.send("POST", "/api/v1/namespaces/default/secrets", &secret).ok();
    world.create("reader", &with_volume("cat /v/user", json!({"name": "v", "secret": {"secretName": "login"}})));
    world.create("writer", &with_volume("echo state >/v/file; cat /v/file", unlimited));
    wait_for_log(&mut world, "reader", "meter\n");
    wait_for_log(&mut world, "writer", "state\n");
    assert_undisturbed(&mut world, "unlimited");
}

#[test]
fn full_tmpfs_evicts_its_largest_user() {
    let Some(mut world) = World::isolated(SMALL_TMPFS) else { return };
    world.start();
    world.seed_code_cache();

    for (name, blocks) in [("small", 1), ("large", 32)] {
        let mut spec = shell(&format!("dd if=/dev/zero of=/v/all bs=64k count={blocks}; echo held; sleep 100000"));
        spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
        spec["volumes"] = json!([{"name": "v", "emptyDir": {"medium": "Memory"}}]);
        world.create(name, &spec);
        wait_for_log(&mut world, name, "held\n");
    }

    // Volumes alone cannot take the last blocks.
    let view = format!("/proc/{}/root", world.pid());
    fs::write(format!("{view}/run/other"), vec![0; 4 << 20]).expect_err("the tmpfs is full");
    let pod = world.pod_until("large", |pod| pod["status"]["reason"] == "Evicted");
    assert!(pod["status"]["message"].to_string().contains("low on resource: tmpfs"), "{pod}");
    assert_undisturbed(&mut world, "small");
}

#[test]
fn sockets_leave_the_last_descriptors_to_neighbours() {
    let mut world = World::new(&[]);
    let gate = world.path("gate");
    fs::create_dir(&gate).expect("created");

    let files = "for i in {10..400}; do eval \"exec $i</etc/hosts\"; done; echo opened";
    let sockets = "for port in {2001..2050}; do nc -l -p $port & done";
    let scripts = [("flood", files, sockets), ("service", "echo opened", "echo state >/tmp/file; cat /tmp/file")];
    for (name, first, then) in scripts {
        let mut spec = shell(&format!("{first}; until test -e /v/{name}; do sleep 0.5; done; {then}; sleep 100000"));
        spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
        spec["volumes"] = json!([{"name": "v", "hostPath": {"path": gate}}]);
        world.create(name, &spec);
        wait_for_log(&mut world, name, "opened\n");
    }

    // The flood stays within its own handles, so only the agent's limit can stop it.
    let open = fs::read_dir(format!("/proc/{}/fd", world.pid())).expect("the agent runs").count();
    output_of(Command::new("prlimit").arg(format!("--pid={}", world.pid())).arg(format!("--nofile={}", open + 40)));
    fs::write(gate.join("flood"), "").expect("written");
    world.until("a socket is refused", |world| world.container_log("flood", "app").filter(|log| log.contains("nc: ")));

    fs::write(gate.join("service"), "").expect("written");
    wait_for_log(&mut world, "service", "state\n");
    assert_undisturbed(&mut world, "flood");
}

#[test]
fn burst_of_pods_that_fit_is_not_refused() {
    let mut world = World::without_agent(&[]);
    world.wrapper = &["sh", "-c", "ulimit -n 640 && exec \"$0\" \"$@\""];
    world.start();
    let spec = holding(&world, 1, 1);

    // The promises for all these starts exceed the limit, but those for one batch do not.
    for batch in 0..6 {
        let names = Vec::from_iter((0..10).map(|index| format!("pod-{batch}-{index}")));
        for name in &names {
            world.create(name, &spec);
        }
        for name in &names {
            wait_for_log(&mut world, name, "held\n");
        }
    }

    let events = world.get("/api/v1/namespaces/default/events").expect("a response").ok().to_string();
    assert!(!events.contains("low on file descriptors"), "{events}");
}

#[test]
fn restart_with_few_descriptors_refuses_no_pod() {
    let mut world = World::without_agent(&[]);
    world.wrapper = &["sh", "-c", "ulimit -n 1024 && exec \"$0\" \"$@\""];
    world.start();
    let spec = holding(&world, 1, 1);
    let names = Vec::from_iter((0..110).map(|index| format!("pod-{index}")));
    for name in &names {
        world.create(name, &spec);
    }

    for count in 0..2 {
        if count > 0 {
            assert_eq!(world.terminate(), Some(0), "{}", world.log());
            world.start();
        }
        for name in &names {
            world.pod_until(name, |pod| is_ready(pod) && restarts(pod) == count);
        }

        let events = world.get("/api/v1/namespaces/default/events").expect("a response").ok().to_string();
        assert!(!events.contains("low on") && !world.log().contains("low on"), "{}", world.log());
    }
}

#[test]
fn slow_starts_do_not_refuse_further_pods() {
    let mut world = World::without_agent(&[]);
    world.wrapper = &["sh", "-c", "ulimit -n 640 && exec \"$0\" \"$@\""];
    world.start();

    // With one millicore, a start lasts for most of a minute, and keeps the descriptors that it was promised.
    let image = world.path("spins.wat");
    fs::write(&image, r#"(module (memory (export "memory") 1) (func (export "_start") (loop (br 0))))"#)
        .expect("written");
    let spec = json!({"containers": [{"name": "app", "image": image, "resources": {"limits": {"cpu": "1m"}}}]});

    for index in 0..60 {
        let name = format!("pod-{index}");
        world.create(&name, &spec);
        if index < 25 {
            world.wait_until_running(&name);
        }
    }

    // Some of these pods still wait for their start.
    for name in (25..60).map(|index| format!("pod-{index}")) {
        world.send("DELETE", &format!("{PODS}/{name}?gracePeriodSeconds=1"), &json!({})).ok();
    }
    for name in (25..60).map(|index| format!("pod-{index}")) {
        world.wait_until_gone(&name);
    }
}

#[test]
fn full_disk_loses_only_the_code_of_removed_modules() {
    let Some((mut world, _disk)) = crate::agent::full_disk::on_small_disk() else { return };
    let old = holding(&world, 1, 1);
    for (name, spec) in [("old", &old), ("new", &holding(&world, 1, 2))] {
        world.create(name, spec);
        wait_for_log(&mut world, name, "held\n");
    }
    world.delete("old");
    world.wait_until_gone("old");
    fs::remove_file(old["containers"][0]["image"].as_str().expect("a path")).expect("removed");

    let cached = |world: &World| fs::read_dir(world.data.join("modules")).expect("a directory").count();
    assert_eq!(cached(&world), 2);
    assert!(fs::write(world.path("disk/filler"), vec![1; 32 << 20]).is_err());
    world.until("the old code is removed and unmapped", |world| {
        let mappings = fs::read_to_string(format!("/proc/{}/maps", world.pid())).ok()?;
        (cached(world) == 1 && !mappings.contains(".cwasm (deleted)")).then_some(())
    });
    assert_undisturbed(&mut world, "new");
}
