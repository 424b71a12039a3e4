//! Tests that use the real file system.

use std::fs;
use std::path::Path;

use ed25519_dalek::pkcs8::EncodePrivateKey as _;
use ed25519_dalek::pkcs8::spki::der::pem::LineEnding;

use super::board::Board;
use super::{System, install, trusted_key};
use crate::record::Record;
use crate::{Directory, Error, Header, Phase, Reply, RunDir, Slot, Status, UpdateSpec, Written, write_update};

fn write(dir: &Path, system: &System, base: Option<&str>, out: &str) -> Result<Written, Error> {
    let (key, base) = (dir.join("key.pem"), base.map(|name| dir.join(name)));
    // A key that was pasted from a secret store may have extra whitespace.
    let pem = trusted_key().to_pkcs8_pem(LineEnding::LF).expect("a key").replace('\n', " \r\n\n");
    fs::write(&key, pem).expect("written");
    let spec =
        UpdateSpec { release: &system.release, image: &system.image, base: base.as_deref(), bundles: &[], key: &key };
    write_update(&spec, &dir.join(out))
}

#[test]
fn delta_is_made_from_full_update() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (old, mut new) = (System::new("1.0.0"), System::new("2.0.0"));
    write(dir.path(), &old, None, "full").expect("written");
    let written = write(dir.path(), &new, Some("full"), "delta").expect("written");
    let file = fs::read(dir.path().join("delta")).expect("a file");
    assert!(file == new.update_with(Some(&old), &[]));
    assert_eq!(written, Written { size: file.len() as u64, image_size: new.image.len() as u64 });
    let error = |new: &System, base| write(dir.path(), new, Some(base), "out").expect_err(base).to_string();
    assert!(error(&new, "delta").contains("a delta cannot be the base"));
    assert!(error(&new, "key.pem").contains("key.pem: not a Husk update file"));
    new.release.board = "pi".into();
    assert!(error(&new, "full").contains("use one for pi"));
}

#[test]
fn record_is_stored_in_new_directory() {
    let dir = tempfile::tempdir().expect("temp dir");
    let files = Directory(dir.path().join("update"));
    for request in ["first", "second"] {
        let mut record = Record::load(&files).expect("a record");
        record.handled_request = Some(request.into());
        record.save(&files).expect("saved");
        assert_eq!(Record::load(&files).expect("a record").handled_request.as_deref(), Some(request));
    }
}

#[test]
fn record_of_format_1_is_read() {
    let dir = tempfile::tempdir().expect("temp dir");
    let text = r#"{"a":{"release":{"board":"virt","version":"1.0.0","engine":"48","compiler":false,"dataFormat":1},
        "image":null,"wasCommitted":true,"trials":0},"b":null,"handledRequest":null,"addedLater":1,
        "attempt":{"slot":"B","version":"2.0.0","state":{"trial":{"failure":null,
        "baseline":{"ready":{"default/web":1},"ofCluster":[],"checks":{"agentReady":true,"uplink":true}}}}}}"#;
    fs::write(dir.path().join("state.json"), text).expect("written");
    let record = Record::load(&Directory(dir.path().into())).expect("a record");
    assert!(record.system(Slot::A).is_some_and(|system| system.was_committed) && record.state(Slot::B).is_some());
}

#[test]
fn dead_worker_is_reported_as_failure() {
    let dir = tempfile::tempdir().expect("temp dir");
    let run_dir = RunDir::new(&dir.path().join("run"));
    assert_eq!(run_dir.status(), None);
    let lock = run_dir.lock().expect("a file").expect("not locked");
    let status = Status { phase: Phase::Staging, ..Status::new("virt", "1.0.0".parse().expect("a version"), Slot::A) };
    run_dir.publish(&status).expect("written");
    assert_eq!((run_dir.status(), run_dir.busy_worker()), (Some(status), i32::try_from(std::process::id()).ok()));
    drop(lock);
    assert_eq!((run_dir.status().map(|status| status.phase), run_dir.busy_worker()), (Some(Phase::Failed), None));
}

/// The fixture is a delta with all three instructions and a bundle, made with zlib and OpenSSL.
#[test]
fn file_of_format_1_installs() {
    let file = include_bytes!("format-1.huskup");
    let system = |version: &str, image: &str| {
        let mut system = System { image: image.into(), ..System::new(version) };
        (system.release.engine, system.release.data_format) = ("48".into(), 1);
        system
    };
    let board = Board::new(&system("1.0.0", "the old system image"));
    board.serve(&system("2.0.0", "the new system image!"), file.to_vec());
    assert_eq!(board.perform(&install()), Reply::Reboot);
    board.pass_trial();
    assert_eq!(board.version(), "2.0.0");
    let untrusted = Header::verify(file, &|_| false).expect_err("not trusted").to_string();
    assert!(
        untrusted.contains("sha256:fd110d301d2f077de1414b8f99f441b1403fab207b2052fbd2c065e4ee8e7dc2"),
        "{untrusted}"
    );
}
