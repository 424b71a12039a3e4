//! Tests of downloads and uploads over links that fail.

use std::time::Duration;

use super::board::{Board, Cache};
use super::{System, board_and_update, install, message, request};
use crate::{Files as _, Install, Operation, Phase, Reply};

fn upload(board: &Board, offset: usize, bytes: &[u8]) -> Reply {
    let operation = Operation::Upload { offset: offset as u64, allow_downgrade: false };
    board.with(|updater| updater.perform(&operation, bytes, &|| ()))
}

/// Returns a board whose download has failed after 100,000 bytes.
fn interrupted() -> Board {
    let (board, _) = board_and_update();
    board.state().outage_at = Some(100_000);
    assert!(matches!(board.perform(&install()), Reply::Failed(_)));
    board.state().outage_at = None;
    board.state().requested_offsets.clear();
    board
}

#[test]
fn download_resumes_after_each_cut() {
    let (board, _) = board_and_update();
    board.state().connection_limit = Some(20_000);
    assert_eq!(board.perform(&install()), Reply::Reboot);
    assert_eq!(board.state().requested_offsets, (0..=15).map(|part| part * 20_000).collect::<Vec<u64>>());
}

#[test]
fn outage_ends_download_after_minutes() {
    let board = interrupted();
    assert_eq!(board.state().slept, Duration::from_secs(183));
    assert!(board.status().message.is_some_and(|message| message.contains("install it again to resume")));
}

#[test]
fn download_resumes_after_power_cut() {
    let board = interrupted();
    board.reset(Cache::Lost);
    assert_eq!(board.perform(&install()), Reply::Reboot);
    assert_eq!(board.state().requested_offsets, [0, 100_000]);
    assert_eq!(board.size("download").expect("a size"), 0);
}

#[test]
fn damaged_part_is_downloaded_again() {
    let board = interrupted();
    board.append("download", &[0; 100]).expect("written");
    assert_eq!(board.perform(&install()), Reply::Reboot);
    assert_eq!(board.state().requested_offsets, [0, 100_100, 0]);
}

#[test]
fn part_of_another_update_is_discarded() {
    let (board, other) = (interrupted(), System::new("3.0.0"));
    board.serve(&other, other.update());
    assert_eq!(board.perform(&install()), Reply::Reboot);
    assert_eq!(board.state().requested_offsets, [0]);
}

#[test]
fn upload_continues_at_stored_size() {
    let (board, install_upload) = (interrupted(), Operation::Install(Install::default()));
    let file = board.state().served.clone();
    assert_eq!(upload(&board, 0, &file[..20_000]), Reply::Uploaded(100_000));
    assert_eq!(upload(&board, 200_000, &file[200_000..]), Reply::Uploaded(100_000));
    assert!(message(board.perform(&install_upload)).contains("truncated: 100000 bytes"));
    assert!(message(upload(&board, 100_000, &file)).contains("longer than its header"));
    assert_eq!(upload(&board, 100_000, &file[100_000..]), Reply::Uploaded(file.len() as u64));
    assert_eq!(board.perform(&install_upload), Reply::Reboot);
    board.pass_trial();
    assert_eq!(board.version(), "2.0.0");
}

#[test]
fn upload_needs_acceptable_header() {
    let (board, _) = board_and_update();
    assert_eq!(upload(&board, 5, b"bytes"), Reply::Uploaded(0));
    assert!(matches!(upload(&board, 0, &System::new("0.1.0").update()), Reply::Refused(_)));
    assert!(message(board.perform(&Operation::Install(Install::default()))).contains("no update has been uploaded"));
    assert_eq!(board.state().writes, 0);
}

#[test]
fn delta_is_small_and_its_size_is_published() {
    let (board, new) = board_and_update();
    let file = new.update_with(Some(&System::new("1.0.0")), &[]);
    let size = file.len() as u64;
    assert!(size < 2000, "{size}");
    board.serve(&new, file);
    assert_eq!(board.perform(&install()), Reply::Reboot);
    let downloading = board.state().published.iter().rfind(|status| status.phase == Phase::Downloading).cloned();
    assert_eq!(downloading.map(|status| (status.delta, status.bytes_total)), Some((Some(true), Some(size))));
    board.pass_trial();
    assert_eq!(board.version(), "2.0.0");
    assert_eq!((board.status().delta, board.status().file_size), (Some(true), Some(size)));
}

#[test]
fn withdrawn_request_clears_failure() {
    let board = interrupted();
    assert_eq!(board.status().phase, Phase::Failed);
    assert_eq!((board.perform(&Operation::Reconcile(None)), board.status().phase), (Reply::Done, Phase::Idle));
}

#[test]
fn request_outlasts_portal_and_short_file() {
    let (board, new) = board_and_update();
    let file = new.update();
    let reconcile = Operation::Reconcile(Some(request()));

    let short = [0, 3, 10, 50, 2000, file.len() - 1].map(|size| &file[..size]);
    for response in short.into_iter().chain([&b"<html>Sign in</html>"[..]]) {
        board.state().served = response.to_vec();
        let reply = board.perform(&reconcile);
        assert!(matches!(reply, Reply::Failed(_)), "{reply:?}");
    }
    assert_eq!(board.state().writes, 0);

    board.state().served = file;
    assert_eq!(board.perform(&reconcile), Reply::Reboot);
}

#[test]
fn download_outlasts_portal_after_cut() {
    // Only the smaller page can be recognized by its size.
    for (size, failures) in [(1000, 0), (400_000, 1)] {
        let (board, _) = board_and_update();
        board.state().connection_limit = Some(20_000);
        board.state().portal = Some(vec![b' '; size]);

        for _ in 0..failures {
            assert!(matches!(board.perform(&install()), Reply::Failed(_)));
        }
        assert_eq!(board.perform(&install()), Reply::Reboot);
    }
}
