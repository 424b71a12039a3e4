//! Failures of the disk that backs a volume (PHASE-10).

use husk_test_support::world::{World, shell};
use serde_json::{Value, json};

/// Returns the spec of a pod with `restartPolicy: Never` that mounts a host directory.
fn with_host_path(directory: &std::path::Path) -> Value {
    let mut spec = shell("while true; do sleep 1; done");
    spec["restartPolicy"] = "Never".into();
    spec["containers"][0]["volumeMounts"] = json!([{"name": "disk", "mountPath": "/disk"}]);
    spec["volumes"] = json!([{"name": "disk", "hostPath": {"path": directory, "type": "Directory"}}]);
    spec
}

// spec: PHASE-10
#[test]
fn pod_fails_when_its_disk_disappears() {
    let mut world = World::new(&[]);
    let (disk, away) = (world.path("disk"), world.path("away"));
    std::fs::create_dir(&disk).expect("a directory");
    world.create("on-disk", &with_host_path(&disk));
    world.create("beside", &shell("sleep 1000"));
    world.wait_until_running("on-disk");
    let beside = world.wait_until_running("beside");
    // Simulate unplugging a USB drive: the directory disappears.
    std::fs::rename(&disk, &away).expect("renamed");
    let failed = world.pod_until("on-disk", |pod| pod["status"]["phase"] == "Failed");
    let message = failed["status"]["message"].as_str().unwrap_or_default();
    assert!(message.contains("\"disk\"") && message.contains("failed"), "{failed}");
    assert!(failed["status"]["containerStatuses"][0]["state"]["terminated"].is_object(), "{failed}");
    world.until("an event", |world| {
        let events = world.get("/api/v1/namespaces/default/events")?.ok();
        let is_match =
            |event: &Value| event["involvedObject"]["name"] == "on-disk" && event["message"].as_str() == Some(message);
        events["items"].as_array()?.iter().any(is_match).then_some(())
    });
    // The pod stays Failed when the disk returns, and unrelated pods keep running.
    std::fs::rename(&away, &disk).expect("renamed");
    world.create("on-disk-again", &with_host_path(&disk));
    world.wait_until_running("on-disk-again");
    assert_eq!(world.pod("on-disk").expect("the pod exists")["status"]["phase"], "Failed");
    let containers = |pod: &Value| pod["status"]["containerStatuses"].clone();
    assert_eq!(containers(&world.wait_until_running("beside")), containers(&beside));
}

// spec: PHASE-10
#[test]
fn pod_fails_when_its_disk_is_unmounted() {
    // `/proc` is never on the same file system as the test's directories.
    let other = std::path::Path::new("/proc");
    let mut world = World::new(&[]);
    let (mount_point, disk) = (world.path("place"), world.path("disk"));
    std::fs::create_dir(&disk).expect("a directory");
    let device_id = |path: &std::path::Path| std::os::unix::fs::MetadataExt::dev(&path.metadata().expect("it exists"));
    assert_ne!(device_id(other), device_id(&disk));
    std::os::unix::fs::symlink(&disk, &mount_point).expect("linked");
    world.create("on-disk", &with_host_path(&mount_point));
    world.wait_until_running("on-disk");
    // Simulate unmounting a USB drive: the mount point still exists, but on another file system.
    let new = world.path("new");
    std::os::unix::fs::symlink(other, &new).expect("linked");
    std::fs::rename(new, &mount_point).expect("renamed");
    let failed = world.pod_until("on-disk", |pod| pod["status"]["phase"] == "Failed");
    let message = failed["status"]["message"].as_str().unwrap_or_default();
    assert!(message.contains("\"disk\"") && message.contains("not mounted any more"), "{failed}");
}
