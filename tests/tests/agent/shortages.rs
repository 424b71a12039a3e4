//! An agent without free blocks, inodes or descriptors starts, serves its API, and keeps its pods.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use husk_test_support::world::{World, restarts, shell, sleeper};
use serde_json::{Value, json};

use crate::agent::ext4::{Disk, succeeds};

fn write_module(world: &World) -> PathBuf {
    let image = world.path("sleeper.wasm");
    fs::write(&image, wat::parse_str(sleeper("shortage")).expect("a module")).expect("written");
    image
}

/// Returns the spec of a pod with an emptyDir whose module compiles quickly.
fn with_volume(world: &World) -> Value {
    let image = write_module(world);
    json!({
        "securityContext": {"runAsUser": 1234},
        "volumes": [{"name": "spool", "emptyDir": {}}],
        "containers": [{"name": "app", "image": image, "volumeMounts": [{"name": "spool", "mountPath": "/spool"}]}],
    })
}

fn survives_kills(fill: fn(&Disk)) {
    let mut world = World::without_agent(&[]);
    let Some(disk) = Disk::new(&world) else { return };
    world.start();
    let victims = ["a", "b", "c", "d", "e", "f"];
    for name in victims.into_iter().chain(["kept"]) {
        world.create(name, &with_volume(&world));
        world.wait_until_running(name);
    }

    for name in victims {
        world.kill();
        if name == "d" {
            // An operator may delete these to gain space.
            for dir in ["modules", "containers"] {
                fs::remove_dir_all(world.data.join(dir)).expect("removed");
            }
        }
        fill(&disk);
        world.start();
        fill(&disk);
        world.delete(name);
        world.wait_until_gone(name);
    }

    disk.free();
    let kept = world.wait_until_running("kept");
    assert_eq!(kept["status"]["containerStatuses"][0]["user"]["linux"]["uid"], 1234);
    assert!(victims.iter().all(|name| world.pod(name).is_none()));
}

// spec: NODE-04
#[test]
fn starts_and_deletes_without_free_blocks() {
    survives_kills(Disk::fill_blocks);
}

// spec: NODE-04
#[test]
fn starts_and_deletes_without_free_inodes() {
    survives_kills(Disk::fill_inodes);
}

#[test]
fn starts_without_an_inode_for_lost_files() {
    const MAPS: &str = "/api/v1/namespaces/default/configmaps";
    let create = |world: &World, name: &str| world.send("POST", MAPS, &json!({"metadata": {"name": name}})).code;

    let mut world = World::without_agent(&[]);
    let Some(disk) = Disk::new(&world) else { return };
    world.start();
    assert_eq!(create(&world, "before"), 201);
    world.kill();

    // These files share a block of the inode table.
    for name in ["state.redb.lock", "state.redb", "state.journal-0"] {
        fs::remove_file(world.data.join(name)).expect("removed");
    }
    disk.fill_inodes();
    world.start();
    world.get(&format!("{MAPS}/before")).expect("a response").ok();

    disk.free();
    world.until("a write", |world| (create(world, "after") == 201).then_some(()));
    world.kill();
    world.start();
    for name in ["before", "after"] {
        world.get(&format!("{MAPS}/{name}")).expect("a response").ok();
    }
}

#[test]
fn socket_on_a_full_disk_does_not_prevent_the_start() {
    let mut world = World::without_agent(&[]);
    let Some(disk) = Disk::new(&world) else { return };
    let socket = world.data.join("husk.sock");
    symlink(&socket, world.path("husk.sock")).expect("linked");
    let launch = |world: &mut World| {
        let mut agent = husk_test_support::husk::command();
        agent.args(["agent", "--data-dir"]).arg(&world.data).arg("--socket").arg(&socket);
        world.launch_as(agent);
    };
    for _ in 0..2 {
        launch(&mut world);
        world.wait_until_serving();
        world.kill();
        disk.fill_inodes();
    }

    fs::remove_file(&socket).expect("removed");
    disk.fill_inodes();
    launch(&mut world);
    world.until("the warning", |world| world.log().contains("put husk.socket on a tmpfs").then_some(()));
    disk.free();
    world.until("the socket", |_| UnixStream::connect(&socket).ok());
    world.wait_until_serving();
}

#[test]
fn bundle_is_imported_once_there_is_space() {
    let mut world = World::without_agent(&[]);
    let Some(disk) = Disk::new(&world) else { return };
    let spec = json!({"containers": [{"name": "app", "image": "sleeper:1"}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec});
    write_module(&world);
    fs::write(world.path("pod.json"), pod.to_string()).expect("written");
    fs::create_dir(world.path("inbox")).expect("a directory");
    assert!(succeeds(
        world
            .husk(&["bundle", "build", "pod.json", "-o", "a.tar", "--image", "sleeper:1=sleeper.wasm"])
            .current_dir(world.path("."))
    ));
    world.configure(&json!({"husk": {"bundlesPath": world.path("inbox")}}).to_string());
    world.start();

    disk.fill_blocks();
    fs::rename(world.path("a.tar"), world.path("inbox/a.tar")).expect("moved");
    world.event("edge-7", "BundleRefused", "");
    disk.free();
    world.wait_until_running("a-edge-7");
}

#[test]
fn descriptor_shortage_fails_no_pod() {
    let mut world = World::new(&[]);
    let mut probed = with_volume(&world);
    probed["restartPolicy"] = "Never".into();
    probed["containers"][0]["livenessProbe"] =
        json!({"exec": {"command": ["ls", "/spool"]}, "periodSeconds": 1, "timeoutSeconds": 60, "failureThreshold": 1});
    world.create("probed", &probed);
    world.wait_until_running("probed");

    // The init container exits when it can no longer open a file, so the app container is due during the shortage.
    let script = "touch /tmp/file; echo waiting; while cat /tmp/file; do sleep 0.1; done; exit 0";
    let mut late = shell("true");
    late["restartPolicy"] = "Never".into();
    late["initContainers"] = json!([{"name": "init", "image": "busybox", "command": ["sh", "-c", script]}]);
    world.create("late", &late);
    world
        .until("the init container runs", |world| world.container_log("late", "init").filter(|log| log == "waiting\n"));

    let pid = world.pid().to_string();
    assert!(succeeds(Command::new("prlimit").args(["--pid", &pid, "--nofile=3:"])));
    let failure = r#"container failed namespace="default" pod="late" container="app""#;
    world.until("the app container cannot start", |world| world.log().contains(failure).then_some(()));

    // The disks of volumes are checked every 5 s, and two failures in a row count. A check that passes leaves no trace.
    std::thread::sleep(Duration::from_secs(12));
    assert!(succeeds(Command::new("prlimit").args(["--pid", &pid, "--nofile=1024:"])));

    world.pod_until("late", |pod| pod["status"]["phase"] == "Succeeded");
    let probed = world.pod("probed").expect("the pod exists");
    assert!(probed["status"]["phase"] == "Running" && restarts(&probed) == 0, "{probed}");
}
