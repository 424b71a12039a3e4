//! Clocks, random numbers and call stacks on a board without a gateway.

use std::fs;

use serde_json::{Value, json};

use crate::mcu::board::{Board, Sleep};

pub(crate) const MODULE: &str = include_str!("services.wat");

/// Returns a pod that runs one export of the module once.
pub(crate) fn pod(name: &str, image: &str, export: &str, annotations: &Value) -> Value {
    let spec = json!({"restartPolicy": "Never", "containers": [{"name": "app", "image": image, "command": [export]}]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "annotations": annotations}, "spec": spec})
}

fn exit_code(board: Board, export: &str, annotations: &Value) -> Value {
    fs::write(board.path("services.wat"), MODULE).expect("written");
    let board = board.start(&pod("guest", "./services.wat", export, annotations).to_string(), "", Sleep::Real);

    let code = board.wait_for_exit("guest", "app")["exitCode"].take();
    board.assert_unharmed();
    code
}

#[test]
fn time_of_day_is_an_error_and_short_sleeps_are_not_cut() {
    assert_eq!(exit_code(Board::new(), "date", &json!({})), 1);
    assert_eq!(exit_code(Board::new(), "naps", &json!({})), 0);
}

#[test]
fn random_bytes_need_a_generator_and_a_valid_buffer() {
    assert_eq!(exit_code(Board::new(), "random", &json!({})), 0);
    assert_eq!(exit_code(Board::new(), "outside", &json!({})), 139);

    let board = Board::new();
    fs::write(board.path("no-generator"), "").expect("written");
    assert_eq!(exit_code(board, "random", &json!({})), 1);
}

#[test]
fn annotation_enlarges_the_call_stack() {
    assert_eq!(exit_code(Board::new(), "deep", &json!({})), 139);
    assert_eq!(exit_code(Board::new(), "deep", &json!({"husk.dev/call-stack.app": "16Ki"})), 0);
}
