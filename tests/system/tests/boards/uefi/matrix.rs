//! One kit boots PCs without virtio. The six machines have every kind of disk, and every pair of a NIC and a console.

use serde_json::{Value, json};

use super::pc::{self, Bus, Com1, Nic, Pc};
use crate::boards::board::{Board, until};
use crate::boards::kit::{VERSIONS, plain_pod};
use crate::boards::workstation::Workstation;

/// The only console of a PC.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Console {
    Screen,
    Serial,
    Neither,
}

/// Returns a PC that is powered off. `kernel` is that section of its card's description.
fn assemble(bus: Bus, nic: Nic, console: Console, kernel: Value) -> Option<Pc> {
    if !pc::is_available() {
        return None;
    }

    let workstation = Workstation::new();
    let mut description = workstation.describe(&[plain_pod("bundled")]);
    description["kernel"] = kernel;

    let mut pc = Pc::new(Board::from_description(workstation, &description), bus);
    pc.nic = nic;
    pc.has_screen = console == Console::Screen;
    pc.com1 = if console == Console::Serial { Com1::Console } else { Com1::Absent };
    Some(pc)
}

/// Boots a PC, checks its pod, its console and its self-test, and shuts it down. Returns its `status.txt`.
fn assert_works(pc: &mut Pc, while_running: fn(&Pc)) -> String {
    pc.power_on();
    pc.wait_until_ready("bundled-husk");
    let status = pc.update_status();
    assert_eq!((status.version.to_string().as_str(), status.slot), (VERSIONS[0], husk_update::Slot::A));

    until("status.txt", || pc.status_file().filter(|text| text.contains("PASS agent") && text.contains("10.0.2.15")));
    while_running(pc);

    if pc.has_screen {
        pc.wait_for_screen("10.0.2.15");
        pc.wait_for_screen("bundled-husk");
        pc.type_keys("poweroff");
        pc.wait_until_off();
    } else if pc.com1 == Com1::Console {
        pc.query_console("selftest", "PASS storage: wrote");
        pc.type_line("poweroff");
        pc.wait_until_off();
    } else {
        pc.press_power_button();
    }

    let report = pc.status_file().expect("status.txt");
    for area in ["storage", "slots", "uplink"] {
        assert!(report.contains(&format!("PASS {area}: ")), "{report}");
    }
    report
}

fn assert_boots(bus: Bus, nic: Nic, console: Console) {
    let Some(mut pc) = assemble(bus, nic, console, json!({})) else { return };

    let report = assert_works(&mut pc, |_| ());
    assert!(report.contains("PASS watchdog: iTCO_wdt"), "{report}");
}

#[test]
fn emmc_with_screen() {
    assert_boots(Bus::Emmc, Nic::E1000e, Console::Screen);
}

#[test]
fn usb_with_screen() {
    assert_boots(Bus::Usb, Nic::Rtl8139, Console::Screen);
}

#[test]
fn nvme_without_console() {
    assert_boots(Bus::Nvme, Nic::Rtl8139, Console::Neither);
}

#[test]
fn large_sectors_without_console() {
    assert_boots(Bus::Nvme4k, Nic::E1000e, Console::Neither);
}

/// Like a Super I/O chip, the IB700 has no alias. The PC has no chip for the second module.
#[test]
fn sd_with_serial_port_and_named_watchdog() {
    let kernel = json!({"load": ["ib700wdt", "it87_wdt"]});
    let Some(mut pc) = assemble(Bus::Sd, Nic::Rtl8139, Console::Serial, kernel) else { return };
    // Its longest timeout is 30 s, which a stalled emulator could exceed.
    pc.add_args("-device ib700 -action watchdog=none");

    let report = assert_works(&mut pc, |_| ());
    for line in ["PASS watchdog: IB700", "PASS kernel.load: ib700wdt", "FAIL kernel.load: it87_wdt", "ttyS0"] {
        assert!(report.contains(line), "{line}: {report}");
    }
    assert!(!report.contains("ttyS1"), "{report}");
}

/// QEMU emulates no modem, so its USB CD drive receives the commands.
#[test]
fn ahci_with_serial_port_software_watchdog_and_modem() {
    let kernel = json!({"options": "module_blacklist=iTCO_wdt husk.eject=46f4:0001"});
    let Some(mut pc) = assemble(Bus::Ahci, Nic::E1000e, Console::Serial, kernel) else { return };
    pc.add_args("-blockdev null-co,node-name=disc,read-zeroes=on,read-only=on");
    pc.add_args("-device usb-bot,id=modem -device scsi-cd,bus=modem.0,drive=disc");

    let report = assert_works(&mut pc, |pc| {
        until("the eject", || pc.monitor().execute_hmp("info block").contains("tray open").then_some(()));
    });
    assert!(report.contains("WARN watchdog: a software watchdog") && !report.contains("PASS watchdog"), "{report}");
}
