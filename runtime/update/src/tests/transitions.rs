//! Tests of staging, switching, committing and rolling back.

use super::board::{Board, Cache};
use super::{System, board_and_update, install, message, request, stage};
use crate::{Baseline, Boot, Files, Install, Operation, Phase, Reply, Slot, Slots};

#[test]
fn update_passes_through_all_phases() {
    let (board, _) = board_and_update();
    assert_eq!(board.reboot(), Boot::Normal);
    assert_eq!(board.perform(&stage()), Reply::Done);
    assert_eq!((board.reboot(), board.version().as_str()), (Boot::Normal, "1.0.0"));
    assert_eq!(board.perform(&Operation::Switch), Reply::Reboot);
    board.pass_trial();
    let mut phases: Vec<String> = board.state().published.iter().map(|status| status.phase.to_string()).collect();
    phases.dedup();
    assert_eq!(phases, ["Idle", "Downloading", "Staging", "Staged", "Switching", "Trial", "Committed"]);
    let status = board.status();
    let writes = board.state().writes;
    assert_eq!((status.slot, status.other_version), (Slot::B, "1.0.0".parse().ok()));
    assert_eq!((board.reboot(), board.version().as_str()), (Boot::Normal, "2.0.0"));
    assert_eq!(board.state().writes, writes);
}

#[test]
fn trial_gets_health_from_before_switch() {
    let (board, _) = board_and_update();
    assert_eq!(board.perform(&stage()), Reply::Done);
    board.state().health.checks.uplink = true;
    assert_eq!(board.perform(&Operation::Switch), Reply::Reboot);
    let expected = Baseline::new(&board.state().health);
    assert_eq!(board.reboot(), Boot::Trial(expected));
}

#[test]
fn reset_during_trial_rolls_back() {
    let (board, _) = board_and_update();
    assert_eq!(board.perform(&install()), Reply::Reboot);
    assert!(matches!(board.reboot(), Boot::Trial(_)));
    assert!(matches!(board.reboot(), Boot::RolledBack { reason, .. } if reason.contains("was reset")));
    assert_eq!((board.reboot(), board.status().phase), (Boot::Normal, Phase::RolledBack));
    assert_eq!(board.version(), "1.0.0");
    assert_eq!(board.perform(&Operation::Switch), Reply::Reboot);
}

#[test]
fn requested_rollback_prevents_commit() {
    let (board, _) = board_and_update();
    assert_eq!(board.perform(&install()), Reply::Reboot);
    board.reboot();
    assert_eq!(board.perform(&Operation::Rollback), Reply::Reboot);
    assert!(board.with(|updater| updater.commit()).is_err());
    assert!(matches!(board.reboot(), Boot::RolledBack { reason, .. } if reason == "a rollback was requested"));
}

#[test]
fn slots_are_frozen_from_switch_to_commit() {
    let (board, _) = board_and_update();
    assert_eq!(board.perform(&install()), Reply::Reboot);
    let third = System::new("3.0.0");
    board.serve(&third, third.update());
    let upload = Operation::Upload { offset: 0, allow_downgrade: false };
    for phase in [Phase::Switching, Phase::Trial] {
        for operation in [install(), upload.clone(), Operation::Switch, Operation::Cancel] {
            assert!(matches!(board.perform(&operation), Reply::Conflict(_)), "{operation:?}");
            assert_eq!(board.status().phase, phase);
        }
        board.reboot();
    }
}

#[test]
fn rollback_needs_previous_version() {
    let (board, _) = board_and_update();
    assert!(message(board.perform(&Operation::Rollback)).contains("no previous version"));
    assert_eq!(board.perform(&stage()), Reply::Done);
    assert!(message(board.perform(&Operation::Rollback)).contains("no previous version"));
}

#[test]
fn rollback_is_refused_across_data_formats() {
    let (board, mut new) = board_and_update();
    (new.release.data_format, new.image[0]) = (new.release.data_format + 1, !new.image[0]);
    board.serve(&new, new.update());
    assert_eq!(board.perform(&install()), Reply::Reboot);
    board.pass_trial();
    assert!(message(board.perform(&Operation::Rollback)).contains("cannot read the newer format"));
}

#[test]
fn cancel_discards_staged_update() {
    let (board, _) = board_and_update();
    assert_eq!(board.perform(&stage()), Reply::Done);
    assert_eq!((board.perform(&Operation::Cancel), board.status().phase), (Reply::Done, Phase::Idle));
    assert!(message(board.perform(&Operation::Switch)).contains("no update is staged"));
}

#[test]
fn node_request_is_carried_out_once() {
    let (board, _) = board_and_update();
    let reconcile = Operation::Reconcile(Some(request()));
    assert_eq!(board.perform(&reconcile), Reply::Reboot);
    for phase in [Phase::Trial, Phase::RolledBack] {
        board.reboot();
        assert_eq!((board.perform(&reconcile), board.status().phase), (Reply::Done, phase));
    }
    assert_eq!(board.perform(&Operation::Reconcile(None)), Reply::Done);
    assert_eq!(board.perform(&reconcile), Reply::Reboot);
}

#[test]
fn node_switches_without_the_server() {
    let (board, _) = board_and_update();
    let reconcile = |stage_only| board.perform(&Operation::Reconcile(Some(Install { stage_only, ..request() })));
    assert_eq!(reconcile(true), Reply::Done);
    board.reboot();
    board.state().served.clear();
    assert_eq!(reconcile(false), Reply::Reboot);
    board.pass_trial();
    assert_eq!((reconcile(false), board.version().as_str()), (Reply::Done, "2.0.0"));
}

#[test]
fn node_does_not_switch_to_another_update() {
    let (board, requested) = board_and_update();
    let reconcile = |stage_only| board.perform(&Operation::Reconcile(Some(Install { stage_only, ..request() })));
    assert_eq!(reconcile(true), Reply::Done);
    let other = System::new("3.0.0");
    board.serve(&other, other.update());
    assert_eq!(board.perform(&stage()), Reply::Done);
    board.serve(&requested, requested.update());
    assert_eq!(reconcile(false), Reply::Reboot);
    board.pass_trial();
    assert_eq!(board.version(), "2.0.0");
}

#[test]
fn drive_cannot_cause_reboot_loop() {
    let (board, _) = board_and_update();
    let from_drive = Operation::InstallFromDrive("/drive/husk/a.huskup".into());
    for _ in 0..3 {
        assert_eq!(board.perform(&from_drive), Reply::Reboot);
        board.reboot();
        board.reboot();
    }
    assert!(message(board.perform(&from_drive)).contains("rolled back 3 times"));
}

/// Returns a board whose trial has failed, because its record was lost.
fn after_lost_record() -> Board {
    let (board, _) = board_and_update();
    assert_eq!(board.perform(&install()), Reply::Reboot);
    for name in ["state.json", "state.json.copy"] {
        Files::append(&board, name, b"damaged").expect("written");
    }
    board.reset(Cache::Kept);
    board.with(|updater| updater.fail_trial(&updater.boot().expect_err("no record").to_string())).expect("recorded");
    board
}

#[test]
fn trial_without_record_rolls_back() {
    let board = after_lost_record();
    assert!(
        matches!(board.reboot(), Boot::RolledBack { reason, .. } if reason.contains("record of the trial is lost"))
    );
    assert_eq!(board.version(), "1.0.0");
}

#[test]
fn boot_loader_that_does_not_return_causes_no_loop() {
    let board = after_lost_record();
    board.boot_once(Slot::B).expect("written");
    board.pass_trial();
    assert_eq!(Slots::committed(&board).expect("a slot"), Slot::B);
}

#[test]
fn flashing_again_resets_record() {
    let (board, _) = board_and_update();
    assert_eq!(board.perform(&install()), Reply::Reboot);
    board.pass_trial();
    Slots::commit(&board, Slot::A).expect("written");
    assert_eq!(board.reboot(), Boot::Normal);
    assert_eq!((board.status().phase, board.status().other_version), (Phase::Idle, None));
}

#[test]
fn switch_of_dead_worker_is_published() {
    let (board, _) = board_and_update();
    assert_eq!(board.perform(&install()), Reply::Reboot);
    board.state().published.clear();
    assert!(message(board.perform(&Operation::Cancel)).contains("about to reboot"));
    assert_eq!(board.status().phase, Phase::Switching);
}

#[test]
fn trial_survives_an_unreadable_record() {
    let (board, _) = board_and_update();
    assert_eq!(board.perform(&install()), Reply::Reboot);

    board.state().read_errors = ("state.json", usize::MAX);
    board.pass_trial();
    assert_eq!(board.status().other_version, "1.0.0".parse().ok());
}

#[test]
fn unreadable_download_is_retried_and_then_fetched_again() {
    for (errors, attempts) in [(5, 1), (6, 2)] {
        let (board, _) = board_and_update();
        board.state().read_errors = ("download", errors);

        assert_eq!((1..=2).find(|_| board.perform(&stage()) == Reply::Done), Some(attempts));
        assert_eq!(board.state().requested_offsets.len(), attempts);
    }
}
