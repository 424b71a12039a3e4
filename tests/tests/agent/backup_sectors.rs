//! A backup of a card with unreadable blocks.

use std::fs;
use std::path::Path;
use std::process::Command;

use husk_prerequisites::{LOOP_DEVICE, MOUNTS};
use husk_test_support::world::World;
use husk_tests::card::{BLOCK_SIZE, Damage, tool};

use crate::agent::backup_faults::missing;
use crate::agent::workload::path;
use crate::soak::disk::{Disk, output_of};
use crate::soak::site::FUSE;

/// Number of files in a directory. Their long names fill about 15 blocks.
const FILES: usize = 200;

fn mount_card(world: &World) -> Option<Disk> {
    // SAFETY: The call takes no pointers, and affects only this thread and what it starts.
    let is_isolated = unsafe { libc::unshare(libc::CLONE_NEWNS) } == 0;
    let is_possible = MOUNTS.check(is_isolated)
        && LOOP_DEVICE.check(Path::new("/dev/loop-control").exists())
        && FUSE.check(Path::new("/dev/fuse").exists());

    is_possible.then(|| {
        output_of(Command::new("mount").args(["--make-rprivate", "/"]));
        let mut disk = Disk::new(world.data.clone(), 0);
        disk.mount().expect("mounted");
        disk
    })
}

#[test]
fn backup_has_all_but_the_unreadable_blocks() {
    let mut old = World::without_agent(&[]);
    let Some(mut disk) = mount_card(&old) else { return };
    let claim = old.data.join("volumes/a");
    let mut content = vec![1; 100 * BLOCK_SIZE + 7];
    ["small", "large"].iter().for_each(|name| fs::create_dir_all(claim.join(name)).expect("created"));
    fs::write(claim.join("log"), &content).expect("written");
    (0..FILES).for_each(|number| fs::write(claim.join(format!("large/{number:0200}")), "").expect("written"));

    // Block 1 of an indexed directory has the names that are listed first.
    disk.unmount();
    for block in ["log 50", "small 0", "large 1"] {
        let number = output_of(tool("debugfs").args(["-R", &format!("bmap /volumes/a/{block}"), &disk.device]));
        disk.card.medium().damage(number.parse().expect("a block number"), Damage::Unreadable);
    }
    disk.forget_blocks();
    disk.mount().expect("mounted");
    old.start();

    let file = path(&old, "backup.tar.gz");
    let lines = missing(&old, &["backup", "--claims", &file]);
    old.kill();
    assert_eq!(lines.len(), 3, "{lines:?}");
    for text in ["4096 unreadable bytes of \"volumes/a/log\"", "\"volumes/a/small\"", "\"volumes/a/large\""] {
        assert!(lines.iter().any(|line| line.contains(text)), "{text}: {lines:?}");
    }

    let new = World::new(&[]);
    assert_eq!(missing(&new, &["restore", &file]), lines);
    content[50 * BLOCK_SIZE..51 * BLOCK_SIZE].fill(0);
    assert!(fs::read(new.data.join("volumes/a/log")).expect("a file") == content);
    assert!(fs::read_dir(new.data.join("volumes/a/large")).expect("a directory").count() > FILES * 3 / 4);
}
