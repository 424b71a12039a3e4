//! One hundred power cuts during system updates, through the real U-Boot. After each, the board must boot one whole
//! version with its pods and their data.

use std::process::Stdio;
use std::time::Duration;

use husk_update::{Phase, Status};
use serde_json::json;

use crate::api::CONFIG_MAPS;
use crate::board::{Board, until};
use crate::card::{NEWER, first_version};
use crate::power_loss::{cut_within, observe, random_below, writer_pod};
use crate::workstation::{Workstation, stdout_of};

/// Number of power cuts in each of the four steps.
const POWER_CUTS: usize = 25;
const SETTLE_SECONDS: u32 = 2;
/// The console output of a switch, in order. The empty text stands for the moment of the request.
const SWITCH_MILESTONES: [&str; 5] = ["", "stopping pods", "Restarting system", "husk: booting slot", "init: husk"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Download,
    Write,
    Switch,
    Commit,
}

#[test]
fn cuts_during_download() {
    cut_repeatedly(Step::Download);
}

#[test]
fn cuts_during_write() {
    cut_repeatedly(Step::Write);
}

#[test]
fn cuts_during_switch() {
    cut_repeatedly(Step::Switch);
}

#[test]
fn cuts_during_commit() {
    cut_repeatedly(Step::Commit);
}

fn cut_repeatedly(step: Step) {
    let mut writer = writer_pod("writer");
    writer["spec"]["terminationGracePeriodSeconds"] = 1.into();
    let mut board = Board::with_slots(Workstation::with(&[writer]), 150, SETTLE_SECONDS);
    let versions = [first_version(), NEWER[0].to_owned(), NEWER[1].to_owned()];
    for version in &versions {
        board.workstation.full_update(version, &[]);
    }
    let urls = versions.each_ref().map(|version| board.serve_update(version, u32::MAX.into()));
    board.power_on();
    let (mut before, mut status) = (observe(&board, "writer-husk"), board.update_status());
    for round in 0..POWER_CUTS {
        let note = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("note-{round}")}});
        board.request("POST", CONFIG_MAPS, Some(&note)).ok();
        let (running, index) = (status.version.to_string(), choose_target(step, &status, &versions));
        let (target, install) = (&versions[index], format!("install {} --allow-downgrade --stage-only", urls[index]));
        match step {
            Step::Download | Step::Write => cut_installation(&mut board, step, &install, round),
            Step::Switch | Step::Commit => cut_trial(&mut board, step, &install, round),
        }
        let was_committed = board.console().contains(&format!("update: committed {target}"));

        board.power_on();
        // A trial that had been requested before the cut takes place now.
        status = until("the end of any trial", || Some(board.update_status()).filter(|it| it.phase != Phase::Trial));
        let version = status.version.to_string();
        println!("cut {round}: from {running} to {target}, now {version} ({})", status.phase);
        let allowed = match step {
            Step::Download | Step::Write => vec![&running],
            _ if was_committed => vec![target],
            _ => vec![&running, target],
        };
        assert!(allowed.contains(&&version), "{status:?}");
        board.assert_slot_holds(status.slot, &version);
        let after = observe(&board, "writer-husk");
        assert!(
            after.uid == before.uid && after.numbers.first() >= before.numbers.last(),
            "{before:?}, then {after:?}"
        );
        let own = format!("{CONFIG_MAPS}?fieldSelector=metadata.name!=kube-root-ca.crt");
        assert_eq!(board.request("GET", &own, None).ok()["items"].as_array().map(Vec::len), Some(round + 1));
        assert!(!board.console().contains("e2fsck"), "a power cut damaged the data partition");
        before = after;
    }

    // The board can still be updated.
    let (index, position) = (choose_target(Step::Commit, &status, &versions), board.console().len());
    stdout_of(&mut board.update(&format!("install {} --allow-downgrade", urls[index])));
    wait_after(&board, position, &format!("update: committed {}", versions[index]));
}

/// Returns the index of the next version to install. One that is in the other slot needs no download and no write.
fn choose_target(step: Step, status: &Status, versions: &[String]) -> usize {
    let other = status.other_version.as_ref().map(ToString::to_string);
    let wants_other = matches!(step, Step::Switch | Step::Commit) && other.is_some();
    let is_suitable =
        |version: &String| *version != status.version.to_string() && (Some(version) == other.as_ref()) == wants_other;
    versions.iter().position(is_suitable).expect("one of three versions")
}

/// Cuts the power when a random part of the download or of the slot has been written.
fn cut_installation(board: &mut Board, step: Step, install: &str, round: usize) {
    // Every other download starts from the beginning. The others resume.
    if step == Step::Download && round.is_multiple_of(2) {
        stdout_of(&mut board.update("cancel"));
    }
    let mut client = board.update(install).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("husk");
    let (phase, percent) = (if step == Step::Write { Phase::Staging } else { Phase::Downloading }, random_below(100));
    // The timeout applies to each of the two waits.
    for percent in [0, percent] {
        until("the progress of the update", || {
            let status = board.update_status();
            let progress = status.bytes_done.zip(status.bytes_total).filter(|_| status.phase == phase);
            let is_reached = progress.is_some_and(|(done, total)| done * 100 >= total * percent);
            let is_past = phase == Phase::Downloading && status.phase == Phase::Staging;
            let exit = client.try_wait().expect("a status");
            assert!(exit.is_none_or(|exit| exit.success()), "{status:?}");
            (is_reached || is_past || exit.is_some()).then_some(())
        });
    }
    cut_within(board, Duration::from_millis(200));
    let _ = client.kill();
    client.wait().expect("a status");
}

/// Stages an update, switches to it, and cuts the power during the reboot or around the commit.
fn cut_trial(board: &mut Board, step: Step, install: &str, round: usize) {
    stdout_of(&mut board.update(install));
    let position = board.console().len();
    let mut client = board.update("switch").stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("husk");
    if step == Step::Switch {
        let milestone = SWITCH_MILESTONES[round % SWITCH_MILESTONES.len()];
        wait_after(board, position, milestone);
        // The switch verifies the slot before it changes the boot state.
        cut_within(board, Duration::from_millis(if milestone.is_empty() { 5000 } else { 300 }));
    } else {
        wait_after(board, position, "update: trying");
        board.wait_for_sequence(&[]);
        until("a healthy trial", || {
            let status = board.update_status();
            let is_healthy = status.message.is_some_and(|message| message.contains("all checks pass"));
            (is_healthy || status.phase == Phase::Committed).then_some(())
        });
        cut_within(board, 2 * Duration::from_secs(SETTLE_SECONDS.into()));
    }
    let _ = client.kill();
    client.wait().expect("a status");
}

/// Waits until the console contains `text` after its first `position` bytes.
fn wait_after(board: &Board, position: usize, text: &str) {
    until(text, || board.console().get(position..)?.contains(text).then_some(()));
}
