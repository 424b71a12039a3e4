//! On a board that interprets its guests, translated code behaves as the interpreter does.

mod traps;

use husk_test_support::programs;
use husk_test_support::wat::guest;
use serde_json::json;

use crate::boards::api::PODS;
use crate::boards::board::Board;
use crate::boards::guests::{assert_attacks_terminate, assert_trap_logs_a_backtrace};
use crate::boards::kind::BOARD_SPEC;
use crate::boards::workstation::{Workstation, job, manifest, script};

const FLAGS: [&str; 5] = ["--target", "armv7", "--fuel-counter", "husk", "--native"];

fn is_interpreted() -> bool {
    let is_32_bit = BOARD_SPEC.code == "pulley32" || BOARD_SPEC.code == "armv7";
    if !is_32_bit {
        husk_prerequisites::not_applicable("the board has a compiler for its own instructions");
    }
    is_32_bit
}

/// Runs each module with its fuel on a board without a compiler, and returns how it ends and its log.
fn outcomes(modules: &[(String, &str)], flags: &[&str]) -> Vec<(String, String)> {
    let workstation = Workstation::new();
    let mut pods = Vec::new();
    for (index, (text, fuel)) in modules.iter().enumerate() {
        let name = format!("m{index}");
        workstation.write(&format!("{name}.wasm"), ::wat::parse_str(text).expect("a module"));
        let mut pod = job(&name, &name, &[]);
        pod["spec"]["containers"][0]["resources"] = json!({"limits": {"husk.dev/fuel": fuel}});
        pods.push(pod);
    }
    workstation.bundle_with_flags("data/bundles/pods.tar", &manifest(&pods), flags);

    let mut board = Board::new(workstation);
    board.command = &BOARD_SPEC.run_only_command;
    board.power_on();
    let outcome = |index| {
        let end = board.wait_for_exit(&format!("m{index}-husk"));
        (end, board.try_request("GET", &format!("{PODS}/m{index}-husk/log"), None).expect("a log").body)
    };
    (0..modules.len()).map(outcome).collect()
}

#[test]
fn generated_modules_have_the_same_results_and_use_the_same_fuel() {
    if !is_interpreted() {
        return;
    }
    let mut modules = Vec::from_iter(programs::every_instruction(100).into_iter().map(|module| (module, "1G")));
    modules.push((programs::signalling_nans(), "1G"));
    modules.extend((100..112).map(programs::random).chain([programs::recursion()]).map(|module| (module, "1M")));

    let interpreted = outcomes(&modules, &FLAGS[..4]);
    for (((module, fuel), expected), actual) in modules.iter().zip(&interpreted).zip(outcomes(&modules, &FLAGS)) {
        assert_eq!(expected.0, if *fuel == "1G" { "0 Completed" } else { "152 Error" }, "{module}");
        assert!(expected.1.lines().count() > 2, "{expected:?}");
        assert_eq!(&actual, expected, "{module}");
    }
}

#[test]
fn instructions_trap_at_the_same_operands() {
    if !is_interpreted() {
        return;
    }
    let edges = traps::edges();
    let pods = Vec::from_iter((0..edges.len()).map(|index| job(&format!("e{index}"), "edges", &vec!["x"; index])));

    for flags in [&FLAGS[..4], &FLAGS] {
        let workstation = Workstation::new();
        workstation.write("edges.wasm", ::wat::parse_str(traps::module(&edges)).expect("a module"));
        workstation.bundle_with_flags("data/bundles/pods.tar", &manifest(&pods), flags);

        let mut board = Board::new(workstation);
        board.power_on();
        for (index, edge) in edges.iter().enumerate() {
            let name = format!("e{index}-husk");
            board.wait_for_exit(&name);

            let log = board.wait_for_log(&name, "\n");
            assert!(log.starts_with("accepted\n") && log.contains(edge.message), "{flags:?} {}: {log}", edge.statement);
        }
    }
}

#[test]
fn attacks_terminate() {
    if is_interpreted() {
        assert_attacks_terminate(&FLAGS);
    }
}

#[test]
fn attacks_terminate_under_epochs() {
    if is_interpreted() {
        assert_attacks_terminate(&["--target", "armv7", "--metering", "epochs", "--native"]);
    }
}

#[test]
fn trap_logs_the_same_backtrace() {
    if is_interpreted() {
        assert_trap_logs_a_backtrace(&FLAGS);
    }
}

#[test]
fn translation_runs_although_the_board_has_compiled_its_module() {
    if !is_interpreted() {
        return;
    }

    let workstation = Workstation::with(&[script("shell", "sleep 100000")]);
    workstation.write("plain.wasm", ::wat::parse_str(guest("(call $sleep)")).expect("a module"));
    workstation.bundle_with_flags("data/bundles/plain.tar", &manifest(&[job("plain", "plain", &[])]), &[]);
    let flags = [&FLAGS[..], &["--add", "fast:1", "--image=fast:1=plain.wasm"]].concat();
    workstation.image_bundle("data/bundles/fast.tar", "key.pem", &flags);

    // Guests run in the agent's process, which maps a file of the image store as executable only if it is translated.
    let has_native_code = "grep -q 'r-xp.*/blobs/' /proc/self/maps";
    let mut board = Board::new(workstation);
    board.power_on();
    board.wait_until_ready("plain-husk");
    board.run(&format!("! {has_native_code}"));

    board.create(&job("fast", "fast:1", &[]));
    board.wait_until_ready("fast");
    board.run(has_native_code);
}
