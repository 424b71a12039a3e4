//! Pins, the I2C bus and mailboxes. QEMU models neither pins nor I2C for these boards, so `husk_mcu_rt::emulated`
//! replaces them.

use husk_test_support::husk::root;

use crate::mcu::board::{Board, board_type, numbers};
use crate::mcu::manifests::{actor, pod_with_containers};

#[test]
fn example_runs_and_displays_like_on_linux() {
    let board =
        Board::with_pods(&std::fs::read_to_string(root().join("examples/mcu/greenhouse.yaml")).expect("the example"));
    // A driver reads the sensor and sends a message to the heater, whose pin the other pod observes.
    board.wait_for_output("logs presses -c counter", "000002 presses");
    board.wait_for_output("logs thermostat -c heater", "INFO  on for 21 C\nINFO  off for 21 C\n");
    board.wait_for_output(
        "get pods",
        "NAME         READY   STATUS    RESTARTS   AGE\npresses      2/2     Running   0 ",
    );
    board.wait_for_output("get pods", "thermostat   2/2     Running   0 ");
    let described = board.query("describe pod thermostat");
    for text in [board_type().name, "Guaranteed", "gpio.husk.dev/led", "Started"] {
        assert!(described.contains(text), "{text}: {described}");
    }
    board.wait_for_output("get nodes --show-labels", &format!("kubernetes.io/arch={}", board_type().architecture));
    let both = board.query("get pods,events");
    assert!(
        both.contains("\npod/presses ") && !both.contains("\nevent/"),
        "only names are prefixed with their kind: {both}"
    );
    board.wait_for_output("top node", board_type().name);
    assert!(board.try_query("apply -f pods.yaml").expect_err("not signed").contains("husk board apply"));
    assert_eq!(board.query("delete pod thermostat"), "pod \"thermostat\" deleted\n");
    board.wait_for_output("get events", "heater of pod thermostat ended with exit code 0");
    assert_eq!(board.query("get pods -o name"), "pod/presses\n");
}

#[test]
fn peripherals_need_claims_and_reset_on_kill() {
    let owner = actor(
        "app",
        "raise=led knock=bus0 sleep=100000000",
        "resources: {limits: {gpio.husk.dev/led: 1, i2c.husk.dev/bus0: 1}}",
    );
    let text = "open=led open=button knock=bus0 high=button say=high low=button say=low wait";
    let other = actor("app", text, "resources: {limits: {gpio.husk.dev/button: 1}}");
    let board = Board::with_pods(
        &(pod_with_containers("owner", "Always", &[owner]) + &pod_with_containers("other", "Always", &[other])),
    );
    board.wait_for_output("logs owner", "bus -12");
    let seen = board.wait_for_output("logs other", "high");
    assert!(seen.starts_with("open -1\nopen -2\nbus -3\n") && !seen.contains("low"), "{seen}");
    board.query("delete pod owner --force");
    board.wait_for_output("logs other", "low");
}

#[test]
fn mailbox_is_bounded_and_pod_local() {
    let own = pod_with_containers(
        "own",
        "Never",
        &[actor("app", "send=far long=app flood=app receive send=app say=end", "")],
    );
    let board = Board::with_pods(&(own + &pod_with_containers("other", "Never", &[actor("far", "receive=300", "")])));
    let log = board.wait_for_output("logs own", "end");
    assert_eq!(numbers(&log, "sent"), [&[-2, -4], &*vec![0; board_type().mailbox / 65], &[-3, 0]].concat());
    assert_eq!(numbers(&log, "got"), [64]);
    board.wait_for_output("logs other", "got -1");
}
