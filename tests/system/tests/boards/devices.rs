//! GPIO pins and a bus, driven and read from outside the machine through two emulator sockets: the monitor reads
//! memory, and qtest sets input lines. A machine without pins has simulated outputs that are printed on its console.

use serde_json::json;

use crate::boards::board::{Board, until};
use crate::boards::cluster::CONFIG;
use crate::boards::kind::BOARD_SPEC;
use crate::boards::monitor::{LineSocket, Monitor};
use crate::boards::workstation::Workstation;

/// Monitor command that reads the GPIO controller's data register.
const READ_PINS: &str = "xp /1wx 0x090303fc";
/// Bit of the relay in the GPIO data register.
const RELAY: u32 = 1 << 0;
/// Bit of the LED in the GPIO data register.
const LED: u32 = 1 << 1;
/// Number of the button's input line.
const BUTTON: u32 = 2;

/// A pod through which the test sets the simulated temperature, each time after the relay has followed the previous
/// value.
const WEATHER: &str = r#"
---
apiVersion: v1
kind: Pod
metadata: {name: weather}
spec:
  volumes: [{name: sensor, hostPath: {path: /sys/module/i2c_husk_sim/parameters}}]
  containers:
  - name: app
    image: busybox
    command: [sleep, "100000"]
    volumeMounts: [{name: sensor, mountPath: /sensor}]
"#;

/// A pod that watches a button.
const DOORBELL: &str = r#"
---
apiVersion: v1
kind: Pod
metadata: {name: doorbell}
spec:
  restartPolicy: Never
  containers:
  - name: app
    image: device-tool
    args: [get, button, edges, button, "2", 10m, say, rung]
    resources: {limits: {gpio.husk.dev/button: 1}}
"#;

fn example(name: &str) -> String {
    std::fs::read_to_string(husk_test_support::husk::example(name)).expect("an example")
}

impl Monitor {
    /// Returns the levels of all pins.
    fn pins(&mut self) -> u32 {
        let output = self.execute_hmp(READ_PINS);
        let word = output.trim().rsplit("0x").next().unwrap_or_default();
        u32::from_str_radix(word, 16).unwrap_or_else(|_| panic!("{output}"))
    }

    /// Returns the QOM path of the GPIO controller.
    fn chip(&mut self) -> String {
        let tree = self.execute_hmp("info qom-tree /machine/unattached");
        let line = tree.lines().find(|line| line.contains("(pl061)")).unwrap_or_else(|| panic!("no pins: {tree}"));
        let name = line.split_whitespace().next().expect("a name").trim_start_matches('/');
        format!("/machine/unattached/{name}")
    }
}

// spec: RES-14
#[test]
fn examples_drive_pins_from_bus_on_smallest_machine() {
    let (workstation, has_chip) = (Workstation::new(), !BOARD_SPEC.has_kernel_module("gpio-husk-sim"));
    let (gateway, blinky) = (example("edge-gateway.yaml"), example("blinky.yaml"));
    let manifests = format!("{gateway}\n---\n{blinky}{WEATHER}{}", if has_chip { DOORBELL } else { "" });
    workstation.bundle("data/bundles/pods.tar", &manifests, &BOARD_SPEC.code);
    let mut board = Board::new(workstation);
    board.memory = &BOARD_SPEC.budget.memory;
    board.kernel_args = if has_chip { "" } else { "loglevel=7" };
    board.add_args("-qtest unix:wires,server=on,wait=off -qtest-log none -no-shutdown");
    let mut monitor = Monitor::power_on_and_connect(&mut board);
    let pins = |monitor: &mut Monitor| match has_chip {
        true => Some(monitor.pins()),
        false => u32::from_str_radix(board.console().rsplit_once("pins: 0x")?.1.get(..2)?, 16).ok(),
    };
    board.wait_until_ready("edge-gateway-husk");
    board.wait_until_ready("weather-husk");
    // The relay follows the temperature while the LED blinks.
    for (temperature, is_on) in [(30000, true), (20500, false), (30000, true)] {
        let script = format!("echo {temperature} > /sensor/temperature");
        crate::boards::workstation::stdout_of(&mut board.kubectl(&["exec", "weather-husk", "--", "sh", "-c", &script]));
        for pin in [RELAY, LED] {
            until("a pin follows", || pins(&mut monitor).filter(|pins| (pins & pin != 0) == is_on));
        }
    }
    if has_chip {
        let (chip, mut qtest) = (monitor.chip(), LineSocket::connect(&board.workstation.path("wires")));
        board.wait_for_log("doorbell-husk", "watching");
        for (level, word) in [(1, "rising"), (0, "falling")] {
            qtest.send(&format!("set_irq_in {chip} unnamed-gpio-in {BUTTON} {level}"));
            assert_eq!(qtest.line().trim(), "OK");
            board.wait_for_log("doorbell-husk", word);
        }
        board.wait_for_log("doorbell-husk", "rung");
        monitor.execute(&json!({"execute": "system_powerdown"}));
        board.wait_for_console("the power button was pressed");
    } else {
        board.type_line("poweroff");
    }
    // After shutdown, the pins are unclaimed and off, whatever their last state was.
    board.wait_for_console("Power down");
    assert_eq!(pins(&mut monitor).map(|pins| pins & (RELAY | LED)), Some(0));
    assert!(!board.console().contains("the agent exited"));
}

// spec: RES-14
#[test]
fn debounced_input_ignores_short_pulses() {
    if BOARD_SPEC.has_kernel_module("gpio-husk-sim") {
        return husk_prerequisites::not_applicable("the board has no inputs");
    }

    let workstation = Workstation::new();
    workstation.bundle("data/bundles/pods.tar", DOORBELL, &BOARD_SPEC.code);
    let button = format!("{{chip: gpiochip0, line: {BUTTON}, direction: input, bias: pullDown, debounce: 5s}}");
    workstation.write("data/config.yaml", format!("{CONFIG}  devices: {{gpio.husk.dev/button: {button}}}\n"));

    let mut board = Board::new(workstation);
    board.add_args("-qtest unix:wires,server=on,wait=off -qtest-log none");
    let chip = Monitor::power_on_and_connect(&mut board).chip();
    let mut qtest = LineSocket::connect(&board.workstation.path("wires"));
    board.wait_for_log("doorbell-husk", "watching");

    // Without debouncing, the first pulse would make the pod print both edges.
    for level in [1, 0, 1, 0, 1] {
        qtest.send(&format!("set_irq_in {chip} unnamed-gpio-in {BUTTON} {level}"));
        assert_eq!(qtest.line().trim(), "OK");
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    assert_eq!(board.wait_for_log("doorbell-husk", "rising"), "low\nwatching\nrising\n");
}
