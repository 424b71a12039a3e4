//! The firmware of real chips under Renode, which models their flash, pins, timers and serial port. The board's script
//! wires `led` to `button`, and connects an LM75 at 18 °C to the pins of `bus0`.

use husk_mcu_wire::Slot;
use husk_test_support::husk::root;

use crate::mcu::board::Board;
use crate::mcu::buses::{run_all_buses, run_serial_port};
use crate::mcu::manifests::{actor, pod_with_containers, single_actor_pod};

#[test]
fn thermostat_follows_the_sensor_and_drives_a_pin() {
    let pods = std::fs::read_to_string(root().join("examples/mcu/greenhouse.yaml")).expect("the example");
    let mut board = Board::with_pods(&pods);
    board.wait_for_container("thermostat", "sensor", |status| status["ready"] == true);
    board.wait_for_output("logs thermostat -c heater", "on for 21 C");
    board.wait_for_output("logs presses -c counter", "000001 presses");

    board.send_to_monitor("sensor Temperature 22");
    board.wait_for_output("logs thermostat -c heater", "off for 21 C");
    board.send_to_monitor("sensor Temperature 20.5");
    board.wait_for_output("logs presses -c counter", "000002 presses");

    let log = board.query("logs thermostat -c heater");
    assert_eq!(log, "INFO  on for 21 C\nINFO  off for 21 C\nINFO  on for 21 C\n");
    board.assert_unharmed();
}

#[test]
fn absent_i2c_device_is_an_error() {
    let app = actor("app", "knock=bus0 wait", "resources: {limits: {i2c.husk.dev/bus0: 1}}");
    let board = Board::with_pods(&pod_with_containers("probe", "Always", &[app]));
    assert_eq!(board.wait_for_output("logs probe", "bus"), "bus -12\n");
}

#[test]
fn pods_are_restored_after_a_reset() {
    let job = pod_with_containers("job", "Never", &[actor("app", "lines=1", "")]);
    let board = Board::with_pods(&(single_actor_pod("web", "lines=2 wait") + &job));
    assert_eq!(board.wait_for_output("logs web", "line 2"), "line 1\nline 2\n");
    board.wait_for_exit("job", "app");

    board.query("board reset");
    board.wait_for_container("web", "app", |status| status["restartCount"] == 1 && status["ready"] == true);
    assert_eq!(board.pod("job")["status"]["phase"], "Succeeded");
    assert_eq!(board.query("logs job"), "", "the job must not run again");
}

#[test]
fn updates_use_both_slots_and_roll_back() {
    let board = Board::with_pods(&single_actor_pod("first", "wait"));

    // The second update replaces the first bundle, so it depends on an erase.
    for (name, slot) in [("second", Slot::B), ("third", Slot::A)] {
        board.bundle(name, &single_actor_pod(name, "wait"), "").expect("a bundle");
        assert_eq!(board.query(&format!("board apply {name}")), format!("bundle {name} is running\n"));
        assert_eq!(board.link().summary().expect("a summary").bundle.map(|bundle| bundle.slot), Some(slot));
    }

    board.bundle("bad", &single_actor_pod("bad", "sleep=300 exit=1"), "").expect("a bundle");
    let error = board.try_query("board apply bad --ready-within 1s").expect_err("it crashes");
    assert!(error.contains("rolled back"), "{error}");
    assert_eq!(board.query("get pods -o name"), "pod/third\n");
}

#[test]
fn declared_pins_and_buses_reach_their_models() {
    // The shift register starts with 0xc1, and then returns each byte one byte later.
    run_all_buses("mode: 0", "193 1 3 3");
    run_all_buses("mode: 3, lsbFirst: true", "131 1 3 3");
}

#[test]
fn serial_port_queues_bytes_and_reports_losses() {
    run_serial_port();
}
