//! Power cuts during an update, as in [`crate::boards::update_cuts`], through both kinds of firmware. The firmware writes the
//! boot state too. `HUSK_POWER_CUTS` sets another number of cuts.

use std::fs::{self, File};

use husk_update::{Phase, Slot};
use serde_json::json;

use super::has_u_boot;
use crate::boards::api::CONFIG_MAPS;
use crate::boards::board::{Board, READY};
use crate::boards::kit::VERSIONS;
use crate::boards::power_loss::{observe, random_below, writer_pod};
use crate::boards::update_cuts::copy_card;
use crate::boards::workstation::{Workstation, stdout_of};
use crate::boards::write_log::{PLAIN_WRITES, WriteLog};

const POWER_CUTS: usize = 24;
const POD: &str = "writer-husk";

#[test]
fn cuts_leave_one_whole_version_through_edk2() {
    assert_survives(|_| ());
}

#[test]
fn cuts_leave_one_whole_version_through_u_boot() {
    if has_u_boot() {
        assert_survives(Board::use_u_boot);
    }
}

fn assert_survives(choose_firmware: fn(&mut Board)) {
    let workstation = Workstation::new();
    let mut writer = writer_pod("writer");
    writer["spec"]["terminationGracePeriodSeconds"] = 1.into();
    let mut description = workstation.describe(&[writer]);
    description["config"] = json!({"husk": {"allowedHostPaths": ["/proc", "/sys"]}});
    let mut board = Board::from_description(workstation, &description);
    let delta = board.workstation.build_delta(&description, VERSIONS[0], VERSIONS[1]);

    let card = board.card.clone().expect("a card");
    let original = board.workstation.path("original.img");
    let path = board.workstation.path("writes");
    copy_card(&card, &original);
    board.workstation.write("writes", "");
    board.write_log = Some(path.clone());
    board.add_args(PLAIN_WRITES);
    choose_firmware(&mut board);
    board.power_on();

    let before = observe(&board, POD);
    let note = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "note"}});
    board.request("POST", CONFIG_MAPS, Some(&note)).ok();
    let log_size = || fs::metadata(&path).expect("a log").len();
    let started = log_size();
    stdout_of(&mut board.update(&format!("install {delta} --stage-only")));
    let staged = log_size();
    stdout_of(&mut board.update("switch"));
    board.wait_for_api_after("update: committed", 1);
    let committed = log_size();
    board.power_off();
    board.write_log = None;

    let partitions = board.partitions();
    let states = partitions.states.clone().expect("a UEFI card");
    let log =
        WriteLog::read(&path).with_layout(states[0].range.start..states[1].range.end, partitions.data.range.start);
    assert_eq!(log.writes_to(partitions.slot(Slot::A).range.clone()), [0; 0], "the running system was written to");
    let [started, staged, committed] = [started, staged, committed].map(|size| log.requests_at(size));

    // Half of the cuts tear a write of the boot state. The first one follows the commit.
    let state_writes = log.writes_to(states[0].range.start..states[1].range.end);
    let count = std::env::var("HUSK_POWER_CUTS").map_or(POWER_CUTS, |count| count.parse().expect("a number"));
    let spread = |part: usize, length: usize| (part * length + random_below(length as u64) as usize) / count;
    for part in 0..count {
        let cut = match part {
            0 => committed,
            _ if part % 2 == 0 => started + spread(part, committed - started),
            _ => state_writes[spread(part, state_writes.len())],
        };
        copy_card(&original, &card);
        log.replay(&File::options().write(true).open(&card).expect("a card"), cut);
        board.power_on();
        board.wait_for_api_after(READY, 1);
        if board.console().contains("update: trying") {
            board.wait_for_console("update: committed");
        }

        let status = board.update_status();
        println!("cut at request {cut}: version {}, {}", status.version, status.phase);
        let is_new = status.version.to_string() == VERSIONS[1];
        assert_eq!(status.slot, if is_new { Slot::B } else { Slot::A });
        assert!(if is_new { cut >= staged } else { cut < committed }, "cut at {cut}: {status:?}");

        let pod = observe(&board, POD);
        assert!(pod.uid == before.uid && pod.numbers[0] >= before.numbers[0], "cut at {cut}: {pod:?}");
        assert_eq!(board.request("GET", &format!("{CONFIG_MAPS}/note"), None).code, 200);

        // A torn boot state must not block the next attempt.
        if part % 8 == 3 && !is_new {
            stdout_of(&mut board.update(&format!("install {delta}")));
            board.wait_for_api_after("update: committed", 1);
            board.assert_update_status(VERSIONS[1], Slot::B, Phase::Committed);
        }
        board.cut();
    }
}
