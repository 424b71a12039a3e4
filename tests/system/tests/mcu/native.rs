//! Translated code behaves as the interpreter does.

use std::fs;

use husk_mcu_wire::message::{Line, Subject, Tail};
use husk_test_support::programs;
use serde_json::Value;

use crate::mcu::board::{Board, Sleep, board_type, numbers, until};
use crate::mcu::limits::{assert_exit_codes_of_traps, worker};
use crate::mcu::manifests::{pod_with_containers, single_actor_pod};

/// Runs a module to its end, and returns its exit code and the last lines of its log.
fn outcome(module: &str, fuel: &str, options: &str) -> (Value, String) {
    let board = Board::new();
    fs::write(board.path("program.wat"), module).expect("written");
    let app = format!("{{name: app, image: ./program.wat, resources: {{limits: {{husk.dev/fuel: {fuel}}}}}}}");

    let board = board.start(&pod_with_containers("program", "Never", &[app]), options, Sleep::Real);
    let code = board.wait_for_exit("program", "app")["exitCode"].take();
    board.assert_unharmed();

    // How many lines the board keeps depends on their timestamps. Each line is a checksum of all that came before.
    (code, board.query("logs program --tail 16"))
}

/// Returns what `husk bundle build` reports about the translation of these pods.
fn report(board: &Board, pods: &str, options: &str) -> String {
    fs::write(board.path("pods.yaml"), pods).expect("written");
    let mut husk = husk_test_support::husk::command();
    husk.args(["bundle", "build", "pods.yaml", "-o", "out.husk", "-t", &format!("mcu:{}", board_type().name)]);
    let output = husk.args(options.split(' ')).current_dir(board.path("")).output().expect("husk starts");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Returns the speed of a worker over three seconds of the board's clock. Its log covers less than one period of a limit.
fn work_per_millisecond(board: &Board) -> f64 {
    let sample = || {
        let bytes = board.link().read(Subject::Log(0, 0)).expect("a log");
        let (_, lines) = postcard::from_bytes::<Tail<'_, Line<'_>>>(&bytes).expect("lines");
        let last = lines.iter().last()?;
        Some((last.time as f64, *numbers(&String::from_utf8_lossy(last.text), "done").first()? as f64))
    };

    let first = until(sample, Option::is_some).expect("a line");
    let last = until(sample, |now| now.is_some_and(|now| now.0 > first.0 + 3000.0)).expect("a line");
    (last.1 - first.1) / (last.0 - first.0)
}

#[track_caller]
fn assert_same(module: &str, fuel: &str, code: i32) {
    let interpreted = outcome(module, fuel, "");
    assert!(interpreted.0 == code && interpreted.1.lines().count() > 2, "{interpreted:?}\n{module}");
    assert_eq!(outcome(module, fuel, "--native"), interpreted, "{module}");
}

#[test]
fn every_instruction_has_the_same_results() {
    let board = Board::new();
    for module in programs::every_instruction(30) {
        assert_same(&module, "1G", 0);

        fs::write(board.path("program.wat"), module).expect("written");
        let report = report(
            &board,
            &pod_with_containers("p", "Never", &["{name: app, image: ./program.wat}".into()]),
            "--native",
        );
        assert!(report.ends_with("functions are native\n"), "{report}");
    }
}

#[test]
fn random_modules_have_the_same_results_and_use_the_same_fuel() {
    let count = std::env::var("HUSK_NATIVE_SEEDS").map_or(6, |count| count.parse().expect("a number"));
    (0..count).for_each(|seed| assert_same(&programs::random(seed), "1M", 152));
}

#[test]
fn signalling_nans_become_quiet() {
    assert_same(&programs::signalling_nans(), "1G", 0);
}

#[test]
fn recursion_outgrows_the_native_stack() {
    assert_same(&programs::recursion(), "300k", 152);
}

#[test]
fn every_trap_has_its_exit_code() {
    assert_exit_codes_of_traps("--native");
}

#[test]
fn cpu_limit_holds_and_a_spinning_guest_is_killed() {
    let start = |pods: &str| Board::new().start(pods, "--native", Sleep::Real);
    let cpu_share = work_per_millisecond(&start(&worker("w", "{limits: {cpu: 250m}}")))
        / work_per_millisecond(&start(&worker("w", "{}")));
    assert!((0.17..0.33).contains(&cpu_share), "{cpu_share}");

    let board =
        start(&(single_actor_pod("spinner", "lines=1 spin") + &single_actor_pod("other", "sleep=50 lines=2 wait")));
    assert_eq!(numbers(&board.wait_for_output("logs other", "line 2"), "line"), [1, 2]);
    board.query("delete pod spinner --grace-period 1");
    assert_eq!(board.query("get pods -o name"), "pod/other\n");
    board.assert_unharmed();
}

#[test]
fn greenhouse_runs_with_as_much_native_code_as_fits() {
    let pods =
        fs::read_to_string(husk_test_support::husk::root().join("examples/mcu/greenhouse.yaml")).expect("the example");
    let board = Board::new().start(&pods, "--native", Sleep::Real);
    board.wait_for_output("logs thermostat -c heater", "for 21 C");
    board.wait_for_output("logs presses -c counter", " presses");
    board.assert_unharmed();
}

#[test]
fn only_the_named_images_are_translated() {
    let board = Board::new();
    let pods =
        fs::read_to_string(husk_test_support::husk::root().join("examples/mcu/greenhouse.yaml")).expect("the example");

    let printed = report(&board, &pods, "--native=mcu-counter,mcu-actor");
    let lines = Vec::from_iter(printed.lines());
    assert!(lines[0].starts_with("mcu-counter: ") && lines[0].ends_with("functions are native"), "{printed}");
    assert_eq!(lines[1..], ["warning: --native: the bundle has no module of the image mcu-actor"]);
    assert!(report(&board, &pods, "--native=nowhere").contains("--native"));
}
