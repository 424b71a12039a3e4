//! State that is unreadable or missing at the start, and the loss of a block of ext4's metadata.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

use husk_test_support::world::World;
use serde_json::json;

use crate::agent::damage::{acknowledge, condition};
use crate::agent::ext4::Disk;
use crate::agent::workload::{MAPS, assert_objects, assert_running, populate, runs};

const FILES: [&str; 3] = ["state.redb", "state.journal-0", "state.journal-1"];
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

/// Restarts the agent with directories in place of the store's files, so that every read of them fails.
fn restart_unreadable(world: &mut World) {
    world.kill();
    fs::create_dir(world.path("readable")).expect("a directory");
    for name in FILES {
        fs::rename(world.data.join(name), world.path("readable").join(name)).expect("moved");
        fs::create_dir_all(world.path("unreadable").join(name)).expect("a directory");
    }
    link_unread(world, "unreadable");

    world.start();
    assert_eq!(condition(world)["reason"], "StateUnreadable");
}

fn link_unread(world: &World, target: &str) {
    std::os::unix::fs::symlink(world.path(target), world.path("link")).expect("linked");
    fs::rename(world.path("link"), world.data.join("state.unread-1")).expect("moved");
}

fn debugfs(image: &Path, request: &str) -> String {
    let output = Command::new("debugfs").args(["-R", request]).arg(image).output().expect("debugfs runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

// spec: NODE-04
#[test]
fn unreadable_state_returns_without_a_restart() {
    let mut world = World::new(&[]);
    populate(&mut world);
    restart_unreadable(&mut world);
    world.send("POST", MAPS, &json!({"metadata": {"name": "meanwhile"}})).ok();

    link_unread(&world, "readable");
    world.until("the state is back", |world| (condition(world)["status"] == "False").then_some(()));
    assert_objects(&mut world);
    assert_running(&mut world, "edge-7");

    world.kill();
    world.start();
    world.get(&format!("{MAPS}/meanwhile")).expect("a response").ok();
    assert_eq!(runs(&mut world), "once job last ");
}

#[test]
fn acknowledgement_gives_up_unreadable_state() {
    let mut world = World::new(&[]);
    restart_unreadable(&mut world);
    acknowledge(&mut world);
    assert!(!world.data.join("state.unread-1").exists());
}

#[test]
fn missing_state_is_a_loss_unless_the_directory_is_removed() {
    let mut world = World::new(&[]);
    world.kill();
    FILES.iter().for_each(|name| fs::remove_file(world.data.join(name)).expect("removed"));
    world.start();
    assert_eq!(condition(&world)["reason"], "StateDamaged");

    world.kill();
    fs::remove_dir_all(&world.data).expect("removed");
    world.start();
    assert_eq!(condition(&world)["status"], "False");
}

#[test]
fn loss_of_any_inode_or_directory_block_keeps_secrets() {
    let mut world = World::without_agent(&[]);
    let Some(disk) = Disk::new(&world) else { return };
    world.start();
    world.send("POST", SECRETS, &json!({"metadata": {"name": "db"}, "stringData": {"a": "b"}})).ok();
    world.kill();
    disk.unmount();

    let image = world.path("disk.img");
    let mut blocks: BTreeSet<u64> = debugfs(&image, "blocks /").split_whitespace().flat_map(str::parse).collect();
    for name in FILES.into_iter().chain(["", "state.key", ".state.key.spare"]) {
        let place = debugfs(&image, &format!("imap /{name}"));
        let block = place.split_once("at block ").and_then(|(_, rest)| rest.split(',').next()?.parse().ok());
        blocks.insert(block.expect("a block"));
    }

    let intact = fs::read(&image).expect("an image");
    for block in blocks {
        fs::write(&image, &intact).expect("written");
        let file = fs::File::options().write(true).open(&image).expect("an image");
        file.write_all_at(&[0; 4096], block * 4096).expect("written");
        Command::new("e2fsck").arg("-fy").arg(&image).output().expect("e2fsck runs");
        assert!(disk.mount());

        world.start();
        assert_eq!(world.get(&format!("{SECRETS}/db")).expect("a response").code, 200, "block {block}");
        assert_eq!(condition(&world)["status"], "False", "block {block}");
        world.kill();
        disk.unmount();
    }
}
