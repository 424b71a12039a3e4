//! Counts the agent's writes: none for waiting pods, few for Jobs, and no more than the budget allows.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use husk_test_support::registry::{Image, Registry};
use husk_test_support::world::{PODS, World, restarts, shell};
use husk_util::lost_found;
use serde_json::{Value, json};

use crate::agent::pulls::{insecure, pod_with_image};

const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";

/// Returns each inode below `path` with the time of its last change, which every kind of write updates.
fn inodes(path: &Path) -> BTreeSet<(PathBuf, i64, i64)> {
    let own = fs::symlink_metadata(path).map(|metadata| (path.to_owned(), metadata.ctime(), metadata.ctime_nsec()));
    let children = fs::read_dir(path).into_iter().flatten().flatten();
    children.flat_map(|child| inodes(&child.path())).chain(own).collect()
}

/// Returns the [`inodes`] after labelling them. The agent labels a new file once, at its next periodic pass, and that write
/// would otherwise fall into some runs of a test.
fn labelled_inodes(path: &Path) -> BTreeSet<(PathBuf, i64, i64)> {
    for (path, ..) in inodes(path) {
        lost_found::label(&path);
    }
    inodes(path)
}

fn metric(world: &World, name: &str) -> u64 {
    let text = world.get("/metrics").expect("a response").body;
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect(name)
}

fn written(world: &World, source: &str) -> u64 {
    metric(world, &format!("husk_written_bytes_total{{source=\"{source}\"}}"))
}

/// Waits until each pod has failed to start `count` times.
fn wait_for_attempts(world: &mut World, pods: &[&str], count: u64) {
    for pod in pods {
        world.until(&format!("attempt {count} of {pod}"), |world| {
            let events = world.get("/api/v1/namespaces/default/events")?.ok();
            let is_repeated = |event: &Value| {
                event["involvedObject"]["name"] == *pod
                    && event["type"] == "Warning"
                    && event["count"].as_u64() >= Some(count)
            };
            events["items"].as_array()?.iter().any(is_repeated).then_some(())
        });
    }
}

fn assert_retries_write_nothing(world: &mut World, pods: &[&str]) {
    wait_for_attempts(world, pods, 2);
    let before = labelled_inodes(&world.data);
    wait_for_attempts(world, pods, 3);

    let after = inodes(&world.data);
    assert!(before == after, "{:#?}", after.symmetric_difference(&before).collect::<Vec<_>>());
}

fn create_job(world: &World, name: &str, completions: u64, mut spec: Value) {
    spec["restartPolicy"] = "Never".into();
    let spec = json!({"completions": completions, "template": {"spec": spec}});
    world
        .send("POST", JOBS, &json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}))
        .ok();
}

fn wait_for_successes(world: &mut World, name: &str, count: u64) {
    world.until(name, |world| {
        let job = world.get(&format!("{JOBS}/{name}"))?.ok();
        (job["status"]["succeeded"].as_u64() >= Some(count)).then_some(())
    });
}

#[test]
fn waiting_pods_write_nothing() {
    let mut world = World::new(&[]);

    // A missing key fails in the same place as a missing object, but is retried within seconds.
    let empty = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "empty"}});
    world.send("POST", "/api/v1/namespaces/default/configmaps", &empty).ok();
    let variable = json!({"name": "A", "valueFrom": {"configMapKeyRef": {"name": "empty", "key": "gone"}}});
    let files = json!({"name": "empty", "items": [{"key": "gone", "path": "a"}]});

    let earlier = [json!({"name": "a", "emptyDir": {}}), json!({"name": "b", "downwardAPI": {}})];
    let cases = [
        ("env", json!({"env": [variable]}), None),
        ("image", json!({"image": "gone:1", "imagePullPolicy": "Never"}), None),
        ("create", json!({"workingDir": "/b/gone", "volumeMounts": [{"name": "b", "mountPath": "/b"}]}), None),
        ("config", json!({}), Some(json!({"name": "c", "configMap": files}))),
        ("host", json!({}), Some(json!({"name": "c", "hostPath": {"path": world.path("gone"), "type": "Directory"}}))),
    ];
    for (name, fields, volume) in &cases {
        let mut spec = shell("true");
        spec["securityContext"] = json!({"runAsUser": 7, "fsGroup": 7});
        spec["volumes"] = earlier.iter().chain(volume).cloned().collect();
        if volume.is_some() {
            spec["containers"][0]["volumeMounts"] = json!([{"name": "c", "mountPath": "/c"}]);
        }
        for (field, value) in fields.as_object().expect("an object") {
            spec["containers"][0][field] = value.clone();
        }
        world.create(name, &spec);
    }
    assert_retries_write_nothing(&mut world, &cases.map(|(name, ..)| name));
}

#[test]
fn unusable_image_is_unpacked_once_until_its_tag_moves() {
    let Some(registry) = Registry::start() else { return };
    registry.push("linux", "1", &Image::docker(crate::agent::pulls::tar_archive(&[("bin/sh", b"\x7fELF")])));
    let mut world = World::configured(&insecure(&[&registry.host], ""));
    let spec = pod_with_image(&registry.name("linux:1"), "");
    world.create("first", &spec);
    wait_for_attempts(&mut world, &["first"], 1);

    let before = labelled_inodes(&world.data.join("images"));
    world.create("second", &spec);
    wait_for_attempts(&mut world, &["second"], 1);
    assert_eq!(inodes(&world.data.join("images")), before);

    registry.push("linux", "1", &Image::sleeper("fixed"));
    world.create("third", &spec);
    world.wait_until_running("third");
}

#[test]
fn scheduled_runs_write_only_their_records() {
    const RUNS: u64 = 20;
    if !husk_prerequisites::SHARED_MEMORY.check(Path::new("/dev/shm").is_dir()) {
        return;
    }
    let mut world = World::new(&[]);
    create_job(&world, "tick-29000000", RUNS, shell("cat /etc/hostname; echo done > /dev/null"));
    wait_for_successes(&mut world, "tick-29000000", RUNS);

    assert!(!world.data.join("pods").exists());
    assert_eq!(fs::read_dir(world.data.join("pod-logs")).expect("the first log").count(), 1);
    // A container may start before its predecessor has released its root.
    assert!(written(&world, "job_directories") < 256 << 10);
    let per_run = written(&world, "store") / RUNS;
    assert!(per_run < 70 << 10, "{per_run} bytes");

    assert_eq!(world.terminate(), Some(0));
    assert_eq!(fs::read_dir(world.data.join("pod-logs")).expect("all logs").count() as u64, RUNS);
}

#[test]
fn changed_root_is_not_reused() {
    let mut world = World::new(&[]);
    let is_clean = "test ! -e /tmp/a && test ! -e /b && test -d /tmp && test ! -s /dev/termination-log";
    for (n, change) in ["echo > /tmp/a", "mkdir /b", "rm -r /tmp", "echo x > /dev/termination-log"].iter().enumerate() {
        create_job(&world, &format!("j{n}"), 3, shell(&format!("{is_clean} && {change}")));
        wait_for_successes(&mut world, &format!("j{n}"), 3);
    }
    assert_eq!(world.get(PODS).expect("a response").ok()["items"].as_array().map(Vec::len), Some(12));
}

#[test]
fn pods_that_only_read_share_one_root_and_have_no_directory() {
    if !husk_prerequisites::SHARED_MEMORY.check(Path::new("/dev/shm").is_dir()) {
        return;
    }
    let mut world = World::new(&[]);
    for name in ["a", "b", "c"] {
        world.create(name, &shell("ls /tmp /etc && cat /etc/hostname /dev/termination-log && sleep 1000"));
        world.wait_until_running(name);
    }
    world.until("the last pod has read its name", |world| {
        world.container_log("c", "app")?.ends_with("c\n").then_some(())
    });

    let files = inodes(&world.data.join("containers"));
    assert_eq!(files.iter().filter(|(path, ..)| path.ends_with("termination-log")).count(), 1, "{files:#?}");
    assert!(!world.data.join("pods").exists());
}

#[test]
fn termination_messages_of_shared_roots_stay_apart() {
    let mut world = World::new(&[]);
    let contexts = [
        json!({}),
        json!({"readOnlyRootFilesystem": true}),
        json!({"readOnlyRootFilesystem": true, "runAsUser": 1000}),
    ];
    for (n, context) in contexts.iter().flat_map(|context| [context; 2]).enumerate() {
        let name = format!("p{n}");
        let mut spec = shell("cat /dev/termination-log; echo -n $HOSTNAME >> /dev/termination-log");
        spec["restartPolicy"] = "Never".into();
        spec["containers"][0]["securityContext"] = context.clone();
        world.create(&name, &spec);

        let ended = world.until("it has ended", |world| {
            world.get(&format!("{PODS}/{name}"))?.ok().pointer("/status/containerStatuses/0/state/terminated").cloned()
        });
        assert_eq!(ended["message"], *name, "{ended}");
    }
}

#[test]
fn change_of_the_hosts_file_reaches_only_the_same_pod() {
    let mut world = World::new(&[]);
    let mut spec = shell("test $(grep -c added /etc/hosts) = 1");
    let edit = "grep -q localhost /etc/hosts && echo 10.0.0.1 added >> /etc/hosts";
    spec["initContainers"] = json!([{"name": "edit", "image": "busybox", "command": ["sh", "-c", edit]}]);
    create_job(&world, "edit", 2, spec);
    wait_for_successes(&mut world, "edit", 2);
}

#[test]
fn hosts_file_in_memory_has_a_size_limit() {
    if !husk_prerequisites::SHARED_MEMORY.check(Path::new("/dev/shm").is_dir()) {
        return;
    }
    let mut world = World::new(&[]);
    create_job(&world, "grow", 1, shell("echo '10.0.0.1 a' >> /etc/hosts && ! head -c 300000 /dev/zero >> /etc/hosts"));
    wait_for_successes(&mut world, "grow", 1);
}

#[test]
fn kills_repeat_no_run_of_a_job() {
    let mut world = World::new(&[]);
    let mut spec = shell("echo $HOSTNAME >> /out/runs");
    spec["volumes"] = json!([{"name": "out", "hostPath": {"path": world.path("out"), "type": "DirectoryOrCreate"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "out", "mountPath": "/out"}]);

    // The completion of a CronJob's Job is deferred, so each kill loses it.
    spec["restartPolicy"] = "OnFailure".into();
    let template = json!({"template": {"spec": spec}});
    let cron_job = json!({
                "apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "tick"},
                "spec": {"schedule": "@yearly", "suspend": true, "jobTemplate": {"spec": template}},
    });
    let uid =
        world.send("POST", "/apis/batch/v1/namespaces/default/cronjobs", &cron_job).ok()["metadata"]["uid"].take();
    let owner = json!({"apiVersion": "batch/v1", "kind": "CronJob", "name": "tick", "uid": uid, "controller": true});
    for name in ["a", "b", "c"] {
        let metadata = json!({"name": name, "ownerReferences": [owner]});
        world
            .send(
                "POST",
                JOBS,
                &json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": template}),
            )
            .ok();
        wait_for_successes(&mut world, name, 1);
        world.kill();
        world.start();
        wait_for_successes(&mut world, name, 1);
    }
    assert_eq!(fs::read_to_string(world.path("out/runs")).expect("written").lines().count(), 3);
}

#[test]
fn spent_budget_stops_own_writes_but_not_clients() {
    let mut world = World::configured("husk: {writesPerDay: 1Mi}\ncrashLoopBackOff: {maxContainerRestartPeriod: 1s}");
    world.create("loops", &shell("echo failing; exit 1"));
    world.pod_until("loops", |pod| restarts(pod) >= 2);
    create_job(&world, "endless", 100_000, shell("true"));
    world.event("endless", "FailedCreate", "raise husk.writesPerDay");
    assert!(metric(&world, "husk_write_budget_available_bytes") < 256 << 10);

    // Restarts continue and are published, without a write for each.
    let total = |world: &World| {
        ["store", "logs", "job_directories", "pod_directories"].map(|source| written(world, source)).iter().sum::<u64>()
    };
    let before = total(&world);
    let count = restarts(&world.pod("loops").expect("the pod exists"));
    world.pod_until("loops", |pod| restarts(pod) >= count + 10);
    // The commit that spends the budget may also extend the files of the store.
    assert!(before < 5 << 19 && total(&world) - before < 128 << 10, "{before}, then {}", total(&world));

    let mut once = shell("true");
    once["restartPolicy"] = "Never".into();
    world.create("once", &once);
    let done = world.pod_until("once", |pod| pod["status"]["phase"] == "Succeeded");
    world.kill();
    world.start();
    let restored = world.pod_until("once", |pod| pod["status"]["phase"] == "Succeeded");
    let id = "/status/containerStatuses/0/containerID";
    assert_eq!(restored.pointer(id), done.pointer(id));
}

#[test]
fn endless_job_leaves_budget_to_other_jobs() {
    let mut world = World::configured("husk: {writesPerDay: 4Mi}");
    create_job(&world, "endless", 100_000, shell("true"));
    world.event("endless", "FailedCreate", "raise husk.writesPerDay");

    create_job(&world, "report", 2, shell("true"));
    wait_for_successes(&mut world, "report", 2);
}
