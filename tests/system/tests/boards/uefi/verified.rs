//! Verified boot, with OVMF's Secure Boot and swtpm.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use husk_control_plane::Process;
use husk_prerequisites::not_applicable;
use husk_update::Slot;
use serde_json::{Value, json};

use super::program;
use crate::boards::board::{Board, until};
use crate::boards::kind::BOARD_SPEC;
use crate::boards::kit::{BOOTED, VERSIONS, plain_pod};
use crate::boards::workstation::{Workstation, stdout_of};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
pub(super) const SECRET: &str = "the-password-of-the-plant";

/// Starts an emulated TPM with the state in a directory. It outlives power cuts, but not a shutdown.
pub(super) fn start_tpm(workstation: &Workstation, state: &str) -> Process {
    fs::create_dir_all(workstation.path(state)).expect("a directory");
    let _ = fs::remove_file(workstation.path("tpm"));

    let mut swtpm = program("swtpm");
    swtpm.args(["socket", "--tpm2", "--ctrl", "type=unixio,path=tpm", "--tpmstate", &format!("dir={state}")]);
    swtpm.current_dir(workstation.path(""));
    let tpm = Process::spawn(swtpm, &workstation.path("tpm.log"));
    until("swtpm", || workstation.path("tpm").exists().then_some(()));
    tpm
}

/// Returns a board that trusts only its owner's key, with its description. Debian's Arm kernel has no driver for QEMU's TPM.
pub(super) fn verified_board() -> Option<(Board, Value)> {
    let uefi = BOARD_SPEC.uefi.as_ref().expect("a UEFI board");
    let Some(ovmf) = uefi.firmware.get("ovmf").map(|dir| dir.join("usr/share/OVMF")) else {
        not_applicable("the kernel has no driver for the emulator's TPM");
        return None;
    };
    let workstation = Workstation::new();
    let run =
        |command: &mut Command, args: &str| stdout_of(command.args(args.split(' ')).current_dir(workstation.path("")));

    run(&mut program("openssl"), "req -x509 -newkey rsa:2048 -nodes -subj /CN=db -keyout db.key -out db.crt");
    let key = "11111111-2222-3333-4444-555555555555 db.crt";
    run(
        Command::new(&uefi.enroller).arg("--input").arg(ovmf.join("OVMF_VARS_4M.fd")),
        &format!("--output vars.fd --set-pk {key} --add-kek {key} --add-db {key} --secure-boot"),
    );

    let mut description = workstation.describe(&[plain_pod("bundled")]);
    description["secureBoot"] = json!({"key": "db.key", "certificate": "db.crt"});
    let mut board = Board::from_description(workstation, &description);
    let mut command = BOARD_SPEC.command.clone();
    let firmware = command.iter().position(|arg| arg == "-bios").expect("a firmware");
    command.drain(firmware..firmware + 2);
    command.extend([
        "-drive".into(),
        format!("if=pflash,format=raw,readonly=on,file={}/OVMF_CODE_4M.secboot.fd", ovmf.display()),
    ]);
    board.command = command.leak();
    board.add_args("-machine smm=on -global driver=cfi.pflash01,property=secure,value=on");
    board.add_args("-drive if=pflash,format=raw,file=vars.fd -chardev socket,id=socket,path=tpm");
    board.add_args("-tpmdev emulator,id=tpm,chardev=socket -device tpm-tis,tpmdev=tpm");
    Some((board, description))
}

pub(super) fn store_secret(board: &Board) {
    board.wait_until_ready("bundled-husk");
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "plant"}, "stringData": {"a": SECRET}});
    board.request("POST", SECRETS, Some(&secret)).ok();
}

pub(super) fn assert_has_secret(board: &Board) {
    board.wait_until_ready("bundled-husk");
    assert_eq!(
        board.request("GET", &format!("{SECRETS}/plant"), None).ok()["data"]["a"],
        BASE64_STANDARD.encode(SECRET)
    );
}

#[test]
fn updates_and_rollbacks_unseal() {
    let Some((mut board, description)) = verified_board() else { return };
    let _tpm = start_tpm(&board.workstation, "own");
    board.power_on();
    store_secret(&board);
    board.run_through_updates(&description, assert_has_secret);
}

#[test]
fn copied_disk_reveals_nothing() {
    let Some((mut board, _)) = verified_board() else { return };
    let key = fs::read_to_string(board.workstation.path("data/credentials/tls.key")).expect("a key");
    let key = key.lines().nth(1).expect("a line");
    assert!(board.card_contains(key));

    let tpm = start_tpm(&board.workstation, "own");
    board.power_on();
    store_secret(&board);
    board.power_off();
    for text in [SECRET, &BASE64_STANDARD.encode(SECRET), key, "bundled-husk"] {
        assert!(!board.card_contains(text), "{text}");
    }

    drop(tpm);
    let tpm = start_tpm(&board.workstation, "other");
    board.power_on();
    board.wait_for_console("the data is locked");
    board.query_console("status", "No resources found");
    board.power_off();

    // The attempt has changed nothing, and the board takes no further credentials.
    board.workstation.husk(&["kubeconfig", "--credentials", "credentials", "--server", "https://board"]);
    board.on_settings_partition("mcopy", &["-s", "-o", "credentials", "::"]);
    drop(tpm);
    let _tpm = start_tpm(&board.workstation, "own");
    board.power_on();
    assert_has_secret(&board);
    board.wait_for_console("credentials/tokens: a verified board takes this only at its first boot");
}

#[test]
fn changed_slot_does_not_boot() {
    let Some((mut board, _)) = verified_board() else { return };
    let _tpm = start_tpm(&board.workstation, "own");
    let path = board.card.clone().expect("a card");
    let slot = board.partitions().slot(Slot::A).range.clone();
    let image = format!("{}@@{}", path.display(), slot.start);
    let card = File::options().read(true).write(true).open(path).expect("a file");
    let mut content = vec![0; (slot.end - slot.start) as usize];
    card.read_exact_at(&mut content, slot.start).expect("a slot");

    for (name, refusal) in [("husk.efi", "Access Denied"), ("husk-compiler", "is not the signed one")] {
        let copy = board.workstation.path(name);
        stdout_of(program("mcopy").args(["-i", &image, &format!("::{name}")]).arg(&copy));
        if name == "husk.efi" {
            stdout_of(program("sbverify").arg("--cert").arg(board.workstation.path("db.crt")).arg(&copy));
        }

        let mut changed = fs::read(&copy).expect("a file");
        let middle = changed.len() / 2;
        changed[middle] ^= 1;
        fs::write(&copy, changed).expect("written");
        stdout_of(program("mcopy").args(["-o", "-i", &image]).arg(&copy).arg("::"));

        board.power_on();
        until(refusal, || board.console().contains(refusal).then_some(()));
        board.cut();
        assert_eq!(board.console().contains(BOOTED), name != "husk.efi");
        assert!(!board.console().contains("sealed a new key"));
        card.write_all_at(&content, slot.start).expect("restored");
    }
}

/// Creates the Secure Boot key `NAME.key`, and returns the setting that signs with it.
fn create_key(board: &Board, name: &str) -> Value {
    let args = format!("req -x509 -newkey rsa:2048 -nodes -subj /CN=db -keyout {name}.key -out {name}.crt");
    stdout_of(program("openssl").args(args.split(' ')).current_dir(board.workstation.path("")));
    json!({"key": format!("{name}.key"), "certificate": format!("{name}.crt")})
}

/// Cuts the power, and adds a certificate to `db`, which changes PCR 7.
fn enrol(board: &mut Board, name: &str) {
    board.cut();
    let args = format!("--input vars.fd --output vars.fd --add-db 11111111-2222-3333-4444-555555555555 {name}.crt");
    let mut enroller = Command::new(&BOARD_SPEC.uefi.as_ref().expect("a UEFI board").enroller);
    stdout_of(enroller.args(args.split(' ')).current_dir(board.workstation.path("")));
}

#[test]
fn firmware_changes_keep_the_data() {
    const RESEALED: &str = "to the new Secure Boot state";
    let Some((mut board, mut description)) = verified_board() else { return };
    board.workstation.write("owner.yaml", description.to_string());
    let tpm = start_tpm(&board.workstation, "own");
    board.power_on();
    store_secret(&board);

    // The other certificate has the same name as the enrolled one.
    description["secureBoot"] = create_key(&board, "second");
    let update = board.workstation.build_delta(&description, VERSIONS[0], VERSIONS[1]);
    for args in [format!("install {update}").as_str(), "switch"] {
        let output = board.update(args).output().expect("husk starts");
        assert!(String::from_utf8_lossy(&output.stderr).contains("is not in the Secure Boot database"), "{output:?}");
    }

    stdout_of(&mut board.update("prepare-firmware"));
    enrol(&mut board, "second");
    board.power_on();
    board.wait_for_console(RESEALED);
    assert_has_secret(&board);

    // The preparation has been used up.
    create_key(&board, "third");
    enrol(&mut board, "third");
    board.power_on();
    let id = board.wait_for_console("with the recovery ID");
    let key = board.workstation.husk(&["card", "recovery-key", "owner.yaml", &id]);
    board.query_console("unlock 0123", "the recovery key is wrong");
    board.type_line(&format!("unlock {}", key.trim()));
    board.wait_for_api_after(RESEALED, 1);
    assert_has_secret(&board);
    board.power_off();

    // The same key moves the disk to another TPM, without a keyboard.
    board.workstation.write("recovery-key.txt", &key);
    board.on_settings_partition("mcopy", &["recovery-key.txt", "::"]);
    drop(tpm);
    let _tpm = start_tpm(&board.workstation, "other");
    board.power_on();
    assert_has_secret(&board);
    board.cut();
    assert!(!board.card_contains(key.trim()));

    board.power_on();
    assert_has_secret(&board);
    assert!(!board.console().contains(RESEALED));
}
