//! A board boots from an ext4 data partition that has no free block or inode.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use husk_prerequisites::LOOP_DEVICE;

use crate::init::board::{Board, sh};
use crate::init::server::{LEASED, Server, leasing, silent};

const READY: &str = "the agent is ready";

/// A mounted file system. The test's first process owns it, because a user namespace cannot mount one.
struct Partition(PathBuf);

impl Partition {
    fn mount_point(owner: u32) -> PathBuf {
        std::env::temp_dir().join(format!("husk-init-partition-{owner}"))
    }

    fn mount() -> Option<Self> {
        let partition = Self(Self::mount_point(std::process::id()));
        let script = r#"mkdir "$0" && /sbin/mke2fs -q -t ext4 -b 4096 -m 0 -N 256 "$0/image" 32M && mount -o loop "$0/image" "$0""#;
        let output = Command::new("sh").args(["-c", script]).arg(&partition.0).output().expect("sh starts");
        LOOP_DEVICE.check(output.status.success()).then_some(partition)
    }
}

impl Drop for Partition {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).output();
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn fill(partition: &Path) {
    let mut names = (0..1000).map(|number| partition.join(number.to_string()));
    assert!(names.any(|name| File::options().append(true).create(true).open(name).is_err()));

    // Writing back releases blocks that were reserved for metadata.
    let script = "for i in 0 1 2; do dd if=/dev/zero bs=4k count=9000 >>$i || sync -f .; done; stat -f -c '%a %d' .";
    assert_eq!(sh(&format!("cd '{}'; {script}", partition.display())), "0 0\n");
}

#[test]
fn agent_starts_and_lease_is_saved() {
    let partition = Partition::mount_point(std::os::unix::process::parent_id());
    let owned = (!partition.exists()).then(Partition::mount);
    if matches!(owned, Some(None)) {
        return;
    }
    let Some(server) = Server::start(leasing(LEASED)) else { return };
    let mut board = Board::boot_in(&partition);
    board.wait_for_console(READY);
    board.wait_for_saved(LEASED);

    board.cut();
    fill(&partition);
    server.set(leasing([10, 7, 0, 8]));
    board.power_on();
    board.wait_for_saved([10, 7, 0, 8]);
    board.wait_for_console(READY);

    board.cut();
    fill(&partition);
    server.set(silent);
    board.power_on();
    board.wait_for_network("10.7.0.8/24");
    board.wait_for_console(READY);

    // A partition that filled up under an earlier version may lack files of init.
    board.cut();
    for name in ["lease-eth0", "messages"] {
        fs::remove_file(board.path(name)).expect("removed");
    }
    fill(&partition);
    server.set(leasing(LEASED));
    board.power_on();
    board.wait_for_network("10.7.0.7/24");
    board.wait_for_console(READY);
}
