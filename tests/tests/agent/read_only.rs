//! A data directory on a read-only file system, either from the start or after a disk error.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use husk_test_support::world::{PODS, World, restarts, shell};
use serde_json::json;

use crate::agent::ext4::{Disk, succeeds};
use crate::agent::static_pods::{MANIFEST, write_manifest};

/// A duration longer than two health checks of the volumes' disks.
const TWO_VOLUME_CHECKS: Duration = Duration::from_secs(12);
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// Wrapper that runs a command in a private mount namespace in which the directory `HUSK_TEST_PLACE` is read-only.
const READ_ONLY: &[&str] = &[
    "unshare",
    "--map-root-user",
    "--mount",
    "sh",
    "-c",
    "mount --bind \"$HUSK_TEST_PLACE\" \"$HUSK_TEST_PLACE\" && mount -o remount,bind,ro \"$HUSK_TEST_PLACE\" && exec \"$0\" \"$@\"",
];

fn can_be_read_only(mount_point: &Path) -> bool {
    let is_mounted =
        succeeds(Command::new(READ_ONLY[0]).args(&READ_ONLY[1..]).arg("true").env("HUSK_TEST_PLACE", mount_point));
    husk_prerequisites::MOUNT_NAMESPACE.check(is_mounted)
}

/// Waits until the Node has the condition `ReadonlyFilesystem` with this status, or lacks it.
fn wait_for_condition(world: &mut World, status: Option<&str>) {
    world.until("the condition", |world| {
        let node = world.get("/api/v1/nodes/edge-7")?.ok();
        let condition = node["status"]["conditions"].as_array()?.iter().find(|it| it["type"] == "ReadonlyFilesystem");
        (condition.and_then(|it| it["status"].as_str()) == status).then_some(())
    });
}

#[test]
fn read_only_data_directory_fails_startup_untouched() {
    let mut world = World::without_agent(&[]);
    fs::create_dir(&world.data).expect("a directory");
    if !can_be_read_only(&world.data) {
        return;
    }
    world.environment = vec![("HUSK_TEST_PLACE", world.data.clone())];
    let assert_startup_fails = |world: &mut World| {
        world.wrapper = READ_ONLY;
        let code = world.run_to_exit();
        let log = world.log();
        assert_eq!(code, Some(2), "{log}");
        for expected in [&*world.data.display().to_string(), "Read-only file system", "--data-dir"] {
            assert!(log.contains(expected), "{expected}: {log}");
        }
        world.wrapper = &[];
        fs::remove_file(world.path("log")).expect("read");
    };
    assert_startup_fails(&mut world);
    assert_eq!(fs::read_dir(&world.data).expect("a directory").count(), 0);
    // With a directory that has been used before, the agent starts and changes nothing.
    world.start();
    world.create("web", &shell("sleep 100000"));
    let before = world.wait_until_running("web");
    world.kill();
    world.wrapper = READ_ONLY;
    world.start();
    world.wait_until_running("web");
    wait_for_condition(&mut world, Some("True"));
    world.kill();
    world.wrapper = &[];
    world.start();
    let after = world.wait_until_running("web");
    assert_eq!((&after["metadata"]["uid"], restarts(&after)), (&before["metadata"]["uid"], 1));
}

#[test]
fn agent_recovers_with_its_disk() {
    let mut world = World::without_agent(&[]);
    let Some(disk) = Disk::new(&world) else { return };
    let remount = |option| assert!(succeeds(Command::new("mount").args(["-o", option]).arg(&disk.mount_point)));
    let map = json!({"metadata": {"name": "late"}});

    world.start();
    world.create("idle", &json!({"containers": [{"name": "app", "image": "pause"}]}));
    world.wait_until_running("idle");
    assert_eq!(world.terminate(), Some(0));

    remount("remount,ro");
    world.start();
    let before = world.wait_until_running("idle");
    wait_for_condition(&mut world, Some("True"));
    assert_eq!(world.send("POST", CONFIG_MAPS, &map).code, 500);

    remount("remount,rw");
    wait_for_condition(&mut world, None);
    world.send("POST", CONFIG_MAPS, &map).ok();
    assert_eq!(restarts(&world.wait_until_running("idle")), restarts(&before));

    world.kill();
    world.start();
    world.get(&format!("{CONFIG_MAPS}/late")).expect("a response").ok();
}

#[test]
fn failed_disk_ends_the_agent_only_after_the_uptime() {
    let mut world = World::without_agent(&[]);
    let Some(disk) = Disk::new(&world) else { return };
    world.start();
    world.kill();
    assert!(succeeds(Command::new("mount").args(["-o", "remount,ro"]).arg(&disk.mount_point)));

    world.extra_args = vec!["--exit-on-disk-failure=1s".into()];
    assert_eq!(world.run_to_exit(), Some(74), "{}", world.log());

    world.extra_args = vec!["--exit-on-disk-failure=900000h".into()];
    world.start();
    wait_for_condition(&mut world, Some("True"));
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
}

#[test]
fn disk_turning_read_only_stops_no_pod() {
    let mut world = World::without_agent(&[]);
    let Some(disk) = Disk::new(&world) else { return };
    world.start();
    write_manifest(&world, "beacon.yaml", MANIFEST);
    let mut spec = shell("echo line >> /data/lines; while true; do echo tick; sleep 0.2; done");
    spec["containers"][0]["volumeMounts"] =
        json!([{"name": "data", "mountPath": "/data"}, {"name": "host", "mountPath": "/host"}]);
    spec["volumes"] = json!([
        {"name": "data", "emptyDir": {}},
        {"name": "host", "hostPath": {"path": world.data.join("host"), "type": "DirectoryOrCreate"}},
    ]);
    world.create("web", &spec);
    let (web, beacon) = (world.wait_until_running("web"), world.wait_until_running("beacon-edge-7"));
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "kept"}, "data": {"a": "1"}});
    world.send("POST", CONFIG_MAPS, &config).ok();
    world.until("the line is written", |world| world.container_log("web", "app").filter(|log| log.contains("tick")));
    // Guests must sync their own writes. Simulate data that was written long ago.
    assert!(succeeds(Command::new("sync").arg("-f").arg(&world.data)));
    disk.fail();
    // Writes are rejected with the cause, and the readiness check fails.
    let mut late = config.clone();
    late["metadata"]["name"] = "late".into();
    let refused = world.until("a write is rejected", |world| {
        Some(world.send("POST", CONFIG_MAPS, &late)).filter(|response| response.code >= 500)
    });
    assert!(refused.body.contains("Read-only file system"), "{refused:?}");
    let response = world.until("it is not ready", |world| world.get("/readyz").filter(|response| response.code == 500));
    assert!(
        response.body.contains("[-]store failed") && response.body.contains("Read-only file system"),
        "{response:?}"
    );
    assert_eq!(world.get("/livez").expect("a response").code, 200);
    assert_eq!(world.get(&format!("{CONFIG_MAPS}/late")).expect("a response").code, 404);
    // The failure is also reported when no client writes.
    world.event("edge-7", "StateNotWritten", "Read-only file system");
    wait_for_condition(&mut world, Some("True"));
    // Wait long enough for a volume's disk to be declared failed, if it were going to be.
    std::thread::sleep(TWO_VOLUME_CHECKS);
    let ticks = |world: &World| world.container_log("web", "app").map_or(0, |log| log.lines().count());
    let before = ticks(&world);
    world.until("it still runs", |world| (ticks(world) > before + 5).then_some(()));
    for (name, before) in [("web", &web), ("beacon-edge-7", &beacon)] {
        assert_eq!(
            world.wait_until_running(name)["status"]["containerStatuses"],
            before["status"]["containerStatuses"]
        );
    }
    // Restart the node with a repaired disk.
    world.kill();
    disk.remount();
    world.start();
    for (name, before) in [("web", &web), ("beacon-edge-7", &beacon)] {
        let after = world.wait_until_running(name);
        assert_eq!(after["metadata"]["uid"], before["metadata"]["uid"]);
        assert_eq!(after["status"]["podIP"], before["status"]["podIP"]);
    }
    world.until("the line is written", |world| world.container_log("web", "app").filter(|log| log.contains("tick")));
    let uid = web["metadata"]["uid"].as_str().expect("a uid");
    let lines = fs::read_to_string(world.data.join(format!("pods/{uid}/volumes/data/lines"))).expect("its volume");
    assert_eq!(lines.lines().count(), 2, "one line per run");
    let kept = world.get(&format!("{CONFIG_MAPS}/kept")).expect("a response").ok();
    assert_eq!(kept["data"]["a"], "1");
    world.send("POST", CONFIG_MAPS, &late).ok();
    world.delete("web");
    world.wait_until_gone("web");
    assert!(world.get(PODS).is_some());
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
}
