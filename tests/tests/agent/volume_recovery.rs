//! Pods on disks that are late, absent, read-only or full, and claims whose directories are lost.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use husk_test_support::wait::until_true;
use husk_test_support::world::{World, is_ready, restarts, shell};
use serde_json::{Value, json};

use crate::agent::ext4::{Disk, succeeds};
use crate::agent::static_pods::write_manifest;

const NAMESPACE: &str = "/api/v1/namespaces/default";

/// A tmpfs that stands for a drive. Dropping it unmounts it.
struct Drive(PathBuf);

impl Drive {
    fn mount(dir: &Path) -> Option<Self> {
        fs::create_dir_all(dir).expect("a directory");
        let is_mounted = succeeds(Command::new("mount").args(["-t", "tmpfs", "-o", "mode=0700", "husk-test"]).arg(dir));
        husk_prerequisites::MOUNTS.check_some(is_mounted.then(|| Self(dir.to_owned())))
    }

    fn remount(&self, access: &str) {
        // This fails while a pod still has a file open for writing.
        let options = format!("remount,{access}");
        until_true("the drive is remounted", || succeeds(Command::new("mount").args(["-o", &options]).arg(&self.0)));
    }
}

impl Drop for Drive {
    fn drop(&mut self) {
        succeeds(Command::new("umount").arg("--lazy").arg(&self.0));
    }
}

/// Returns the spec of a pod that runs a script, with each volume mounted at `/NAME`.
fn with_volumes(script: &str, volumes: &[Value]) -> Value {
    let mount = |volume: &Value| json!({"name": volume["name"], "mountPath": format!("/{}", volume["name"].as_str().expect("a name"))});
    let mut spec = shell(script);
    spec["terminationGracePeriodSeconds"] = 1.into();
    spec["containers"][0]["volumeMounts"] = volumes.iter().map(mount).collect();
    spec["volumes"] = volumes.into();
    spec
}

fn host_path(path: &Path) -> Value {
    json!({"name": "data", "hostPath": {"path": path}})
}

fn empty_dir() -> Value {
    json!({"name": "own", "emptyDir": {}})
}

/// Creates a claim, and returns a pod's volume for it and its directory.
fn claim(world: &mut World) -> (Value, PathBuf) {
    let claims = format!("{NAMESPACE}/persistentvolumeclaims");
    let spec = json!({"accessModes": ["ReadWriteOncePod"], "resources": {"requests": {"storage": "1Mi"}}});
    world.send("POST", &claims, &json!({"metadata": {"name": "data"}, "spec": spec})).ok();
    let bound = world.until("bound", |world| {
        Some(world.get(&format!("{claims}/data"))?.ok()).filter(|claim| claim["status"]["phase"] == "Bound")
    });

    let dir = world.data.join("volumes").join(bound["spec"]["volumeName"].as_str().expect("a name"));
    (json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}}), dir)
}

/// Changes a ConfigMap, so that waiting pods repeat their setup at once.
fn retry_setups(world: &World) {
    world.send("POST", &format!("{NAMESPACE}/configmaps"), &json!({"metadata": {"generateName": "retry-"}})).ok();
}

fn wait_for_file(world: &mut World, path: &Path, text: &str) {
    world.until(&format!("{path:?} has {text:?}"), |_| fs::read_to_string(path).ok().filter(|found| found == text));
}

#[test]
fn pods_return_with_their_disks() {
    const SCRIPT: &str = "echo run >> /own/runs; cp /own/runs /data/$(hostname); sleep 1000";
    let mut world = World::new(&[]);
    let [flaky, unplugged, late] = ["flaky", "unplugged", "late"].map(|name| world.path(name));
    let Some(flaky_drive) = Drive::mount(&flaky) else { return };
    let unplugged_drive = Drive::mount(&unplugged);
    fs::create_dir(&late).expect("a directory");

    let spec = |path: &Path| with_volumes(SCRIPT, &[host_path(path), empty_dir()]);
    let manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "flaky"}, "spec": spec(&flaky)});
    write_manifest(&world, "flaky.yaml", &manifest.to_string());
    world.create("unplugged", &spec(&unplugged));
    world.create("late", &spec(&late.join("sub")));
    let pods =
        [("flaky-edge-7", flaky), ("unplugged", unplugged.clone()), ("late", late.join("sub"))].map(|(name, dir)| {
            wait_for_file(&mut world, &dir.join(name), "run\n");
            (name, dir, world.wait_until_running(name))
        });
    world.event("late", "HostPathCreated", "type: Directory");

    flaky_drive.remount("ro");
    drop(unplugged_drive);
    let _late_drive = Drive::mount(&late);
    world.event("flaky-edge-7", "FailedMount", "read-only");
    world.event("unplugged", "FailedMount", "is not mounted");
    assert!(!unplugged.join("unplugged").exists());

    flaky_drive.remount("rw");
    let _unplugged_drive = Drive::mount(&unplugged);
    retry_setups(&world);
    for (name, dir, before) in pods {
        wait_for_file(&mut world, &dir.join(name), "run\nrun\n");
        let after = world.pod_until(name, |pod| is_ready(pod) && restarts(pod) == 1);
        assert_eq!(after["status"]["podIP"], before["status"]["podIP"]);
    }
}

#[test]
fn late_drive_is_found_in_allowed_host_paths() {
    let mut world = World::without_agent(&[]);
    let usb = world.path("media/usb");
    if Drive::mount(&usb).is_none() {
        return;
    }
    world.configure(&json!({"husk": {"allowedHostPaths": [world.path("media")]}}).to_string());
    world.start();
    world.seed_code_cache();
    world.create("web", &with_volumes("touch /data/file; sleep 1000", &[host_path(&usb.join("web"))]));
    wait_for_file(&mut world, &usb.join("web/file"), "");

    let _drive = Drive::mount(&usb);
    wait_for_file(&mut world, &usb.join("web/file"), "");
}

#[test]
fn run_once_pod_awaits_a_possible_drive() {
    let mut world = World::new(&[]);
    let usb = world.path("usb");
    fs::create_dir(&usb).expect("a directory");
    let mut spec = with_volumes("touch /data/file", &[host_path(&usb.join("once"))]);
    spec["restartPolicy"] = "Never".into();
    world.create("once", &spec);
    world.event("once", "FailedMount", "may yet be mounted");

    let Some(_drive) = Drive::mount(&usb) else { return };
    retry_setups(&world);
    wait_for_file(&mut world, &usb.join("once/file"), "");
}

#[test]
fn claim_awaits_its_drive_and_survives_a_lost_directory() {
    let mut world = World::new(&[]);
    let volumes = world.data.join("volumes");
    let Some(drive) = Drive::mount(&volumes) else { return };
    let (volume, dir) = claim(&mut world);
    world.create("web", &with_volumes("echo run >> /data/runs; sleep 1000", &[volume]));
    wait_for_file(&mut world, &dir.join("runs"), "run\n");

    world.kill();
    let found = volumes.join("lost+found/#12");
    fs::create_dir_all(&found).expect("a directory");
    fs::rename(&dir, found.join(dir.file_name().expect("a name"))).expect("moved");
    world.start();
    wait_for_file(&mut world, &dir.join("runs"), "run\nrun\n");

    world.kill();
    drop(drive);
    world.start();
    world.event("web", "FailedMount", "is not mounted");
    assert!(!dir.exists());

    let _empty_drive = Drive::mount(&volumes);
    retry_setups(&world);
    world.event("web", "VolumeLost", "created empty");
    wait_for_file(&mut world, &dir.join("runs"), "run\n");
}

fn cleanup_job_runs(fill: fn(&Disk)) {
    let mut world = World::without_agent(&[]);
    let Some(disk) = Disk::new(&world) else { return };
    world.start();
    world.seed_code_cache();
    let (volume, dir) = claim(&mut world);
    fs::write(dir.join("old"), "x").expect("written");
    let script =
        json!({"metadata": {"name": "script"}, "data": {"run": "ls /data/* > /own/list && xargs rm -f < /own/list"}});
    world.send("POST", &format!("{NAMESPACE}/configmaps"), &script).ok();
    fill(&disk);

    let script = json!({"name": "script", "configMap": {"name": "script"}});
    let mut spec = with_volumes(". /script/run", &[volume, empty_dir(), script]);
    spec["restartPolicy"] = "Never".into();
    spec["hostUsers"] = false.into();
    let job = json!({"metadata": {"name": "cleanup"}, "spec": {"template": {"spec": spec}}});
    world.send("POST", "/apis/batch/v1/namespaces/default/jobs", &job).ok();
    world.until("the file is removed", |_| (!dir.join("old").exists()).then_some(()));
}

#[test]
fn cleanup_job_runs_without_free_blocks() {
    cleanup_job_runs(Disk::fill_blocks);
}

#[test]
fn cleanup_job_runs_without_free_inodes() {
    cleanup_job_runs(Disk::fill_inodes);
}

#[test]
fn pods_start_on_a_read_only_disk_and_write_when_it_recovers() {
    let mut world = World::without_agent(&[]);
    let Some(disk) = Drive::mount(&world.data) else { return };
    world.start();
    world.seed_code_cache();
    let labels = json!({"name": "info", "downwardAPI": {"items": [{"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}]}});
    let script =
        "cat /info/name; echo; until touch /tmp/file 2>/dev/null; do sleep 0.1; done; echo written; sleep 1000";
    let mut spec = with_volumes(script, &[labels]);
    spec["securityContext"] = json!({"runAsUser": 1234});
    world.create("web", &spec);
    world.create("spool", &with_volumes("sleep 1000", &[empty_dir()]));
    world.wait_until_running("web");
    world.wait_until_running("spool");

    world.kill();
    for dir in ["pods", "containers"] {
        fs::remove_dir_all(world.data.join(dir)).expect("removed");
    }
    disk.remount("ro");
    world.start();
    let web = world.wait_until_running("web");
    assert_eq!(web["status"]["containerStatuses"][0]["user"]["linux"]["uid"], 1234);
    world.until("it runs", |world| world.container_log("web", "app").filter(|log| log == "web\n"));
    world.event("spool", "FailedMount", "Read-only file system");

    disk.remount("rw");
    world.until("it writes", |world| world.container_log("web", "app").filter(|log| log == "web\nwritten\n"));
    world.wait_until_running("spool");
}
