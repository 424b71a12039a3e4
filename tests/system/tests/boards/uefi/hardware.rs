//! One kit suits machines that it has not been built for.

use std::fs::{self, File};
use std::net::UdpSocket;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use husk_prerequisites::not_applicable;
use serde_json::json;

use super::program;
use crate::boards::board::{Board, until};
use crate::boards::kind::BOARD_SPEC;
use crate::boards::kit::plain_pod;
use crate::boards::monitor::Monitor;
use crate::boards::workstation::{Workstation, stdout_of};

const MIB: u64 = 1 << 20;

fn unified_kernel(board: &Board) -> Vec<u8> {
    let slot = board.partitions().slot(husk_update::Slot::A).range.start;
    let image = format!("{}@@{slot}", board.card.as_ref().expect("a card").display());
    stdout_of(program("mcopy").args(["-i", &image, "::husk.efi"]).arg(board.workstation.path("husk.efi")));
    fs::read(board.workstation.path("husk.efi")).expect("a file")
}

#[test]
fn overlays_give_the_same_tree_as_fdtoverlay() {
    let workstation = Workstation::new();
    let dir = workstation.path("");
    let run = |name: &str, args: &str| stdout_of(program(name).args(args.split(' ')).current_dir(&dir));
    for (name, source) in [
        ("base", "/ { soc { gpio: gpio { a = <1>; }; spi: spi { status = \"disabled\"; pins = <&gpio>; }; }; };"),
        (
            "hat",
            "/plugin/; &spi { status = \"okay\"; can: can { irq = <&gpio 25>; clock = <&osc>; }; }; &{/} { osc: osc { }; };",
        ),
        ("more", "/plugin/; &can { rate = <1000>; others = <&osc &gpio>; };"),
    ] {
        workstation.write("source.dts", format!("/dts-v1/; {source}"));
        run("dtc", &format!("-q -@ -o {name}.dtb source.dts"));
    }
    run("fdtoverlay", "-i base.dtb -o expected.dtb hat.dtb more.dtb");

    let mut description = workstation.describe(&[plain_pod("bundled")]);
    description["deviceTrees"] = json!(["base.dtb"]);
    description["overlays"] = json!(["hat.dtb", "more.dtb"]);
    let board = Board::from_description(workstation, &description);
    board.workstation.write("actual.dtb", husk_card::section(&unified_kernel(&board), ".dtb-1").expect("a tree"));
    assert_eq!(run("dtc", "-q -s -O dts actual.dtb"), run("dtc", "-q -s -O dts expected.dtb"));
}

#[test]
fn card_build_reports_missing_drivers() {
    let workstation = Workstation::new();
    let build = |field: &str, value| {
        let mut description = json!({"kit": BOARD_SPEC.kit, "key": "key.pem"});
        description[field] = value;
        workstation.write("card.yaml", description.to_string());

        let mut husk = husk_test_support::husk::command();
        husk.args(["card", "build", "card.yaml", "-o", "out"]).current_dir(workstation.path(""));
        let output = husk.output().expect("husk starts");
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };

    let (is_built, messages) = build("kernel", json!({"load": ["softdog", "it87_wtd"]}));
    assert!(!is_built && messages.contains("no optional module `it87_wtd`"), "{messages}");

    workstation.write("odd.dts", r#"/dts-v1/; / { mmc { compatible = "acme,mmc"; firmware-name = "acme.bin"; }; };"#);
    stdout_of(program("dtc").args(["-q", "-o", "odd.dtb", "odd.dts"]).current_dir(workstation.path("")));
    let (is_built, messages) = build("deviceTrees", json!(["odd.dtb"]));
    assert!(is_built && messages.contains("odd.dtb: SD will not work") && messages.contains("acme,mmc"), "{messages}");
    assert!(messages.contains("no firmware acme.bin"), "{messages}");
}

#[test]
fn card_with_a_device_tree_boots_under_acpi() {
    let workstation = Workstation::new();
    workstation.write("own.dts", r#"/dts-v1/; / { compatible = "acme,gateway"; };"#);
    stdout_of(program("dtc").args(["-q", "-o", "own.dtb", "own.dts"]).current_dir(workstation.path("")));
    let mut description = workstation.describe(&[plain_pod("bundled")]);
    description["deviceTrees"] = json!(["own.dtb"]);

    let mut board = Board::from_description(workstation, &description);
    board.power_on();
    board.wait_for_console("the firmware provides only ACPI");
    board.wait_until_ready("bundled-husk");
}

/// Debian's kernel stands in for the vendor's. Its modules are compressed, as theirs often are.
#[test]
fn vendors_kernel_and_modules_boot() {
    let workstation = Workstation::new();
    let mut description = workstation.describe(&[plain_pod("bundled")]);
    let [image, modules] = ["kernel", "modules"].map(|name| BOARD_SPEC.kit.join(name));
    description["kernel"] = json!({"image": image, "modules": modules, "options": "loglevel=6 vendor=acme"});
    let mut board = Board::from_description(workstation, &description);
    board.power_on();
    board.wait_for_console("vendor=acme");
    board.wait_until_ready("bundled-husk");
}

#[test]
fn card_is_valid_and_grows_around_the_vendors_loader() {
    let workstation = Workstation::new();
    workstation.write("loader.bin", [7; 4096]);
    let mut description = workstation.describe(&[plain_pod("bundled")]);
    description["vendorLoaders"] = json!([{"file": "loader.bin", "offset": 32 << 10}]);
    let mut board = Board::from_description(workstation, &description);
    let path = board.card.clone().expect("a card");
    let card = File::options().read(true).write(true).open(&path).expect("a file");

    let partitions = board.partitions();
    let fat = [partitions.loader.clone(), partitions.slot(husk_update::Slot::A).clone()];
    for partition in fat.into_iter().chain(partitions.settings).chain(partitions.states.into_iter().flatten()) {
        let mut content = vec![0; partition.size() as usize];
        card.read_exact_at(&mut content, partition.range.start).expect("a partition");
        board.workstation.write("fat.img", content);
        stdout_of(program("fsck.vfat").arg("-n").arg(board.workstation.path("fat.img")));
    }

    card.set_len(2048 * MIB).expect("a size");
    board.power_on();
    board.wait_until_ready("bundled-husk");
    board.power_off();
    assert!(stdout_of(program("sgdisk").arg("--verify").arg(&path)).contains("No problems found"));
    assert!(board.partitions().data.range.end > 2040 * MIB);

    let mut loader = [0; 4096];
    card.read_exact_at(&mut loader, 32 << 10).expect("the loader");
    assert_eq!(loader, [7; 4096]);
}

#[test]
fn drivers_load_on_hot_plug_and_selftest_reports_them() {
    let workstation = Workstation::new();
    let mut description = workstation.describe(&[plain_pod("bundled")]);
    description["config"] = json!({"husk": {"devices": {"serial.husk.dev/meter": {"path": "/dev/ttyUSB0"}}}});
    let mut board = Board::from_description(workstation, &description);
    board.add_args("-device qemu-xhci -device i6300esb -chardev null,id=meter");
    let mut monitor = Monitor::power_on_and_connect(&mut board);
    board.wait_until_ready("bundled-husk");
    board.query_console("selftest", "FAIL peripheral: serial.husk.dev/meter");

    assert_eq!(monitor.execute_hmp("device_add usb-serial,chardev=meter,always-plugged=on"), "");
    board.query_console("selftest", "PASS peripheral: serial.husk.dev/meter");
    for area in ["storage", "slots", "watchdog", "uplink", "agent"] {
        assert!(board.console().contains(&format!("PASS {area}: ")), "{area}");
    }
    assert!(board.console().contains(" clock: 20"));
}

#[test]
fn port_is_matched_by_mac_and_carries_a_vlan() {
    let wire = UdpSocket::bind("127.0.0.1:0").expect("a port");
    wire.set_read_timeout(Some(Duration::from_secs(1))).expect("a timeout");
    let workstation = Workstation::new();
    let mut description = workstation.describe(&[plain_pod("bundled")]);
    let mac = "52:54:00:00:00:07";
    description["network"] = json!({"interfaces": [
        {"mac": mac, "address": "192.168.7.1/24", "mtu": 1400, "routes": [{"to": "10.9.0.0/16", "via": "192.168.7.9"}]},
        {"name": "plant", "vlan": {"id": 42, "parent": mac}},
    ]});
    let mut board = Board::from_description(workstation, &description);
    let address = wire.local_addr().expect("an address");
    board.add_args(&format!("-netdev socket,id=wire,udp={address},localaddr=127.0.0.1:0"));
    board.add_args(&format!("-device e1000,romfile=,netdev=wire,mac={mac}"));
    board.power_on();

    board.wait_for_console(": MTU 1400");
    board.wait_for_console(": 192.168.7.1/24");
    until("a tagged DHCP request", || {
        let mut frame = [0; 1600];
        wire.recv(&mut frame).ok()?;
        (frame[12..18] == [0x81, 0, 0, 42, 8, 0] && frame[40..42] == [0, 67]).then_some(())
    });
    board.wait_for_console(": 10.0.2.15/24");
    assert!(!board.console().contains("cannot route"));
}

#[test]
fn example_runs_within_the_memory_budget() {
    let workstation = Workstation::new();
    let mut pod = plain_pod("example");
    pod["spec"]["containers"][0]["image"] = "busybox".into();
    pod["spec"]["containers"][0]["command"] = json!(["sleep", "100000"]);
    let description = workstation.describe(&[pod]);
    let mut board = Board::from_description(workstation, &description);
    board.memory = &BOARD_SPEC.budget.memory;
    board.power_on();
    board.wait_until_ready("example-husk");
}

/// QEMU has no boot ROM for this chip, so it starts the kernel of the card's system itself.
#[test]
fn pod_runs_on_imx8mp_evk() {
    let Some(qemu) =
        BOARD_SPEC.uefi.as_ref().and_then(|uefi| uefi.newer_qemu.clone()).filter(|_| BOARD_SPEC.code == "aarch64")
    else {
        return not_applicable("the kit is for another architecture, or this machine cannot run QEMU 10");
    };
    let workstation = Workstation::new();
    let mut description = workstation.describe(&[plain_pod("bundled")]);
    description["deviceTrees"] = json!(["imx8mp-evk.dtb"]);
    let mut board = Board::from_description(workstation, &description);

    let unified = unified_kernel(&board);
    for name in [".kernel", ".initrd", ".dtb-1"] {
        board.workstation.write(&name[1..], husk_card::section(&unified, name).expect(name));
    }

    let machine = "-M imx8mp-evk -display none -serial null -serial stdio -kernel kernel -initrd initrd -dtb dtb-1 \
                   -drive file=DISK,if=sd,bus=2,format=raw -append";
    let options = "console=ttymxc1 quiet gpt rootfstype=ramfs cryptomgr.notests".to_owned();
    board.command =
        qemu.into_iter().chain(machine.split(' ').map(String::from)).chain([options]).collect::<Vec<_>>().leak();
    board.memory = "1G";
    board.address = None;
    board.power_on();
    board.query_console("get pods", "1/1     Running");
}
