//! Installation from a USB drive, and the choice among disks with the same system.

use std::fs::{self, File};
use std::path::Path;

use husk_card::Kit;
use husk_prerequisites::{kubectl, pymodbus};
use husk_slots::{DiskId, NEW_DATA};
use husk_tests::tutorial::Tutorial;
use husk_update::{Phase, Slot};
use serde_json::json;

use super::pc::{self, BootOrder, Bus, Com1, Disk, Pc};
use super::program;
use super::verified::{SECRET, assert_has_secret, start_tpm, store_secret, verified_board};
use crate::boards::board::{Board, LOGGED_IN, READY, until};
use crate::boards::kind::BOARD_SPEC;
use crate::boards::kit::{VERSIONS, plain_pod};
use crate::boards::workstation::{Workstation, stdout_of};

/// Makes a shell of root run `husk` as a user without privileges.
const DROP_PRIVILEGES: &str = r#"if [ "$(id -u)" = 0 ]; then
    umask 022
    export TMPDIR="$HOME"
    chown -hR 54321:54321 "$HOME"
    husk() { setpriv --reuid=54321 --regid=54321 --clear-groups /proc/self/fd/3 "$@" 3< "$HOME/bin/husk"; }
fi"#;

fn id(disk: &Disk) -> Option<DiskId> {
    let file = File::open(&disk.image).expect("an image");
    DiskId::read(&file, file.metadata().expect("a file").len()).map(|(id, _)| id)
}

fn assert_own_ids(disks: [&Disk; 2]) {
    let [first, second] = disks.map(|disk| id(disk).expect("a table"));
    assert!(first.is_unique() && second.is_unique() && first != second, "{first:x?} {second:x?}");
}

fn assert_data_is_clean(disk: &Disk) {
    stdout_of(program("e2fsck").arg("-fn").arg(format!("{}?offset={}", disk.image.display(), NEW_DATA.start)));
}

/// Returns another disk to which the PC's first image has been written.
fn copy(pc: &Pc, bus: Bus) -> Disk {
    let disk = Disk::blank(bus, &pc.workstation.path("copy.img"));
    let files = [format!("if={}", pc.disks[0].image.display()), format!("of={}", disk.image.display())];
    stdout_of(program("dd").args(files).args(["bs=1M", "conv=sparse,notrunc"]));
    disk
}

fn wait_for_success(board: &mut Board) {
    for step in ["install: the board powers off", "install: 50 % of ", "Power down"] {
        until(step, || {
            let console = board.console();
            assert!(!console.contains("cannot install to"));
            console.contains(step).then_some(())
        });
    }
    board.cut();
}

/// With `HUSK_UPDATE_DOCS`, this also takes the tutorial's picture.
#[test]
fn tutorial_works() {
    if !pc::is_available() || pymodbus::interpreter().is_none() {
        return;
    }
    let Some(kubectl) = kubectl::newest() else { return };
    let mut tutorial = Tutorial::open("docs/tutorials/usb-install.md", &husk_test_support::husk::command());
    tutorial.provide("kubectl", &kubectl);
    let kit = Kit::open(&BOARD_SPEC.kit).expect("a kit");
    kit.write(&tutorial.path("husk-kit-1.0.0-uefi-x86-64.tar.gz")).expect("packed");
    tutorial.execute(DROP_PRIVILEGES);
    tutorial.skip("sudo dd");
    tutorial.execute("test $(stat -c %u out/card.img) != 0");

    let mut board = Board::new(Workstation::new());
    let (_meter, port) = husk_site::start_meter(&board.workstation.path("")).expect("a meter");
    let emmc = Disk::blank(Bus::Emmc, &board.workstation.path("emmc.img"));
    stdout_of(program("sgdisk").args("-n 1::+100M -c 1:boot -n 2 -c 2:vendor-os".split(' ')).arg(&emmc.image));
    let factory_id = id(&emmc);

    board.card = Some(tutorial.path("out/card.img"));
    let mut pc = Pc::new(board, Bus::Usb);
    pc.disks.push(emmc.clone());
    pc.com1 = Com1::Tcp(port);
    pc.has_screen = true;
    pc.power_on();
    pc.wait_for_screen("Running");

    let outputs = ["password:", LOGGED_IN, "mmcblk0: 4096 MiB", "erase everything`"];
    for (line, output) in tutorial.skip("install").lines().zip(outputs) {
        pc.type_keys(line);
        pc.wait_for_screen(output);
    }
    pc.wait_for_screen("vendor-os");
    assert_eq!(id(&emmc), factory_id);
    if std::env::var_os("HUSK_UPDATE_DOCS").is_some() {
        pc.screenshot(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/tutorials/usb-install.png"));
    }

    pc.type_keys(tutorial.skip("erase").trim());
    // The emulated eMMC is slow, so each step has its own timeout.
    for percent in (10..=80).step_by(10) {
        pc.wait_for_screen(&format!("install: {percent} % of "));
    }
    pc.wait_until_off();
    assert_own_ids([&pc.disks.remove(0), &emmc]);
    assert_data_is_clean(&emmc);
    assert!(stdout_of(program("sgdisk").arg("--verify").arg(&emmc.image)).contains("No problems found"));

    pc.power_on();
    for text in ["10.0.2.15", "pump-3", "Running"] {
        pc.wait_for_screen(text);
    }
    tutorial.skip("GATEWAY=");
    tutorial.execute(&format!("GATEWAY={}", pc.address.expect("a forwarded port")));

    // The log may still have readings from before the installation.
    let logs = format!("{} --since 10s || true", tutorial.skip("kubectl").trim());
    until("requests on COM1", || pc.com1_output().windows(4).any(|bytes| bytes == [1, 4, 0, 0]).then_some(()));
    let expected = tutorial.jump_to("voltage").replace(['…', '\n'], "");
    until("a reading", || tutorial.execute(&logs).contains(&expected).then_some(()));
    assert!(!String::from_utf8_lossy(&pc.com1_output()).contains("init: "));
}

#[test]
fn disk_with_large_sectors_gets_the_data_and_updates() {
    if !pc::is_available() {
        return;
    }
    let workstation = Workstation::new();
    let description = workstation.describe(&[plain_pod("bundled")]);
    let mut pc = Pc::new(Board::from_description(workstation, &description), Bus::Usb);
    // Until the first boot, both disks have the same GUIDs.
    let internal = copy(&pc, Bus::Nvme4k);
    pc.disks.push(internal.clone());
    pc.power_on();
    store_secret(&pc);

    pc.query_console("install sda erase everything", "`sda` is not a writable disk besides");
    pc.query_console("install nvme0n1 yes", "ext4 \"husk-data\"");
    assert!(!id(&internal).expect("a table").is_unique());
    pc.type_line("install /dev/nvme0n1 erase everything");
    wait_for_success(&mut pc);
    assert_own_ids([&pc.disks[0], &internal]);
    assert_data_is_clean(&internal);

    // The USB drive stays in, and was first in the boot order.
    pc.disks.reverse();
    pc.boot_order = BootOrder::Firmware;
    pc.power_on();
    assert_has_secret(&pc);
    let update = pc.workstation.build_delta(&description, VERSIONS[0], VERSIONS[1]);
    let steps = [(format!("install {update}"), VERSIONS[1], Slot::B), ("rollback".into(), VERSIONS[0], Slot::A)];
    for ((command, version, slot), count) in steps.into_iter().zip(1..) {
        stdout_of(&mut pc.update(&command));
        pc.wait_for_api_after("update: committed", count);
        pc.assert_update_status(version, slot, Phase::Committed);
    }
    assert_has_secret(&pc);
    assert!(!pc.console().contains("already installed"));
}

#[test]
fn setting_installs_once_despite_a_bad_sector_and_a_power_cut() {
    if !pc::is_available() {
        return;
    }
    let workstation = Workstation::new();
    let mut description = workstation.describe(&[plain_pod("bundled")]);
    description["install"] = json!("internal erase everything");
    let mut pc = Pc::new(Board::from_description(workstation, &description), Bus::Usb);
    let internal = copy(&pc, Bus::Ahci);

    // Writes fail when the system has been copied, and the data has not.
    let sector = NEW_DATA.start / 512;
    let fault = format!("[inject-error]\nevent = \"write_aio\"\niotype = \"write\"\nsector = \"{sector}\"\n");
    pc.workstation.write("fault.conf", fault);
    let boot_with_fault = |pc: &mut Pc, reaction: &str| {
        pc.add_args("-drive file=blkdebug:fault.conf:copy.img,format=raw,cache=unsafe,if=none,id=bad");
        pc.add_args(&format!("-device ide-hd,drive=bad,werror={reaction}"));
        pc.power_on();
        pc.extra_args.clear();
    };

    boot_with_fault(&mut pc, "stop");
    until("the write", || pc.monitor().execute_hmp("info status").contains("io-error").then_some(()));
    pc.cut();
    assert_eq!(id(&internal), None);

    boot_with_fault(&mut pc, "report");
    pc.wait_for_console("cannot install to");
    pc.wait_for_console(READY);
    pc.power_off();
    assert!(pc.on_settings_partition("mtype", &["::report.txt"]).contains("the disk is erased and does not boot"));

    assert!(!pc.on_settings_partition("mdir", &["-b"]).contains("install"));
    pc.workstation.write("install.txt", "internal erase everything");
    pc.on_settings_partition("mcopy", &["install.txt", "::"]);
    pc.disks.push(internal.clone());
    pc.power_on();
    wait_for_success(&mut pc);
    assert!(!pc.on_settings_partition("mdir", &["-b"]).contains("install"));
    assert_data_is_clean(&internal);
    let installed = id(&internal);

    pc.power_on();
    pc.wait_for_console("already installed to /dev/sd");
    pc.wait_for_console(READY);
    pc.cut();
    assert_eq!(id(&internal), installed);

    pc.disks.pop();
    pc.power_on();
    pc.wait_for_console("must not run twice");
    pc.type_line("poweroff");
    pc.wait_until_off();
    assert!(!pc.console().contains(READY));

    pc.disks = vec![internal];
    pc.boot_order = BootOrder::Firmware;
    pc.power_on();
    pc.wait_until_ready("bundled-husk");
    pc.power_off();
    assert!(!pc.on_settings_partition("mdir", &["-b"]).contains("install"));
}

#[test]
fn refused_request_keeps_the_firmware_and_spares_a_later_disk() {
    if !pc::is_available() {
        return;
    }
    let workstation = Workstation::new();
    let mut description = workstation.describe(&[plain_pod("bundled")]);
    description["install"] = json!("internal erase everything");
    let mut pc = Pc::new(Board::from_description(workstation, &description), Bus::Ahci);

    for (table, is_refused) in [("-n 1 -A 1:set:0", true), ("-n 1", false)] {
        let other = Disk::blank(Bus::Nvme, &pc.workstation.path("other.img"));
        stdout_of(program("sgdisk").args(table.split(' ')).arg(&other.image));
        let before = id(&other);

        pc.disks.push(other);
        pc.power_on();
        pc.wait_for_console(READY);
        assert_eq!(pc.console().contains("holds the machine's firmware"), is_refused);
        pc.power_off();
        assert_eq!(id(&pc.disks.remove(1)), before);
    }
}

#[test]
fn one_drive_installs_nodes_with_their_own_names_and_keys() {
    if !pc::is_available() {
        return;
    }
    let workstation = Workstation::new();
    let names = ["pump-9", "pump-10"];
    let keys = names.map(|name| {
        let dir = workstation.path(&format!("nodes/{name}/credentials"));
        let mut husk = husk_test_support::husk::command();
        stdout_of(husk.args(["kubeconfig", "--server", "https://board", "--credentials"]).arg(&dir));
        fs::read_to_string(dir.join("tls.key")).expect("a key").lines().nth(2).expect("a line").to_owned()
    });

    let mut description = workstation.describe(&[plain_pod("bundled")]);
    description["credentials"].take();
    description["nodes"] = json!("nodes");
    description["install"] = json!("internal erase everything");
    let mut pc = Pc::new(Board::from_description(workstation, &description), Bus::Usb);
    let drive = pc.disks[0].clone();

    for (name, own_key) in names.iter().zip(&keys) {
        pc.disks = vec![drive.clone(), Disk::blank(Bus::Nvme, &pc.workstation.path("internal.img"))];
        pc.boot_order = BootOrder::FirstDisk;
        pc.power_on();
        wait_for_success(&mut pc);
        assert!(!pc.card_contains(own_key));

        // With a boot order from QEMU, OVMF deletes the entries of other disks. A PC's boot menu keeps them.
        let variables = fs::read(pc.workstation.path(pc::VARIABLES)).expect("the firmware's variables");
        pc.power_on();
        pc.wait_for_console("nvme0n1 already holds Husk");
        pc.type_line("poweroff");
        pc.wait_until_off();
        fs::write(pc.workstation.path(pc::VARIABLES), variables).expect("restored");

        pc.disks.remove(0);
        pc.boot_order = BootOrder::Firmware;
        pc.power_on();
        pc.wait_for_console("\"Husk\" from HD(1,GPT,");
        pc.query_console("get pods", &format!("bundled-{name}"));
        pc.power_off();
        assert!(keys.iter().all(|key| pc.card_contains(key) == (key == own_key)));

        fs::remove_file(pc.workstation.path(pc::VARIABLES)).expect("removed");
    }
}

#[test]
fn shell_starts_a_disk_without_a_boot_entry() {
    if !pc::is_available() {
        return;
    }
    let workstation = Workstation::new();
    let description = workstation.describe(&[plain_pod("bundled")]);
    let mut pc = Pc::new(Board::from_description(workstation, &description), Bus::Usb);
    pc.nic = pc::Nic::Absent;
    pc.power_on();
    pc.wait_for_console("Starting C:HUSK-A");
    pc.cut();

    // The firmware lists a new disk after its shell.
    pc.disks[0].bus = Bus::Nvme;
    pc.boot_order = BootOrder::Firmware;
    pc.power_on();
    pc.wait_for_console("Interactive Shell");
    pc.wait_for_console(READY);
}

#[test]
fn verified_data_stays_encrypted() {
    let Some((mut board, _)) = verified_board() else { return };
    let internal = Disk::blank(Bus::Nvme, &board.workstation.path("internal.img"));
    let without_disk = board.extra_args.clone();
    board.add_args("-drive file=internal.img,format=raw,cache=unsafe,if=none,id=new -device nvme,drive=new,serial=S1");

    let tpm = start_tpm(&board.workstation, "own");
    board.power_on();
    store_secret(&board);
    board.type_line("install S1 erase everything");
    wait_for_success(&mut board);
    drop(tpm);

    board.extra_args = without_disk;
    board.card = Some(internal.image);
    let key = fs::read_to_string(board.workstation.path("data/credentials/tls.key")).expect("a key");
    // Each line is a pattern.
    assert!(!board.card_contains(&[SECRET, key.lines().nth(1).expect("a line"), "bundled-husk"].join("\n")));

    let _tpm = start_tpm(&board.workstation, "own");
    board.power_on();
    assert_has_secret(&board);
}
