//! System updates that succeed, through the real U-Boot. Use `--nocapture` to print the measurements.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use husk_slots::layout::{DATA_START, PartitionTable, slot_range};
use husk_tests::tutorial::Tutorial;
use husk_update::{Phase, Slot};
use serde_json::{Value, json};

use crate::boards::api::app;
use crate::boards::board::{Board, until};
use crate::boards::card::{NEWER, first_version, release};
use crate::boards::kind::BOARD_SPEC;
use crate::boards::workstation::{Workstation, idle_pod, script, stdout_of};

/// The versions in the tutorial.
const OLD: &str = "1.0.0";
const NEW: &str = "1.1.0";

/// Returns a pod that records when it starts and when it stops.
fn timekeeper() -> Value {
    let record = "date +%s >> /books/times";
    let mut pod = script("shell", &format!("trap '{record}; exit 0' TERM; {record}; while true; do sleep 1; done"));
    pod["spec"]["restartPolicy"] = "Always".into();
    pod
}

fn assert_status(board: &Board, version: &str, slot: Slot, phase: Phase) {
    let status = board.update_status();
    assert_eq!((status.version.to_string().as_str(), status.slot, status.phase), (version, slot, phase), "{status:?}");
}

/// Does the work of the tutorial's `cargo xtask boards` commands with the image that is already built. Returns the running
/// board.
fn start_tutorial_board(tutorial: &Tutorial) -> Board {
    let mut board = Board::with_slots(Workstation::with(&[timekeeper()]), 150, 3);
    let workstation = &board.workstation;
    workstation.full_update(OLD, &[]);
    workstation.slot_image(NEW, &[]);
    let delta = workstation.sign(&release(NEW), Some(OLD));
    println!("a delta that changes only the version has {delta}");
    assert!(delta.size < delta.image_size / 100);

    let image = fs::read(workstation.path(&format!("{OLD}.img"))).expect("an image");
    let card = File::options().write(true).open(workstation.path("card.img")).expect("a card");
    card.write_all_at(&image, slot_range(Slot::A).start).expect("written");

    let output = tutorial.path("target/boards/virt-aarch64");
    fs::create_dir_all(&output).expect("a directory");
    fs::copy(board.remote_kubeconfig(), output.join("kubeconfig")).expect("copied");
    let delta = output.join(format!("virt-aarch64-{NEW}-from-{OLD}.huskup"));
    fs::copy(workstation.path(&format!("{NEW}.huskup")), delta).expect("copied");

    board.power_on();
    board
}

/// Follows the tutorial, and cuts the power after the commit.
#[test]
fn delta_is_staged_tried_and_committed() {
    let mut tutorial = Tutorial::open("docs/guide/updates.md#a-walk-through", &husk_test_support::husk::command());
    tutorial.skip("cargo xtask boards");
    let mut board = start_tutorial_board(&tutorial);
    let before = board.wait_until_ready("shell-husk");

    tutorial.run_through("--stage-only");
    assert_status(&board, OLD, Slot::A, Phase::Staged);
    assert_eq!(app(&board.wait_until_ready("shell-husk"))["restartCount"], 0, "staging disturbed the pod");

    tutorial.run_through("husk update switch");
    board.wait_for_sequence(&["husk: booting slot b", "update: trying", "update: committed"]);
    tutorial.run_through("husk update status");
    assert_eq!(board.wait_until_ready("shell-husk")["metadata"]["uid"], before["metadata"]["uid"]);
    let [_, stopped, started] = until("three times", || {
        let times = stdout_of(&mut board.kubectl(&["exec", "shell-husk", "--", "cat", "/books/times"]));
        <[i64; 3]>::try_from(times.lines().map(|line| line.parse().expect(line)).collect::<Vec<i64>>()).ok()
    });
    println!("the pod was down for {} s", started - stopped);

    board.cut();
    board.power_on();
    assert_status(&board, NEW, Slot::B, Phase::Committed);
    board.assert_slot_holds(Slot::B, NEW);

    board.wait_until_ready("shell-husk");
    tutorial.run_through("husk update rollback");
    board.wait_for_sequence(&["husk: booting slot a", "update: committed"]);
    assert_eq!(board.wait_until_ready("shell-husk")["metadata"]["uid"], before["metadata"]["uid"]);
    tutorial.finish();
}

#[test]
fn download_resumes_and_rollback_returns() {
    let mut board = Board::with_slots(Workstation::with(&[idle_pod("bundled")]), 150, 3);
    let full = board.workstation.full_update(NEWER[0], &[]);
    println!("a full update has {full}");
    let url = board.serve_update(NEWER[0], full.size / 3);
    board.power_on();
    board.wait_until_ready("bundled-husk");
    stdout_of(&mut board.update(&format!("install {url}")));
    board.wait_for_sequence(&["husk: booting slot b", "update: committed"]);
    let offsets = fs::read_to_string(board.workstation.path("offsets")).expect("requests");
    assert!(offsets.lines().filter(|offset| *offset != "0").count() >= 2, "{offsets}");

    board.wait_until_ready("bundled-husk");
    stdout_of(&mut board.update("rollback"));
    board.wait_for_sequence(&["husk: booting slot b", "husk: booting slot a", "update: committed"]);
    assert_status(&board, &first_version(), Slot::A, Phase::Committed);
    board.wait_until_ready("bundled-husk");
}

#[test]
fn card_from_the_kit_is_updated() {
    crate::boards::kit::assert_updates(Board::use_u_boot);
}

#[test]
fn usb_drive_installs_once() {
    let mut board = Board::with_slots(Workstation::with(&[idle_pod("bundled")]), 150, 3);
    board.workstation.delta_update(NEWER[0], &[]);
    let (dir, file) = (board.workstation.path(""), format!("{}.huskup", NEWER[0]));
    stdout_of(Command::new("mformat").args(["-C", "-T", "32768", "-i", "stick", "::"]).current_dir(&dir));
    stdout_of(Command::new("mmd").args(["-i", "stick", "::husk"]).current_dir(&dir));
    stdout_of(Command::new("mcopy").args(["-i", "stick", &file, "::husk"]).current_dir(&dir));
    board.add_args("-device qemu-xhci -drive file=stick,format=raw,if=none,id=stick -device usb-storage,drive=stick");
    board.power_on();
    board.wait_for_sequence(&["husk: booting slot a", "husk: booting slot b", "update: committed"]);
    board.wait_for_sequence(&["husk: booting slot b", "safe to unplug"]);
    assert_status(&board, NEWER[0], Slot::B, Phase::Committed);
    board.wait_until_ready("bundled-husk");
}

#[test]
fn card_of_release_1_keeps_its_data() {
    // Release 1 has a boot partition from 4 MiB, and the data partition as its second one.
    let mut table = *PartitionTable::with_slots().as_sector();
    table.copy_within(494..510, 462);
    table[478..510].fill(0);
    table[454..462].copy_from_slice(&[8192_u32.to_le_bytes(), 262_144_u32.to_le_bytes()].concat());
    let mut board = Board::new(Workstation::with(&[idle_pod("bundled")]));
    // The card is larger than the image, so its file system outgrows the partition that the new table specifies.
    let card = board.workstation.card(&table, 2 << 30);
    board.card = Some(card.clone());
    board.power_on();
    board.wait_until_ready("bundled-husk");
    board.create(&idle_pod("applied"));
    let before = board.wait_until_ready("applied");
    assert_eq!(board.request("GET", "/husk/update", None).code, 404);
    board.power_off();

    let system = fs::read(&BOARD_SPEC.u_boot.system).expect("a system image");
    assert_eq!(system.len() as u64, DATA_START);
    File::options().write(true).open(card).and_then(|card| card.write_all_at(&system, 0)).expect("written");
    board.use_u_boot();
    board.power_on();
    let after = board.wait_until_ready("applied");
    assert_eq!((&after["metadata"]["uid"], &app(&after)["restartCount"]), (&before["metadata"]["uid"], &json!(1)));
    assert_status(&board, &first_version(), Slot::A, Phase::Idle);
    assert!(!board.console().contains("e2fsck"));
}
