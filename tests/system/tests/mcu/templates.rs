//! The C template of `husk new`. The tutorial's test runs the Rust template.

use std::fs;

use husk_test_support::husk::run;

use crate::languages::project::{self, NAME};
use crate::mcu::board::{Board, Sleep};
use crate::mcu::manifests::pod_with_containers;

#[test]
fn c_template_runs_unchanged_on_linux_and_on_the_board() {
    let project = project::build("mcu-c");
    let on_linux = run(&project.join("pod.yaml"), &[]);
    assert_eq!(on_linux.code, Some(0), "{}", on_linux.stderr);
    assert_eq!(on_linux.log(NAME)[3], "reading 3: 21.5 C");

    let board = Board::new();
    let module = format!("{NAME}.wasm");
    fs::copy(project.join(&module), board.path(&module)).expect("copied");

    let variables = "[{name: I2C_BUS, value: bus0}, {name: COUNT, value: '2'}]";
    let app =
        format!("{{name: app, image: ./{module}, env: {variables}, resources: {{limits: {{i2c.husk.dev/bus0: 1}}}}}}");
    let unchanged = fs::read_to_string(project.join("pod.yaml")).expect("created");
    let pods = format!("{unchanged}---\n{}", pod_with_containers("wired", "Never", &[app]));
    let board = board.start(&pods, "", Sleep::Real);

    assert_eq!(board.wait_for_exit(NAME, NAME)["exitCode"], 0);
    assert_eq!(board.query(&format!("logs {NAME} --tail 1")), "reading 3: 21.5 C\n");

    assert_eq!(board.wait_for_exit("wired", "app")["exitCode"], 0);
    assert_eq!(board.query("logs wired"), "reading 1: 19.5 C\nreading 2: 19.0 C\n");
}
