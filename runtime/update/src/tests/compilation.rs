//! The new system's compiler runs before the switch.

use super::board::{Board, Cache};
use super::{System, install};
use crate::{Install, Operation, Phase, Reply};

fn next_system() -> System {
    let mut new = System::new("2.0.0");
    new.release.engine = "next".into();
    new.release.compiler = true;
    new
}

fn board_with_update() -> Board {
    let new = next_system();
    let board = Board::new(&System::new("1.0.0"));
    board.serve(&new, new.update());
    board
}

fn stage_only() -> Operation {
    let Operation::Install(install) = install() else { panic!("an installation") };
    Operation::Install(Install { stage_only: true, ..install })
}

#[test]
fn modules_are_compiled_before_the_update_counts_as_staged() {
    let board = board_with_update();
    assert_eq!(board.perform(&stage_only()), Reply::Done);

    let state = board.state();
    assert!(state.engines.contains("next"));
    let last: Vec<_> =
        state.published.iter().skip_while(|status| status.message.is_none()).map(|it| it.phase).collect();
    assert_eq!((last.first(), last.last()), (Some(&Phase::Staging), Some(&Phase::Staged)));
    assert!(!state.published.iter().take_while(|status| status.message.is_none()).any(|it| it.phase == Phase::Staged));
}

#[test]
fn switch_compiles_modules_that_arrived_after_staging() {
    let board = board_with_update();
    assert_eq!(board.perform(&stage_only()), Reply::Done);

    board.state().engines.remove("next");
    assert_eq!(board.perform(&Operation::Switch), Reply::Reboot);
    assert!(board.state().engines.contains("next"));
}

#[test]
fn failed_compilation_prevents_the_switch_until_it_succeeds() {
    let board = board_with_update();
    board.state().compiler_error = Some("too costly");
    assert_eq!(board.perform(&install()), Reply::Refused("too costly".into()));
    assert_eq!(board.status().phase, Phase::Failed);
    assert_eq!(board.perform(&Operation::Switch), Reply::Refused("too costly".into()));
    assert_eq!(board.status().phase, Phase::Staged);

    board.state().compiler_error = None;
    assert_eq!(board.perform(&install()), Reply::Reboot);
}

#[test]
fn bundle_replaces_a_failed_compilation() {
    let board = board_with_update();
    board.state().compiler_error = Some("too costly");
    assert_eq!(board.perform(&install()), Reply::Refused("too costly".into()));

    let new = next_system();
    board.serve(&new, new.update_with(None, &["next".into()]));
    assert_eq!(board.perform(&install()), Reply::Reboot);
}

#[test]
fn rollback_needs_no_compiler() {
    let mut old = System::new("1.0.0");
    old.release.compiler = true;
    let new = next_system();
    let board = Board::new(&old);
    board.serve(&new, new.update());
    assert_eq!(board.perform(&install()), Reply::Reboot);
    board.reset(Cache::Kept);
    board.with(|updater| updater.boot().and_then(|_| updater.commit())).expect("committed");

    board.state().engines.remove(&old.release.engine);
    board.state().compiler_error = Some("no memory");
    assert_eq!(board.perform(&Operation::Rollback), Reply::Reboot);
}
