//! The data partition grows to fill its card, and is repaired after errors.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::time::Duration;

use husk_slots::layout::{DATA_START, PartitionTable};
use husk_tests::card::{Card, Damage};

use crate::boards::board::{Board, READY, until};
use crate::boards::nbd::Export;
use crate::boards::workstation::{Workstation, idle_pod, stdout_of};

#[test]
fn partition_grows_to_fill_the_card() {
    const SIZE: u64 = 1536 << 20;
    let mut board = Board::new(Workstation::with(&[idle_pod("bundled")]));
    let card = board.workstation.card(PartitionTable::with_slots().as_sector(), SIZE);
    board.card = Some(card.clone());
    board.power_on();
    board.wait_until_ready("bundled-husk");
    board.power_off();
    let partition = format!("{}?offset={DATA_START}", card.display());
    let report = stdout_of(Command::new("/sbin/e2fsck").args(["-fn", &partition]));
    assert!(report.contains(&format!("/{} blocks", (SIZE - DATA_START) / 4096)), "{report}");
}

#[test]
fn unmountable_partition_is_repaired() {
    let workstation = Workstation::with(&[idle_pod("bundled")]);
    // Overwrite the group descriptors. A file system of this size has a copy of them.
    let partition = File::options().write(true).open(workstation.partition_with_size("256M")).expect("a partition");
    partition.write_all_at(&[0x5a; 4096], 4096).expect("written");
    let mut board = Board::new(workstation);
    board.power_on();
    board.wait_for_console(": repaired");
    board.wait_until_ready("bundled-husk");
    board.power_off();
    assert!(board.workstation.debugfs("cat messages").contains("e2fsck"));
}

#[test]
fn recurring_damage_causes_no_reboot_loop() {
    // The agent must be able to start within this time.
    const REBOOT_SECONDS: u64 = 25;
    let workstation = Workstation::with(&[idle_pod("bundled")]);
    workstation
        .write("data/board.yaml", format!("watchdog: {{timeoutSeconds: 45, rebootAfterSeconds: {REBOOT_SECONDS}}}"));
    // The last three boots have repaired the partition, and the kernel has since found another error.
    workstation.write("data/repairs", "3 0\n");
    stdout_of(Command::new("/sbin/debugfs").args(["-w", "-R", "ssv state 3"]).arg(workstation.partition()));
    let mut board = Board::new(workstation);
    board.power_on();
    board.wait_for_console("damaged again after 3 repairs");
    board.wait_until_ready("bundled-husk");
    let is_reported = || board.request("GET", "/api/v1/nodes/husk", None).body.contains("ReadonlyFilesystem");
    until("the Node's condition", || is_reported().then_some(()));
    std::thread::sleep(Duration::from_secs(REBOOT_SECONDS + 3));
    assert!(!board.console().contains("stopping pods"));
}

/// Boots a board whose `board.yaml` is unreadable until init prints `message`. Returns the number of reboots after which
/// the file applies.
fn reboots_after_read_errors(message: &str) -> usize {
    const BLOCK: usize = 4096;
    let workstation = Workstation::with(&[idle_pod("bundled")]);
    workstation.write("data/board.yaml", "hostname: pump\nwatchdog: {timeoutSeconds: 45}");
    let block: usize = workstation.debugfs("bmap board.yaml 0").trim().parse().expect("a block number");

    let card = Card::from_image(&workstation.partition(), 0);
    let content = card.medium().read(block * BLOCK, BLOCK).expect("a healthy card");
    card.medium().damage(block, Damage::Unreadable);

    let export = Export::start(card.clone());
    let mut board = Board::new(workstation);
    board.card = Some(export.url().into());
    board.power_on();
    board.wait_for_console(message);

    card.medium().write(block * BLOCK, &content).expect("a writable card");
    let has_name =
        || board.try_request("GET", "/api/v1/nodes/pump", None).filter(|node| node.body.contains("nodeInfo"));
    until("the configured host name", has_name);
    board.wait_until_ready("bundled-pump");
    board.console().matches("stopping pods and shutting down").count()
}

#[test]
fn boot_waits_for_unreadable_settings() {
    assert_eq!(reboots_after_read_errors("board.yaml: unreadable; waiting"), 0);
}

#[test]
fn late_settings_cause_one_reboot() {
    assert_eq!(reboots_after_read_errors(READY), 1);
}
