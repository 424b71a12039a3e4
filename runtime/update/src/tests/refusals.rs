//! Tests of the updates that a board must refuse.

use ed25519_dalek::SigningKey;

use super::board::Board;
use super::{IMAGE_SIZE, System, board_and_update, install, message, request, stage};
use crate::{Files as _, Header, Install, Operation, Phase, Reply};

/// Asserts that a board at version 1.0.0 refuses `file` without a write, and returns the reason.
fn refused_unwritten(operation: &Operation, file: Vec<u8>) -> String {
    let board = Board::new(&System::new("1.0.0"));
    board.state().served = file;
    let Reply::Refused(reason) = board.perform(operation) else { panic!("not refused") };
    assert_eq!(board.state().writes, 0, "{reason}");
    assert_eq!((board.status().phase, board.status().message), (Phase::Failed, Some(reason.clone())));
    reason
}

fn changed(change: impl FnOnce(&mut System)) -> System {
    let mut system = System::new("2.0.0");
    change(&mut system);
    system
}

#[test]
fn unsuitable_updates_are_refused_from_header() {
    let (new, unknown_key) = (System::new("2.0.0"), SigningKey::from_bytes(&[2; 32]));
    let other_build = System { image: b"another build".to_vec(), ..System::new("1.0.0") };
    let untrusted = crate::write::build(&new.release, &new.image, None, &[], &unknown_key).expect("an update");
    for (file, expected) in [
        (changed(|new| new.release.board = "pi".into()).update(), "is for board pi, but this is virt"),
        (untrusted, "which is not trusted here"),
        (System::new("0.9.0").update(), "0.9.0 is older than the installed 1.0.0"),
        (System::new("1.0.0-rc.1").update(), "is older than"),
        (changed(|new| new.release.engine = "next".into()).update(), "engine next, which these images lack: app;"),
        (changed(|new| new.release.data_format -= 1).update(), "cannot read the newer format"),
        (changed(|new| new.image.resize(2 * IMAGE_SIZE, 0)).update(), "a slot holds only"),
        (new.update_with(Some(&other_build), &[]), "install the full update"),
        (b"HUSKUP2\n".to_vec(), "newer format"),
        (b"HUSKUP1\r\n".to_vec(), "line endings"),
    ] {
        let reason = refused_unwritten(&install(), file);
        assert!(reason.contains(expected), "{reason}");
    }
}

#[test]
fn every_header_byte_is_signed() {
    let file = System::new("2.0.0").update();
    let header = Header::parse_unverified(&file).expect("a header").bytes;
    assert!(Header::verify(&header, &|_| true).is_ok());
    for position in 0..header.len() {
        let mut header = header.clone();
        header[position] ^= 4;
        assert!(Header::verify(&header, &|_| true).is_err(), "{position}");
    }
}

#[test]
fn truncated_and_foreign_files_on_drives_are_refused() {
    let from_drive = Operation::InstallFromDrive("/a".into());
    assert!(refused_unwritten(&from_drive, b"<html>".to_vec()).contains("not a Husk update file"));

    let file = System::new("2.0.0").update();
    for size in [0, 3, 10, 50, 2000, file.len() - 1] {
        let reason = refused_unwritten(&from_drive, file[..size].to_vec());
        assert!(reason.contains(&format!("truncated: {size} bytes")), "{reason}");
    }
}

#[test]
fn corrupt_content_keeps_previous_version() {
    let (board, _) = board_and_update();
    assert_eq!(board.perform(&install()), Reply::Reboot);
    board.pass_trial();
    let file = System::new("3.0.0").update_with(None, &[b"bundle".to_vec()]);
    for position in [2000, file.len() - 1] {
        board.state().served.clone_from(&file);
        board.state().served[position] ^= 1;
        assert!(message(board.perform(&install())).contains("does not match its signed digest"));
        assert_eq!(board.size("download").expect("a size"), 0);
    }
    assert_eq!(board.perform(&Operation::Rollback), Reply::Reboot);
    board.pass_trial();
    assert_eq!(board.version(), "1.0.0");
}

#[test]
fn downgrade_needs_permission() {
    let (board, old) = (Board::new(&System::new("1.10.0")), System::new("1.9.0"));
    board.serve(&old, old.update());
    assert!(message(board.perform(&install())).contains("--allow-downgrade"));
    assert!(message(board.perform(&Operation::InstallFromDrive("/a".into()))).contains("is older"));
    assert_eq!(board.perform(&Operation::Install(Install { allow_downgrade: true, ..request() })), Reply::Reboot);
    board.pass_trial();
    assert_eq!(board.version(), "1.9.0");
}

#[test]
fn same_version_installs_only_if_different() {
    let mut system = System::new("1.0.0");
    let board = Board::new(&system);
    board.serve(&system, system.update());
    assert!(matches!(board.perform(&install()), Reply::AlreadyRunning(_)));
    assert_eq!(board.status().phase, Phase::Committed);
    system.image[0] ^= 1;
    board.serve(&system, system.update());
    assert_eq!(board.perform(&install()), Reply::Reboot);
}

#[test]
fn new_engine_needs_code_or_compiler() {
    for (compiler, bundle, is_accepted) in [(true, "other", true), (false, "other", false), (false, "next", true)] {
        let board = Board::new(&System::new("1.0.0"));
        let new = changed(|new| (new.release.engine, new.release.compiler) = ("next".into(), compiler));
        board.serve(&new, new.update_with(None, &[bundle.into()]));
        assert_eq!(board.perform(&install()) == Reply::Reboot, is_accepted, "{compiler} {bundle}");
    }
}

#[test]
fn update_with_invalid_bundle_is_discarded() {
    let (board, new) = board_and_update();
    board.serve(&new, new.update_with(None, &[b"invalid".to_vec()]));
    assert_eq!(board.perform(&install()), Reply::Refused("not a bundle".into()));
    assert_eq!(board.size("download").expect("a size"), 0);
}

#[test]
fn losing_the_compiler_needs_code() {
    let (mut old, new) = (System::new("1.0.0"), System::new("2.0.0"));
    old.release.compiler = true;
    let board = Board::new(&old);
    board.serve(&new, new.update());
    board.state().engines.clear();
    assert!(message(board.perform(&install())).contains("these images lack: app"));
}

#[test]
fn switch_checks_code_and_slot_again() {
    let (board, new) = (Board::new(&System::new("1.0.0")), changed(|new| new.release.engine = "next".into()));
    board.serve(&new, new.update_with(None, &[b"next".to_vec()]));
    assert_eq!(board.perform(&stage()), Reply::Done);
    board.state().engines.remove("next");
    assert!(message(board.perform(&Operation::Switch)).contains("these images lack"));
    assert_eq!(board.perform(&stage()), Reply::Done);
    board.damage_other_slot();
    assert!(message(board.perform(&Operation::Switch)).contains("is damaged"));
    assert_eq!(board.perform(&install()), Reply::Reboot);
}

#[test]
fn worn_or_full_card_is_reported() {
    let (board, _) = board_and_update();
    board.state().free_space = 1000;
    assert!(message(board.perform(&install())).contains("which has 1000 to spare"));
    board.state().free_space = u64::MAX;
    board.state().drops_writes = true;
    assert!(message(board.perform(&install())).contains("replace the card"));
    assert!(message(board.perform(&Operation::Switch)).contains("no update is staged"));
}

#[test]
fn url_cannot_name_a_local_file() {
    let (board, _) = board_and_update();
    for url in ["/data/update.huskup", "file:///data/update.huskup", ""] {
        let reply = board.perform(&Operation::Install(Install { url: Some(url.into()), ..request() }));
        assert!(message(reply).contains("must start with http"), "{url}");
    }
    assert!(board.state().requested_offsets.is_empty());
}
