//! Behavior on a full disk: running pods continue, writes are rejected, and the agent recovers once space is available.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use husk_test_support::world::{PODS, World, is_ready, restarts, shell, sleeper};
use serde_json::{Value, json};

use crate::agent::static_pods::{MANIFEST, write_manifest};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// A disk that the test can fill.
pub(super) enum Disk {
    /// A dedicated tmpfs.
    Mounted(PathBuf),
    /// Fallback without permission to mount: a file size limit of 0 makes the agent's writes fail like an exhausted
    /// quota.
    Limited,
}

/// Keeps a disk full by consuming any freed space at once, like a log that grows without limit.
struct Filler {
    stop: Arc<AtomicBool>,
    filler: Option<JoinHandle<()>>,
}

impl Disk {
    fn new(mount_point: &Path) -> Self {
        std::fs::create_dir(mount_point).expect("a directory");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=24m,mode=0700", "husk-test"]).arg(mount_point);
        match mount.output() {
            Ok(output) if output.status.success() => Self::Mounted(mount_point.to_owned()),
            _ => {
                husk_prerequisites::MOUNTS.missing();
                Self::Limited
            }
        }
    }

    fn fill(&self, world: &World) -> Filler {
        let stop = Arc::new(AtomicBool::new(false));
        let filler = match self {
            Self::Mounted(mount_point) => {
                let mut file = File::create(mount_point.join("filler")).expect("there is space");
                let piece = [0x55; 4096];
                while file.write_all(&piece).is_ok() {}
                let stopped = stop.clone();
                Some(std::thread::spawn(move || {
                    while !stopped.load(Ordering::Relaxed) {
                        if file.write_all(&piece).is_err() {
                            std::thread::sleep(Duration::from_millis(1));
                        }
                    }
                }))
            }
            Self::Limited => {
                set_file_size_limit(world, "0");
                None
            }
        };
        Filler { stop, filler }
    }

    fn free(&self, world: &World, filler: Filler) {
        drop(filler);
        match self {
            Self::Mounted(mount_point) => std::fs::remove_file(mount_point.join("filler")).expect("removed"),
            Self::Limited => set_file_size_limit(world, "unlimited"),
        }
    }
}

impl Drop for Filler {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ = self.filler.take().map(JoinHandle::join);
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Self::Mounted(mount_point) = self {
            let _ = Command::new("umount").arg("--lazy").arg(mount_point).status();
        }
    }
}

/// Sets the agent's file size limit.
fn set_file_size_limit(world: &World, bytes: &str) {
    let pid = world.pid().to_string();
    let done = Command::new("prlimit").args(["--pid", &pid, &format!("--fsize={bytes}:")]).status();
    assert!(done.expect("there is a prlimit command").success());
}

fn config_map(name: &str, bytes: usize) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": "x".repeat(bytes)}})
}

/// Creates ConfigMaps until the store rejects one, and returns that error. The names of the accepted ones are appended
/// to the list.
fn create_until_rejected(world: &World, accepted: &mut Vec<String>) -> Value {
    // The store's file may still have free pages.
    for _ in 0..200 {
        let name = format!("c{}", accepted.len());
        let response = world.send("POST", CONFIG_MAPS, &config_map(&name, 100_000));
        if response.code != 201 {
            return serde_json::from_str(&response.body).expect("JSON");
        }
        accepted.push(name);
    }
    panic!("the disk never filled up");
}

fn assert_all_stored(world: &World, accepted: &[String]) {
    let list = world.get(CONFIG_MAPS).expect("a response").ok();
    let mut names: Vec<_> =
        list["items"].as_array().expect("items").iter().map(|item| &item["metadata"]["name"]).collect();
    names.retain(|name| *name != "kube-root-ca.crt");
    let mut expected: Vec<Value> = accepted.iter().map(|name| json!(name)).collect();
    names.sort_by_key(|name| name.to_string());
    expected.sort_by_key(Value::to_string);
    assert_eq!(names, expected.iter().collect::<Vec<_>>());
}

// spec: NODE-04
#[test]
fn full_disk_stops_no_pod_and_loses_no_data() {
    let mut world = World::without_agent(&[]);
    let config = world.path("config.yaml");
    std::fs::write(&config, "crashLoopBackOff: {maxContainerRestartPeriod: 1s}\n").expect("written");
    world.extra_args = vec!["--config".into(), config.display().to_string()];
    let disk = Disk::new(&world.path("disk"));
    world.data = world.path("disk/data");
    // Ignore SIGXFSZ, which the file size limit would raise. A really full disk sends no signal.
    world.wrapper = &["sh", "-c", "trap '' XFSZ; exec \"$0\" \"$@\""];
    world.start();
    world.seed_code_cache();
    world.create("web", &shell("sleep 100000"));
    let mut writer = shell("while true; do date > /data/now 2>/dev/null; sleep 1; done");
    writer["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    writer["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    world.create("writer", &writer);
    world.create("loops", &shell("echo x > /tmp/x || echo refused; sleep 1; exit 1"));
    std::fs::create_dir(world.path("shared")).expect("a directory");
    std::fs::write(world.path("shared/ready"), "yes").expect("written");
    let mut readiness_toggler = shell("sleep 100000");
    readiness_toggler["volumes"] = json!([{"name": "shared", "hostPath": {"path": world.path("shared")}}]);
    readiness_toggler["containers"][0]["volumeMounts"] = json!([{"name": "shared", "mountPath": "/shared"}]);
    readiness_toggler["containers"][0]["readinessProbe"] =
        json!({"exec": {"command": ["cat", "/shared/ready"]}, "periodSeconds": 1, "failureThreshold": 1});
    world.create("flips", &readiness_toggler);
    world.wait_until_running("flips");
    write_manifest(&world, "beacon.yaml", MANIFEST);
    let web = world.wait_until_running("web");
    world.wait_until_running("writer");
    world.wait_until_running("beacon-edge-7");
    let mut accepted = Vec::new();
    let filler = disk.fill(&world);
    let refused = create_until_rejected(&world, &mut accepted);
    let message = refused["message"].as_str().unwrap_or_default();
    assert!(refused["code"].as_u64().is_some_and(|code| code >= 500), "{refused}");
    assert!(message.contains("free space on this disk") && message.contains("was not stored"), "{refused}");
    assert!(!message.contains("tried again"), "{refused}");

    // Running containers continue. Others start, and their writes fail.
    world.until("a failed write", |world| world.container_log("loops", "app").filter(|log| log.contains("refused")));
    let after = world.pod("loops").expect("the pod exists");
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "late"}, "spec": shell("sleep 100000")});
    assert!(world.send("POST", PODS, &pod).code >= 500);
    assert!(world.pod("late").is_none());
    let same = world.wait_until_running("web");
    assert_eq!(web["status"]["containerStatuses"], same["status"]["containerStatuses"]);
    world.wait_until_running("writer");
    assert_all_stored(&world, &accepted);
    std::fs::remove_file(world.path("manifests/beacon.yaml")).expect("removed");
    world.wait_until_gone("beacon-edge-7");
    std::fs::remove_file(world.path("shared/ready")).expect("removed");
    world.pod_until("flips", |pod| !is_ready(pod));
    std::fs::write(world.path("shared/ready"), "yes").expect("written");
    world.wait_until_running("flips");
    let health = world.get("/healthz").expect("a response");
    assert_eq!(health.code, 200, "{health:?}");
    assert_eq!(world.get("/livez").expect("a response").code, 200);
    let ready = world.get("/readyz").expect("a response");
    assert!(ready.code == 500 && ready.body.contains("\n[-]store failed: "), "{ready:?}");
    assert!(ready.body.contains("free space on this disk") && ready.body.contains("[+]syncloop ok\n"), "{ready:?}");
    assert_eq!(world.get("/readyz?exclude=store").expect("a response").code, 200);

    // The agent also starts on a full disk, with all accepted objects. A file size limit would not outlive the process.
    if matches!(disk, Disk::Mounted(_)) {
        world.kill();
        world.start();
        assert_all_stored(&world, &accepted);
        assert_eq!(world.pod("web").expect("the pod exists")["metadata"]["uid"], web["metadata"]["uid"]);
    }

    // Free the space.
    disk.free(&world, filler);
    world.until("pods are accepted", |world| (world.send("POST", PODS, &pod).code == 201).then_some(()));
    world.wait_until_running("late");
    world.until("it is ready again", |world| world.get("/readyz").filter(|response| response.code == 200));
    assert_all_stored(&world, &accepted);
    let after = world.pod_until("loops", |pod| restarts(pod) > restarts(&after));
    world.kill();
    world.start();
    assert_all_stored(&world, &accepted);
    world.wait_until_running("late");
    assert!(restarts(&world.pod("loops").expect("the pod exists")) >= restarts(&after));
    let again = world.wait_until_running("web");
    assert_eq!(web["metadata"]["uid"], again["metadata"]["uid"]);
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
}

fn wait_for_disk_pressure(world: &mut World, status: &str) {
    world.until(&format!("DiskPressure is {status}"), |world| {
        let node = world.get("/api/v1/nodes/edge-7")?.ok();
        let mut conditions = node["status"]["conditions"].as_array()?.iter();
        conditions.any(|condition| condition["type"] == "DiskPressure" && condition["status"] == status).then_some(())
    });
}

/// Starts an agent on a small file system of its own. Returns `None` if none can be mounted.
pub(super) fn on_small_disk() -> Option<(World, Disk)> {
    let mut world = World::without_agent(&[]);
    let disk = Disk::new(&world.path("disk"));
    if !matches!(disk, Disk::Mounted(_)) {
        return None;
    }
    world.data = world.path("disk/data");
    world.start();
    Some((world, disk))
}

// spec: NODE-04
#[test]
fn pod_that_filled_the_disk_can_be_deleted() {
    let Some((mut world, _disk)) = on_small_disk() else { return };
    world.seed_code_cache();
    std::fs::create_dir(world.path("shared")).expect("a directory");
    std::fs::write(world.path("shared/block"), vec![b'x'; 1 << 20]).expect("written");
    let mut hog = shell("while true; do cat /shared/block >> /data/big 2>/dev/null || sleep 0.05; done");
    hog["volumes"] =
        json!([{"name": "data", "emptyDir": {}}, {"name": "shared", "hostPath": {"path": world.path("shared")}}]);
    hog["containers"][0]["volumeMounts"] =
        json!([{"name": "data", "mountPath": "/data"}, {"name": "shared", "mountPath": "/shared"}]);
    let mut accepted = Vec::new();
    for (n, (options, restarts_agent)) in
        [(json!({}), false), (json!({"gracePeriodSeconds": 0}), true)].iter().enumerate()
    {
        world.create("hog", &hog);
        wait_for_disk_pressure(&mut world, "True");
        create_until_rejected(&world, &mut accepted);
        if *restarts_agent {
            // The pod cannot be set up again, and its volume has to be removed all the same.
            world.kill();
            world.start();
        }
        world.send("DELETE", &format!("{PODS}/hog"), options).ok();
        world.wait_until_gone("hog");
        // A forced deletion removes the object before the volume.
        let probe = world.path("disk/probe");
        world.until("the volume is removed", |_| std::fs::write(&probe, vec![0; 4 << 20]).ok());
        std::fs::remove_file(probe).expect("removed");
        wait_for_disk_pressure(&mut world, "False");
        world.create(&format!("next-{n}"), &shell("sleep 100000"));
        world.wait_until_running(&format!("next-{n}"));
    }
    world.wait_until_running("next-0");
    assert_all_stored(&world, &accepted);
}

// spec: NODE-04
#[test]
fn deletions_on_a_disk_that_stays_full_are_durable() {
    let Some((mut world, disk)) = on_small_disk() else { return };
    world.seed_code_cache();
    let names: Vec<String> = (0..20).map(|n| format!("p{n}")).collect();
    for name in &names {
        world.create(name, &shell("sleep 100000"));
    }
    write_manifest(&world, "beacon.yaml", MANIFEST);
    world.wait_until_running("beacon-edge-7");
    world.wait_until_running("p19");

    // The full disk may accept no further object.
    world.send("POST", CONFIG_MAPS, &config_map("c0", 100_000)).ok();
    let mut accepted = vec!["c0".to_owned()];
    let filler = disk.fill(&world);
    create_until_rejected(&world, &mut accepted);
    wait_for_disk_pressure(&mut world, "True");
    for name in &names {
        world.delete(name);
    }
    world.send("DELETE", &format!("{CONFIG_MAPS}/{}", accepted.remove(0)), &json!({})).ok();
    for name in &names {
        world.wait_until_gone(name);
    }
    world.kill();
    world.start();
    assert!(names.iter().all(|name| world.pod(name).is_none()));
    assert_all_stored(&world, &accepted);
    // A mirror pod is created again once there is space, or at once if the deletions have made room in the journal.
    let uid = world.pod_until("beacon-edge-7", |_| true)["metadata"]["uid"].take();
    let is_new = |pod: Value| pod["metadata"]["uid"] != uid;
    world.delete("beacon-edge-7");
    world.until("the mirror is deleted", |world| world.pod("beacon-edge-7").is_none_or(is_new).then_some(()));
    disk.free(&world, filler);
    assert!(is_new(world.wait_until_running("beacon-edge-7")));
}

#[test]
fn agent_runs_when_its_log_is_unwritable() {
    let mut world = World::without_agent(&[]);
    std::os::unix::fs::symlink("/dev/full", world.path("log")).expect("linked");
    world.start();
    let mut broken = shell("true");
    broken["containers"][0]["image"] = "no-such:image".into();
    world.create("broken", &broken);
    std::fs::write(world.path("manifests/junk.yaml"), "junk").expect("written");
    world.create("web", &shell("sleep 100000"));
    world.wait_until_running("web");
    assert_eq!(world.terminate(), Some(0));
}

#[test]
fn import_frees_space_by_removing_unused_images() {
    let world = World::without_agent(&[]);
    // A file size limit does not change the reported free space.
    let Disk::Mounted(_) = &Disk::new(&world.path("disk")) else { return };
    let husk = |command_line: &str| {
        let mut husk = world.husk(&command_line.split(' ').collect::<Vec<_>>());
        let output = husk.current_dir(world.path(".")).env("HUSK_DATA_DIR", "disk/data").output().expect("husk starts");
        assert!(output.status.success(), "{command_line}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    // Each image is stored both as a layer and unpacked. The disk fits one image plus the layer of another.
    for name in ["one", "two", "three"] {
        std::fs::create_dir(world.path(name)).expect("a directory");
        let module = wat::parse_str(sleeper(name)).expect("a module");
        std::fs::write(world.path(name).join("app.wasm"), module).expect("written");
        std::fs::write(world.path(name).join("data"), vec![1; 7 << 20]).expect("written");
    }
    let pod = "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec: {containers: [{name: app, image: three}]}";
    std::fs::write(world.path("pod.yaml"), pod).expect("written");
    husk("bundle build pod.yaml -o edge.tar");
    husk("image import one");
    husk("image import two");
    husk("bundle import edge.tar");
    let left = husk("image ls");
    assert!(left.contains("library/three") && !left.contains("library/two"), "{left}");
}

#[test]
fn first_report_on_a_full_disk_has_disk_pressure() {
    let Some((mut world, disk)) = on_small_disk() else { return };
    let _filler = disk.fill(&world);
    world.kill();
    world.start();

    let node = world.get("/api/v1/nodes/edge-7").expect("a response").ok();
    let mut conditions = node["status"]["conditions"].as_array().expect("conditions").iter();
    assert!(conditions.any(|condition| condition["type"] == "DiskPressure" && condition["status"] == "True"), "{node}");
}
