//! Many pods at once: all of them start and stop, and no resources leak.

use std::collections::BTreeSet;

use husk_store::{Boot, Options, Store};
use husk_test_support::world::{LOOPBACK_ONLY, PODS, World, is_ready, restarts, shell};
use serde_json::{Value, json};

const POD_COUNT: usize = 200;

/// Resources that the agent holds: open files and directories on disk.
#[derive(Debug, PartialEq)]
struct HeldResources {
    files: usize,
    directories: BTreeSet<String>,
}

fn held_resources(world: &World) -> HeldResources {
    let count = |what: &str| std::fs::read_dir(format!("/proc/{}/{what}", world.pid())).expect("it runs").count();
    let mut directories = BTreeSet::new();
    for directory in ["pods", "containers"] {
        let entries = std::fs::read_dir(world.path("data").join(directory)).into_iter().flatten().flatten();
        directories.extend(entries.map(|entry| format!("{directory}/{}", entry.file_name().to_string_lossy())));
    }
    HeldResources { files: count("fd"), directories }
}

fn threads(world: &World) -> usize {
    std::fs::read_dir(format!("/proc/{}/task", world.pid())).expect("it runs").count()
}

fn pods(world: &World) -> Option<Vec<Value>> {
    world.get(PODS)?.ok()["items"].as_array().cloned()
}

/// Returns the spec of a typical pod, with two kinds of volume. Every tenth pod has a probe.
fn typical_pod(n: usize) -> Value {
    let mut spec = shell("echo up > /data/up; sleep 100000");
    spec["volumes"] =
        json!([{"name": "data", "emptyDir": {}}, {"name": "settings", "configMap": {"name": "settings"}}]);
    let app = &mut spec["containers"][0];
    app["volumeMounts"] =
        json!([{"name": "data", "mountPath": "/data"}, {"name": "settings", "mountPath": "/etc/settings"}]);
    if n.is_multiple_of(10) {
        app["readinessProbe"] = json!({"exec": {"command": ["cat", "/data/up"]}, "periodSeconds": 1});
    }
    spec
}

#[test]
fn two_hundred_pods_start_and_stop_without_leaks() {
    let Some(mut world) = World::isolated(LOOPBACK_ONLY) else { return };
    world.start();
    world.seed_code_cache();
    let settings = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"colour": "red"},
    });
    world.send("POST", "/api/v1/namespaces/default/configmaps", &settings).ok();
    // Warm up with one pod. Anything that outlives it, such as a compiled module, is not a per-pod leak.
    world.create("first", &typical_pod(0));
    world.wait_until_running("first");
    world.delete("first");
    world.wait_until_gone("first");
    let has_no_pod = |held: &HeldResources| held.directories.iter().all(|directory| !directory.starts_with("pods/"));
    let before = world.until("its directory is removed", |world| Some(held_resources(world)).filter(has_no_pod));
    let baseline_threads = threads(&world);
    for n in 0..POD_COUNT {
        world.create(&format!("p{n}"), &typical_pod(n));
    }
    let all = world.until("all are ready", |world| pods(world).filter(|pods| pods.iter().all(is_ready)));
    assert_eq!(all.len(), POD_COUNT);
    let addresses: BTreeSet<_> = all.iter().filter_map(|pod| pod["status"]["podIP"].as_str()).collect();
    assert_eq!(addresses.len(), POD_COUNT, "each has its own address");
    assert_eq!(
        held_resources(&world).directories.iter().filter(|directory| directory.starts_with("pods/")).count(),
        POD_COUNT
    );
    // Containers do not get a thread each.
    assert!(threads(&world) < POD_COUNT, "{} threads", threads(&world));
    for n in 0..POD_COUNT {
        world.delete(&format!("p{n}"));
    }
    world.until("all are gone", |world| pods(world).filter(Vec::is_empty));
    // Idle worker threads linger for a while.
    let is_released = |now: &HeldResources| now.directories == before.directories && now.files <= before.files;
    world.until("all resources are released", |world| Some(held_resources(world)).filter(is_released));
    world.until("idle threads have exited", |world| Some(threads(world)).filter(|now| *now <= baseline_threads));
    world.kill();
    let boot = Boot { id: "a test".into(), uptime: std::time::Duration::ZERO };
    let opened = Store::open(&world.path("data/state.redb"), Options::new(boot)).expect("the store is unlocked");
    assert!(opened.set_aside.is_none() && opened.unreadable.is_empty());
    assert_eq!(opened.records.iter().map(|record| record.uid().clone()).collect::<Vec<_>>(), []);
    assert_eq!(opened.store.list(husk_store::Scope { resource: "pods", namespace: None }).objects.len(), 0);
}

#[test]
fn concurrent_writes_survive_a_kill_and_are_listed_in_pages() {
    const MAPS: &str = "/api/v1/namespaces/default/configmaps";
    let mut world = World::new(&[]);
    let create = |name: String| {
        let metadata = json!({"name": name, "labels": {"own": "yes", "is-last": name.ends_with('9').to_string()}});
        world.send("POST", MAPS, &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})).code
    };
    // Every name is requested by two clients at once.
    let codes: Vec<u16> = std::thread::scope(|scope| {
        let client = |client: usize| (0..20).map(|n| create(format!("c{}-{n:02}", client / 2))).collect::<Vec<_>>();
        let clients: Vec<_> = (0..16).map(|index| scope.spawn(move || client(index))).collect();
        clients.into_iter().flat_map(|client| client.join().expect("no panic")).collect()
    });
    assert_eq!([201, 409].map(|wanted| codes.iter().filter(|code| **code == wanted).count()), [160, 160]);
    world.kill();
    world.start();
    for (selector, expected) in [("own=yes", 160), ("is-last=true", 16)] {
        let (mut names, mut next) = (Vec::new(), String::new());
        for _ in 0..expected / 8 {
            let page = world.get(&format!("{MAPS}?labelSelector={selector}&limit=8{next}")).expect("a response").ok();
            names.extend(
                page["items"].as_array().expect("items").iter().map(|item| item["metadata"]["name"].to_string()),
            );
            next = page["metadata"]["continue"].as_str().map(|token| format!("&continue={token}")).unwrap_or_default();
        }
        assert!(next.is_empty() && names.len() == expected && names.is_sorted_by(|a, b| a < b), "{names:?}");
    }
}

/// The store keeps 2 MiB of changes. Concurrent writes of large pods exceed that at once, so the node has to list them again.
#[test]
fn changes_reach_the_node_after_its_watch_has_expired() {
    const ROUNDS: usize = 3;
    const PER_ROUND: usize = 24;

    let mut world = World::new(&[]);
    let name = |index: usize| format!("p{index}");
    for index in 0..=ROUNDS * PER_ROUND {
        world.create(&name(index), &shell("sleep 3600"));
    }
    for index in 0..=ROUNDS * PER_ROUND {
        world.wait_until_running(&name(index));
    }

    let metadata = json!({"annotations": {"ballast": "x".repeat(250_000)}});
    let patch = json!({"metadata": metadata, "spec": {"activeDeadlineSeconds": 1}});
    for round in 0..ROUNDS {
        let names: Vec<_> = (round * PER_ROUND..(round + 1) * PER_ROUND).map(name).collect();
        let (deleted, updated) = names.split_at(PER_ROUND / 4);
        std::thread::scope(|scope| {
            for name in updated {
                scope.spawn(|| world.send("PATCH", &format!("{PODS}/{}", *name), &patch).ok());
            }
            for name in deleted {
                scope.spawn(|| world.delete(name));
            }
        });

        for name in updated {
            world.pod_until(name, |pod| pod["status"]["reason"] == "DeadlineExceeded");
        }
        for name in deleted {
            world.wait_until_gone(name);
        }
    }

    let untouched = world.wait_until_running(&name(ROUNDS * PER_ROUND));
    assert_eq!(restarts(&untouched), 0);
}
