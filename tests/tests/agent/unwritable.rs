//! A data directory that is not writable, either from the start or temporarily.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use husk_test_support::world::{World, shell};
use serde_json::json;

/// Wrapper that drops `CAP_DAC_OVERRIDE`, so that file permissions apply to root too.
const NO_DAC_OVERRIDE: &[&str] = &["setpriv", "--bounding-set=-dac_override"];

fn chmod(directory: &Path, mode: u32) {
    fs::set_permissions(directory, Permissions::from_mode(mode)).expect("the test owns it");
}

fn world_without_dac_override() -> World {
    let mut world = World::without_agent(&[]);
    let is_root = fs::metadata("/proc/self").is_ok_and(|me| std::os::unix::fs::MetadataExt::uid(&me) == 0);
    if is_root {
        world.wrapper = NO_DAC_OVERRIDE;
    }
    world
}

#[test]
fn unwritable_data_directory_fails_startup() {
    let mut world = world_without_dac_override();
    fs::create_dir(&world.data).expect("a directory");
    chmod(&world.data, 0o500);
    let code = world.run_to_exit();
    chmod(&world.data, 0o700);
    let log = world.log();
    assert_eq!(code, Some(2), "{log}");
    for expected in [&*world.data.display().to_string(), "give the agent's user write access", "--data-dir"] {
        assert!(log.contains(expected), "{expected}: {log}");
    }
    // The directory is intact, so the agent starts once it has permission.
    world.start();
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
}

#[test]
fn temporarily_unwritable_directory_stops_no_pod() {
    let mut world = world_without_dac_override();
    world.start();
    // Only a pod with a volume has a directory.
    let mut spec = shell("sleep 100000");
    spec["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    world.create("web", &spec);
    let before = world.wait_until_running("web");
    let pods = world.data.join("pods");
    chmod(&pods, 0o500);
    world.create("late", &spec);
    world.event("late", "FailedMount", "Permission denied");
    let same = world.wait_until_running("web");
    assert_eq!(before["status"]["containerStatuses"], same["status"]["containerStatuses"]);
    chmod(&pods, 0o700);
    world.wait_until_running("late");
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
}
