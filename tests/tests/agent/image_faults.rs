//! Stored images on a file system that loses inodes or stops writing.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use husk_test_support::world::{World, sleeper};
use serde_json::json;

use crate::agent::ext4::Disk;
use crate::agent::workload::path;

const IMAGE: &str = "registry.invalid/sensor:1";
const INODES_PER_BLOCK: u64 = 16;

/// Runs a pod with an imported image, kills the agent, and returns the blobs.
fn run_imported(world: &mut World) -> Vec<PathBuf> {
    fs::write(world.path("sensor.wat"), sleeper("sensor")).expect("written");
    let [module, data] = ["sensor.wat", "data"].map(|name| path(world, name));
    world.start();
    world.husk_stdout(&["image", "import", &module, "--name", IMAGE, "--data-dir", &data]);

    world.create("sensor", &json!({"containers": [{"name": "app", "image": IMAGE, "imagePullPolicy": "Never"}]}));
    world.wait_until_running("sensor");
    world.kill();

    fs::read_dir(world.data.join("images/blobs/sha256")).expect("blobs").flatten().map(|blob| blob.path()).collect()
}

fn assert_restarts(world: &mut World) {
    world.start();
    world.pod_until("sensor", |pod| {
        let status = &pod["status"]["containerStatuses"][0];
        status["restartCount"] == 1 && status["state"]["running"].is_object()
    });
}

#[test]
fn lost_blobs_return_from_independent_copies() {
    let mut world = World::without_agent(&[]);
    let Some(_disk) = Disk::new(&world) else { return };
    let blobs = run_imported(&mut world);

    for dir in ["images/blobs", "images/parity", "images/leases"] {
        fs::remove_dir_all(world.data.join(dir)).expect("removed");
    }
    assert_restarts(&mut world);

    for blob in blobs {
        let copy = world.data.join("images/copies").join(blob.file_name().expect("a name"));
        let [first, second] = [blob, copy].map(|file| (file.metadata().expect("a file").ino() - 1) / INODES_PER_BLOCK);
        assert_ne!(first, second);
    }
}

#[test]
fn damaged_image_runs_on_a_read_only_disk() {
    let mut world = World::without_agent(&[]);
    let Some(disk) = Disk::new(&world) else { return };

    for file in run_imported(&mut world).into_iter().chain([world.data.join("images/index.json")]) {
        // A bad sector does not change the modification time.
        let modified = file.metadata().and_then(|file| file.modified()).expect("a time");
        fs::write(&file, [0; 100]).and_then(|()| fs::File::open(&file)?.set_modified(modified)).expect("damaged");
    }
    for dir in ["modules", "images/leases"] {
        fs::remove_dir_all(world.data.join(dir)).expect("removed");
    }
    disk.remount();
    disk.fail();

    assert_restarts(&mut world);
}
