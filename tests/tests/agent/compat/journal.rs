//! The first versions of the journal, of spares and parity files, and of backups.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use husk_test_support::fixtures;
use husk_test_support::world::World;
use serde_json::json;

use crate::agent::backup_faults::missing;
use crate::agent::damage::condition;
use crate::agent::ext4::{Disk, succeeds};
use crate::agent::workload::{MAPS, claim_dir};

fn assert_contents(world: &mut World) {
    let secret = world.get("/api/v1/namespaces/default/secrets/db").expect("a response").ok();
    assert_eq!(secret["data"]["password"], "aHVudGVyMg==");
    assert_eq!(world.pod("once").expect("the pod")["status"]["phase"], "Succeeded");
    assert_eq!(fs::read_to_string(claim_dir(world).join("reading")).expect("a file"), "21.5\n");

    let container = json!({"name": "app", "image": "registry.invalid/exit:1", "imagePullPolicy": "Never"});
    world.create("again", &json!({"restartPolicy": "Never", "containers": [container]}));
    world.pod_until("again", |pod| pod["status"]["phase"] == "Succeeded");
}

#[test]
fn second_copies_of_version_1_repair_the_data() {
    let mut world = World::without_agent(&[]);
    fixtures::unpack("../v3/data-journal", &world.path("."));
    let blobs = fs::read_dir(world.data.join("images/blobs/sha256")).expect("blobs").flatten().map(|blob| blob.path());
    for file in blobs.chain(["state.journal-0", "state.key", "images/index.json"].map(|name| world.data.join(name))) {
        fs::write(file, "").expect("truncated");
    }

    world.start();
    assert_contents(&mut world);
}

#[test]
fn backup_of_version_1_restores() {
    let mut world = World::with_empty_cache(&[]);
    world.husk_stdout(&["restore", &fixtures::path("../v3/backup.tar.gz").to_string_lossy()]);
    assert_contents(&mut world);
}

#[test]
fn backup_with_a_board_links_and_holes_restores() {
    let mut world = World::without_agent(&[]);
    let device = format!("serial:{}", world.path("absent").display());
    world.configure(&format!("husk: {{microcontrollers: {{nodes: [{{name: chip, device: '{device}'}}]}}}}"));
    world.start();

    let file = fixtures::path("../backup-gateway.tar.gz");
    assert!(missing(&world, &["restore", &file.to_string_lossy()])[0].contains("volumes/moved"));
    assert_contents(&mut world);

    let [link, hole] = ["link", "hole"].map(|name| fs::metadata(claim_dir(&world).join(name)).expect("a file"));
    assert_eq!((link.nlink(), hole.len(), hole.blocks()), (2, 1 << 30, 0));
    let web = "/husk/boards/chip/api/v1/namespaces/default/pods/web";
    world.until("the board has its pod", |world| world.get(web).filter(|response| response.code == 200));
}

/// Covers labels, marks, copies of blobs and an unread store. See `tests/fixtures/make_failed_disk.sh`.
#[test]
fn failed_disk_of_version_1_recovers() {
    let mut world = World::without_agent(&[]);
    let Some(disk) = Disk::new(&world) else { return };
    assert!(succeeds(Command::new("umount").arg(&disk.mount_point)));
    fixtures::unpack("../failed-disk", &world.path("."));
    assert!(disk.mount());

    world.start();
    world.until("the state is back", |world| (condition(world)["status"] == "False").then_some(()));
    assert_contents(&mut world);

    let codes = ["meanwhile", "deleted"].map(|name| world.get(&format!("{MAPS}/{name}")).expect("a response").code);
    assert_eq!(codes, [200, 404]);

    let restored = fs::read(world.data.join("authority.pem")).expect("a file");
    assert_eq!(restored, fs::read(world.path("lost-authority.pem")).expect("a file"));
}
