//! Cuts the power after every write of an update. [`Board::release`] checks that each boot finds a complete image.

use super::board::{Board, Cache};
use super::{Rng, System, install, request};
use crate::{Boot, Operation, Phase, Reply, Slots as _};

const CACHES: [Cache; 3] = [Cache::Lost, Cache::Kept, Cache::Torn];
/// The version that fails its trial.
const BROKEN: &str = "6.6.6";

/// Runs the board from its boot until it is idle or the power fails. `operation` is performed at most once.
fn run(board: &Board, mut operation: Option<&Operation>) {
    for _ in 0..3 {
        let reboots = board.with(|updater| match updater.boot() {
            Ok(Boot::Trial(_)) if updater.release.version.to_string() == BROKEN => updater.fail_trial("broken").is_ok(),
            Ok(Boot::Trial(_)) => {
                assert!(updater.commit().is_ok() || !board.has_power());
                false
            }
            Ok(_) => operation.take().is_some_and(|operation| updater.perform(operation, &[], &|| ()) == Reply::Reboot),
            Err(error) => {
                assert!(!board.has_power(), "{error}");
                false
            }
        });
        if !reboots || !board.has_power() {
            return;
        }
        let writes_left = board.state().writes_left;
        board.reset(Cache::Kept);
        board.state().writes_left = writes_left;
    }
    panic!("the board reboots in a loop");
}

/// Calls `check` with a board that has recovered from a power cut, for each write of `operation` and each kind of cut.
fn cut_after_each_write(new_board: impl Fn() -> Board, operation: &Operation, check: impl Fn(&Board)) {
    let board = new_board();
    let before = board.state().writes;
    run(&board, Some(operation));
    let writes = board.state().writes - before;
    assert!(writes >= 10, "{writes}");
    for (cut, cache) in (1..=writes).flat_map(|cut| CACHES.map(|cache| (cut, cache))) {
        let board = new_board();
        board.state().writes_left = Some(cut);
        run(&board, Some(operation));
        assert!(!board.has_power(), "cut {cut}");
        board.reset(cache);
        run(&board, None);
        let status = board.status();
        assert_eq!(board.committed().expect("a slot"), board.running(), "cut {cut}, {cache:?}");
        assert!(!matches!(status.phase, Phase::Trial | Phase::Switching), "cut {cut}, {cache:?}");
        if status.phase == Phase::Committed {
            assert_eq!(status.target, Some(status.version), "cut {cut}, {cache:?}");
        }
        check(&board);
    }
}

/// Returns a constructor of boards that run version 1.0.0 and are served `file`.
fn serving(new: &System, file: Vec<u8>) -> impl Fn() -> Board {
    let (old, new) = (System::new("1.0.0"), new.clone());
    move || {
        let board = Board::new(&old);
        board.serve(&new, file.clone());
        board
    }
}

fn retry_reaches_version_2(board: &Board) {
    run(board, Some(&install()));
    assert_eq!((board.version().as_str(), board.status().phase), ("2.0.0", Phase::Committed));
    board.reset(Cache::Lost);
    assert_eq!(board.version(), "2.0.0");
}

#[test]
fn full_update_survives_every_cut() {
    let new = System::new("2.0.0");
    cut_after_each_write(serving(&new, new.update()), &install(), retry_reaches_version_2);
}

#[test]
fn delta_with_code_survives_every_cut() {
    let mut new = System::new("2.0.0");
    new.release.engine = "next".into();
    let file = new.update_with(Some(&System::new("1.0.0")), &[b"next".to_vec()]);
    cut_after_each_write(serving(&new, file), &install(), retry_reaches_version_2);
}

#[test]
fn broken_update_is_never_committed() {
    let new = System::new(BROKEN);
    let operation = Operation::Reconcile(Some(request()));
    cut_after_each_write(serving(&new, new.update_with(Some(&System::new("1.0.0")), &[])), &operation, |board| {
        assert_eq!(board.version(), "1.0.0");
        run(board, Some(&operation));
        assert_eq!((board.version().as_str(), board.status().phase), ("1.0.0", Phase::RolledBack));
        assert_eq!(board.perform(&operation), Reply::Done);
    });
}

#[test]
fn half_written_slot_is_no_rollback_target() {
    let (second, third) = (System::new("2.0.0"), System::new("3.0.0-rc.1"));
    let (first_board, file) = (serving(&second, second.update()), third.update_with(Some(&second), &[]));
    let new_board = || {
        let board = first_board();
        run(&board, Some(&install()));
        board.serve(&third, file.clone());
        board
    };
    cut_after_each_write(new_board, &install(), |board| {
        run(board, Some(&Operation::Rollback));
        assert_eq!(board.committed().expect("a slot"), board.running());
        assert_eq!(board.status().version, board.release().version);
    });
}

#[test]
fn rollback_survives_every_cut() {
    let new = System::new("2.0.0");
    let first_board = serving(&new, new.update());
    let new_board = || {
        let board = first_board();
        run(&board, Some(&install()));
        board
    };
    cut_after_each_write(new_board, &Operation::Rollback, |board| {
        if board.version() == "2.0.0" {
            run(board, Some(&Operation::Rollback));
        }
        assert_eq!(board.version(), "1.0.0");
    });
}

#[test]
fn update_converges_under_repeated_cuts() {
    let (new, mut rng) = (System::new("2.0.0"), Rng(9));
    let new_board = serving(&new, new.update());
    for _ in 0..20 {
        let board = new_board();
        for _ in 0..10 {
            board.state().writes_left = Some(1 + rng.below(20));
            run(&board, Some(&install()));
            board.reset(CACHES[rng.below(CACHES.len())]);
        }
        run(&board, None);
        retry_reaches_version_2(&board);
    }
}
