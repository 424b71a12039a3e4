//! USB serial adapters that are plugged in late, and then swap their ports and names. They are QEMU's FTDI adapters.

use serde_json::json;

use crate::boards::board::{Board, until};
use crate::boards::cluster::CONFIG;
use crate::boards::kind::BOARD_SPEC;
use crate::boards::monitor::Monitor;
use crate::boards::workstation::{Workstation, pod};

const POD: &str = "meter-husk";
const DEVICES: &str = "  devices:
    serial.husk.dev/by-serial: {path: 'usb:serial=METER'}
    serial.husk.dev/by-port: {path: 'usb:port=1-2'}
";
/// The first port that the kernel detects, whichever adapter that is.
const FIRST_PORT: &str = "  devices: {serial.husk.dev/first: {path: /dev/ttyUSB0}}\n";

impl Monitor {
    /// Plugs in an adapter whose output goes to the file `id`.
    fn plug(&mut self, id: &str, serial: &str, port: u8) {
        let device = format!("device_add usb-serial,id={id},chardev={id},bus=usb.0,port={port},serial={serial}");
        for line in [format!("chardev-add file,id={id},path={id}"), device] {
            assert_eq!(self.execute_hmp(&line), "", "{line}");
        }
    }

    fn unplug(&mut self, id: &str) {
        assert_eq!(self.execute_hmp(&format!("device_del {id}")), "");
    }
}

/// Boots a board without adapters, and waits until its bundled pod is waiting for the ports with these labels.
fn boot(devices: &str, labels: &[&str]) -> Option<(Board, Monitor)> {
    if !BOARD_SPEC.has_kernel_module("ftdi_sio") {
        husk_prerequisites::not_applicable("the board has no driver for QEMU's serial adapter");
        return None;
    }

    let mut meter = pod("meter", "device-tool", &["forever"]);
    for label in labels {
        meter["spec"]["containers"][0]["resources"]["limits"][format!("serial.husk.dev/{label}")] = json!(1);
    }
    let workstation = Workstation::with(&[meter]);
    workstation.write("data/config.yaml", format!("{CONFIG}{devices}"));

    let mut board = Board::new(workstation);
    board.add_args("-device qemu-xhci,id=usb");
    let monitor = Monitor::power_on_and_connect(&mut board);
    board.wait_for_pod(POD, |pod| pod["status"].to_string().contains("Insufficient serial.husk.dev/"));
    Some((board, monitor))
}

/// Sends a port's label through it until that arrives at the adapter `id`, and asserts that the pod has not restarted.
fn assert_connected(board: &Board, label: &str, id: &str) {
    assert_eq!(crate::boards::api::app(&board.wait_until_ready(POD))["restartCount"], 0);
    until(&format!("{label} reaches {id}"), || {
        // The command fails until the kernel has detected the adapter.
        let mut command = board.kubectl(&["exec", POD, "--", "device-tool", "send", label, label, "flush", label]);
        let is_drained = command.output().expect("kubectl starts").status.success();
        std::fs::read_to_string(board.workstation.path(id)).ok().filter(|output| is_drained && output.contains(label))
    });
}

// spec: RES-14
#[test]
fn adapters_are_selected_by_serial_number_and_port() {
    let Some((board, mut monitor)) = boot(DEVICES, &["by-serial", "by-port"]) else { return };
    monitor.plug("meter", "METER", 1);
    monitor.plug("modem", "MODEM", 2);
    assert_connected(&board, "by-serial", "meter");
    assert_connected(&board, "by-port", "modem");

    monitor.unplug("meter");
    monitor.unplug("modem");
    until("the Node reports the loss", || {
        let node = board.request("GET", "/api/v1/nodes/husk", None).ok();
        (node["status"]["allocatable"]["serial.husk.dev/by-serial"] == "0").then_some(())
    });

    // In this order, the adapters get each other's names.
    monitor.plug("spare", "SPARE", 2);
    assert_connected(&board, "by-port", "spare");
    monitor.plug("moved", "METER", 3);
    assert_connected(&board, "by-serial", "moved");
}

// spec: RES-14
#[test]
fn replugged_adapter_keeps_its_name() {
    let Some((board, mut monitor)) = boot(FIRST_PORT, &["first"]) else { return };
    for id in ["before", "after"] {
        monitor.plug(id, "METER", 1);
        assert_connected(&board, "first", id);
        monitor.unplug(id);
        std::thread::sleep(std::time::Duration::from_secs(3));
    }
}
