//! Slots that the boot loader or the firmware does not start.

use super::board::Board;
use super::{board_and_update, install, stage};
use crate::{Boot, Operation, Phase, Reply, Slot, Slots as _};

/// Returns a board that has committed version 2.0.0, and then has fallen back to 1.0.0.
fn after_fallback() -> Board {
    let (board, _) = board_and_update();
    assert_eq!(board.perform(&install()), Reply::Reboot);
    board.pass_trial();

    board.state().fails_to_load = true;
    assert_eq!(board.reboot(), Boot::Normal);
    assert_eq!((board.version().as_str(), board.status().phase), ("1.0.0", Phase::RolledBack));
    board
}

#[test]
fn temporary_failure_does_not_downgrade() {
    let board = after_fallback();
    assert!(board.status().message.is_some_and(|message| message.contains("slot B is damaged")));
    board.state().served = vec![0; 20_000];
    for operation in [Operation::Reconcile(None), Operation::Cancel, Operation::Switch, install()] {
        assert_ne!(board.perform(&operation), Reply::Reboot);
    }

    assert_eq!(board.reboot(), Boot::Normal);
    assert_eq!((board.version().as_str(), board.status().phase), ("2.0.0", Phase::Committed));
}

#[test]
fn intact_slot_can_be_tried_again() {
    for operation in [install(), Operation::Rollback] {
        let board = after_fallback();
        assert_eq!(board.perform(&operation), Reply::Reboot);
        board.pass_trial();
        assert_eq!(board.version(), "2.0.0");
    }
}

#[test]
fn repair_survives_a_power_cut_at_each_write() {
    for writes in 1..100 {
        let board = after_fallback();
        board.damage_other_slot();
        board.state().writes_left = Some(writes);
        board.perform(&stage());
        let is_complete = board.has_power();

        let selects_damaged = board.committed().expect("a slot") == Slot::B;
        board.state().fails_to_load = selects_damaged;
        assert_eq!(board.reboot(), Boot::Normal);
        assert_eq!(board.perform(&install()), Reply::Reboot, "after {writes} writes");
        board.pass_trial();
        assert_eq!(board.version(), "2.0.0");

        if is_complete {
            return;
        }
    }
    panic!("the installation never completed");
}

#[test]
fn trial_that_does_not_load_is_rolled_back() {
    let (board, _) = board_and_update();
    assert_eq!(board.perform(&install()), Reply::Reboot);
    board.state().fails_to_load = true;
    assert!(matches!(board.reboot(), Boot::RolledBack { .. }));
}

#[test]
fn refusal_of_the_firmware_prevents_every_switch() {
    let (board, _) = board_and_update();
    let refused = Reply::Refused("revoked".into());
    board.state().firmware_error = Some("revoked");
    for operation in [stage(), install(), Operation::InstallFromDrive("/a.huskup".into()), Operation::Switch] {
        assert_eq!(board.perform(&operation), refused);
        assert_eq!(board.reboot(), Boot::Normal);
    }

    board.state().firmware_error = None;
    assert_eq!(board.perform(&Operation::Switch), Reply::Reboot);
    board.pass_trial();
    board.state().firmware_error = Some("revoked");
    assert_eq!(board.perform(&Operation::Rollback), refused);
}
