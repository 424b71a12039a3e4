//! Updates of the firmware through the gateway, on a board with a boot loader.

use std::fs;
use std::io::Write as _;
use std::time::Duration;

use husk_api::system_update::{STATUS, VERSION_LABEL};
use husk_mcu_wire::node::{FIRMWARE_HEADER, FirmwareAreas};
use husk_test_support::namespace::is_isolated;
use husk_test_support::peers::{read_head, serve};
use husk_test_support::world::is_ready;
use serde_json::{Value, json};

use super::rig::{NODE, Rig, actor, spec};
use crate::mcu::board::{Board, board_type, rng, until, until_within};
use crate::mcu::buses::{CLAIMS, devices, expected_log};

/// The transfer of a firmware takes a minute at the speed of the serial line.
const TIMEOUT: Duration = Duration::from_secs(600);

impl Rig {
    /// Like [`Rig::start`], with the peripherals that the guest `mcu-buses` claims.
    fn with_devices() -> Option<Self> {
        is_isolated().then(|| {
            let file = tempfile::NamedTempFile::new().expect("a file");
            fs::write(file.path(), devices("")).expect("written");

            let (board, _) = Board::with_identity(&format!("--devices {}", file.path().display()));
            let settings = format!("microcontrollers: {}", board.settings());
            Self::connect(board, &settings)
        })
    }

    /// Signs a firmware as this version, serves it, and requests it on the Node.
    fn request(&self, firmware: &str, version: &str, key: &str) {
        let name = board_type().name;
        let sign =
            format!("board firmware {firmware} --board {name} --version {version} --key {key}.pem -o update.husk");
        self.board.husk(&sign).expect("an update");

        let update = fs::read(self.board.path("update.husk")).expect("a file");
        serve("127.0.0.1:8001", move |mut stream| {
            read_head(&mut stream);
            drop(write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", update.len()));
            drop(stream.write_all(&update));
        });
        let annotations = json!({"husk.dev/update-url": "http://127.0.0.1:8001/update.husk"});
        self.send("PATCH", NODE, &json!({"metadata": {"annotations": annotations}}));
    }

    /// Waits until the update is in this phase, and returns the Node.
    #[track_caller]
    fn wait_for_update(&self, phase: &str) -> Value {
        until_within(TIMEOUT, || self.get(NODE), |node| is_ready(node) && status(node)["phase"] == phase)
    }
}

fn status(node: &Value) -> Value {
    serde_json::from_str(node["metadata"]["annotations"][STATUS].as_str().unwrap_or_default()).unwrap_or_default()
}

fn version(node: &Value) -> &str {
    node["metadata"]["labels"][VERSION_LABEL].as_str().unwrap_or_default()
}

#[test]
fn update_is_committed_and_keeps_the_pods() {
    let Some(mut rig) = Rig::start() else { return };
    let before = rig.run("web", &actor("lines=1 wait"));

    rig.request("firmware.bin", "9.0.0", "key");
    assert_eq!(version(&rig.wait_for_update("Committed")), "9.0.0");

    rig.power_cycle();
    rig.run("later", &actor("wait"));
    assert_eq!(version(&rig.get(NODE)), "9.0.0");
    assert_eq!(rig.wait_for_pod("web", is_ready)["metadata"]["uid"], before["metadata"]["uid"]);
}

#[test]
fn broken_firmware_is_rolled_back_through_power_cuts() {
    let Some(mut rig) = Rig::start() else { return };
    let before = rig.run("web", &actor("wait"));
    let old = version(&rig.wait_for_node(|node| !version(node).is_empty())).to_owned();

    // Its vector table is intact, and its first instruction is undefined.
    let areas = FirmwareAreas::of(board_type()).expect("a boot loader");
    let mut firmware = fs::read(rig.board.path("firmware.bin")).expect("a firmware");
    let start = areas.active.start + FIRMWARE_HEADER;
    let entry = u32::from_le_bytes(firmware[start + 4..start + 8].try_into().expect("a word")) as usize & 0x00ff_fffe;
    firmware[entry..entry + 2].copy_from_slice(&[0x00, 0xde]);
    fs::write(rig.board.path("broken.bin"), firmware).expect("written");

    let state = |rig: &Rig| fs::read(rig.board.path("flash.bin")).expect("a flash")[areas.state.clone()].to_vec();
    let idle = state(&rig);
    rig.request("broken.bin", "9.0.0", "key");
    until_within(TIMEOUT, || state(&rig) != idle, |has_begun| *has_begun);

    let mut random = rng();
    for _ in 0..20 {
        std::thread::sleep(Duration::from_millis(50 + random(400) as u64));
        rig.power_cycle();
    }

    assert_eq!(version(&rig.wait_for_update("RolledBack")), old);
    assert_eq!(rig.wait_for_pod("web", is_ready)["metadata"]["uid"], before["metadata"]["uid"]);
    rig.run("later", &actor("wait"));
}

#[test]
fn firmware_that_only_the_gateway_has_signed_is_refused() {
    let Some(rig) = Rig::start() else { return };
    let before = rig.run("web", &actor("wait"));

    rig.request("firmware.bin", "9.0.0", "gateway");

    let node = rig.wait_for_update("Failed");
    assert!(status(&node)["message"].to_string().contains("sign"), "{node}");
    assert_eq!(super::rig::instance(&rig.pod("web")), super::rig::instance(&before));
}

#[test]
fn update_keeps_the_declared_pins() {
    let Some(rig) = Rig::with_devices() else { return };
    rig.request("firmware.bin", "9.0.0", "key");
    let node = rig.wait_for_update("Committed");
    assert!(CLAIMS.iter().all(|name| node["status"]["capacity"][name] == "1"), "{node}");

    let mut pod = spec("buses:1", "all");
    pod["restartPolicy"] = json!("Never");
    pod["containers"][0]["resources"]["limits"] = Value::from_iter(CLAIMS.map(|name| (name, "1")));
    rig.import("mcu-buses", "buses:1", "key");
    rig.create("buses", &pod);
    until(|| rig.log("buses"), |log| *log == expected_log("1 2 3 0"));
}

#[test]
fn firmware_that_would_ignore_the_declared_pins_is_refused() {
    let Some(rig) = Rig::with_devices() else { return };
    let mut firmware = fs::read(rig.board.path("firmware.bin")).expect("a firmware");
    while let Some(marker) = firmware.windows(8).position(|bytes| bytes == b"HUSKPINS") {
        firmware[marker] = 0;
    }
    fs::write(rig.board.path("older.bin"), firmware).expect("written");

    rig.request("older.bin", "9.0.0", "key");
    let node = rig.wait_for_update("Failed");
    assert!(status(&node)["message"].to_string().contains("another kind of board"), "{node}");
}
