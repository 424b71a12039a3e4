//! Guests are compiled to different code on each architecture. They must terminate on a board as they do on a
//! workstation.

use std::collections::BTreeSet;

use husk_test_support::wat::{forever, guest, guest_with, module};
use serde_json::{Value, json};

use crate::boards::api::app;
use crate::boards::board::Board;
use crate::boards::cluster::CONFIG;
use crate::boards::kind::BOARD_SPEC;
use crate::boards::workstation::{Workstation, idle_pod, job, manifest};

/// Exit code and reason after a memory fault. The next constants have the same format.
const FAULT: &str = "139 Error";
const ARITHMETIC: &str = "136 Error";
const NO_MEMORY: &str = "137 OOMKilled";
/// Result of the SIGTERM that follows a failed liveness probe.
const STOPPED: &str = "143 Error";

/// Returns one attack of each kind in the hostile suite: its name, module and expected termination.
fn attacks() -> Vec<(&'static str, String, &'static str)> {
    let fill = "(memory.fill (i32.const 65536) (i32.const 7) (i32.const 2000000))";
    let heap = "(type $node (struct (field anyref))) (global $kept (mut anyref) (ref.null any)) (tag $e (param i32))";
    let catch = "(call $exit (block $h (result i32) (try_table (catch $e $h) (throw $e (i32.const 9))) unreachable))";
    let tree = "(func $tree (param i32) (if (local.get 0) (then
        (call $tree (i32.sub (local.get 0) (i32.const 1))) (call $tree (i32.sub (local.get 0) (i32.const 1))))))";
    // It traps if the float is not preserved while the guest reports its fuel.
    let floats = "(local f64 i64) (loop
        (local.set 0 (f64.add (local.get 0) (f64.const 1))) (local.set 1 (i64.add (local.get 1) (i64.const 1)))
        (br_if 0 (f64.eq (local.get 0) (f64.convert_i64_s (local.get 1))))) unreachable";
    vec![
        ("caught", guest_with(1, heap, catch), "9 Error"),
        ("objects", module(heap, &forever("(global.set $kept (struct.new $node (global.get $kept)))")), NO_MEMORY),
        ("garbage", module(heap, &forever("(global.set $kept (struct.new_default $node))")), STOPPED),
        ("unreachable", module("", "unreachable"), "134 Error"),
        ("exit", guest("(call $exit (i32.const 200))"), "200 Error"),
        ("by-zero", guest("(call $exit (i32.div_u (i32.const 1) (i32.load (i32.const 0))))"), ARITHMETIC),
        ("overflow", guest("(call $exit (i32.div_s (i32.const 0x80000000) (i32.const -1)))"), ARITHMETIC),
        ("no-number", guest("(call $exit (i32.trunc_f32_s (f32.const nan)))"), ARITHMETIC),
        ("beyond", module("(memory 1)", "(i32.store (i32.const 65533) (i32.const 1))"), FAULT),
        ("far-beyond", module("(memory 1)", "(i32.store offset=4294967295 (i32.const -1) (i32.const 1))"), FAULT),
        ("fill-beyond", module("(memory 1)", fill), FAULT),
        ("no-function", module("(table 1 funcref)", "(call_indirect (i32.const 77))"), FAULT),
        ("recursion", module("(func $deeper (call $deeper) (call $deeper))", "(call $deeper)"), FAULT),
        ("memory", module("(memory 1)", &forever("(drop (memory.grow (i32.const 1)))")), NO_MEMORY),
        (
            "table",
            module("(table 1 funcref)", &forever("(drop (table.grow (ref.null func) (i32.const 10000)))")),
            NO_MEMORY,
        ),
        ("way-out", guest("(call $exit (call $open {../init} (i32.const 0)))"), "63 Error"),
        ("fuel", module("", &forever("")), "152 Error"),
        ("loop", module("", &forever("nop")), STOPPED),
        ("start", module("(func $s (loop (br 0))) (start $s)", ""), STOPPED),
        ("tail-calls", module("(func $again (return_call $again))", "(call $again)"), STOPPED),
        ("call-tree", module(tree, "(call $tree (i32.const 80))"), STOPPED),
        ("throws", module("(tag $e)", "(loop $again (try_table (catch $e $again) (throw $e)))"), STOPPED),
        ("floats", module("", floats), STOPPED),
        ("fills", guest_with(32, "", &forever(fill)), STOPPED),
        ("output", guest(&forever("(call $say {flood\n})")), STOPPED),
        ("sleep", guest("(call $sleep)"), STOPPED),
    ]
}

/// Returns a pod that runs the named attack under resource limits. If the attack never exits, a failing liveness probe
/// stops it.
fn attack_pod(name: &str, end: &str) -> Value {
    let mut pod = job(name, name, &[]);
    let app = &mut pod["spec"]["containers"][0];
    app["resources"] = json!({"limits": {"memory": "3Mi"}, "requests": {"memory": "1Mi"}});
    if name == "fuel" {
        app["resources"]["limits"]["husk.dev/fuel"] = "1000000".into();
    }
    if end == STOPPED {
        app["livenessProbe"] =
            json!({"tcpSocket": {"port": 80}, "initialDelaySeconds": 3, "periodSeconds": 1, "failureThreshold": 1});
    }
    pod
}

// spec: TERM-04
#[test]
fn attacks_terminate() {
    assert_attacks_terminate(&["--target", &BOARD_SPEC.code]);
}

/// Runs every attack from a bundle that is built with these flags.
pub(crate) fn assert_attacks_terminate(flags: &[&str]) {
    let workstation = Workstation::new();
    let mut attacks = attacks();
    if flags.contains(&"epochs") {
        workstation.write("data/config.yaml", format!("{CONFIG}  metering: Epochs\n"));
        attacks.retain(|(name, ..)| *name != "fuel");
    }

    let mut pods = vec![idle_pod("neighbour")];
    for (name, text, end) in &attacks {
        workstation.write(&format!("{name}.wasm"), ::wat::parse_str(text).expect(name));
        pods.push(attack_pod(name, end));
    }
    workstation.bundle_with_flags("data/bundles/pods.tar", &manifest(&pods), flags);
    let mut board = Board::new(workstation);
    board.power_on();
    let ends: Vec<_> =
        attacks.iter().map(|(name, _, end)| (name, board.wait_for_exit(&format!("{name}-husk")), end)).collect();
    assert!(ends.iter().all(|(_, actual, end)| actual == *end), "{ends:?}");
    assert_eq!(app(&board.wait_until_ready("neighbour-husk"))["restartCount"], 0);
}

#[test]
fn deselected_fuel_counter_runs_only_as_a_last_resort() {
    let workstation = Workstation::new();
    for (name, flags) in [("both", &[][..]), ("rewritten", &["--fuel-counter", "husk"])] {
        // The name makes the modules differ, so that they cannot share code.
        let text = format!(r#"(module (func (export "_start") (export "{name}") (loop (br 0))))"#);
        workstation.write(&format!("{name}.wasm"), ::wat::parse_str(text).expect(name));
        let mut pod = job(name, name, &[]);
        pod["spec"]["containers"][0]["resources"] = json!({"limits": {"husk.dev/fuel": "1M"}});
        let flags = [&["--target", BOARD_SPEC.code.as_str()][..], flags].concat();
        workstation.bundle_with_flags(&format!("data/bundles/{name}.tar"), &manifest(&[pod]), &flags);
    }
    workstation.write("data/config.yaml", format!("{CONFIG}  fuelCounter: Wasmtime\n"));
    let mut board = Board::new(workstation);
    board.command = &BOARD_SPEC.run_only_command;
    board.power_on();
    for pod in ["both-husk", "rewritten-husk"] {
        let end = board.wait_for_exit(pod);
        assert!(end.starts_with("152 "), "{pod} must run out of fuel: {end}");
    }
    let warning = "using Husk's fuel counter";
    board.wait_for_console(warning);
    let console = board.console();
    let warnings = console.lines().filter(|line| line.contains(warning));
    let modules: BTreeSet<_> = warnings.filter_map(|line| line.split(' ').find(|word| word.contains('/'))).collect();
    assert_eq!(modules.len(), 1, "only one module lacks the selected code: {console}");
}

#[test]
fn trap_logs_a_demangled_backtrace() {
    assert_trap_logs_a_backtrace(&["--target", &BOARD_SPEC.code]);
}

pub(crate) fn assert_trap_logs_a_backtrace(flags: &[&str]) {
    // The atomic instruction makes the division fail, on boards that interpret their guests too.
    let text = r#"(module (memory (export "memory") 1) (data (i32.const 0) "\01")
        (func $decode (@name "_ZN5meter6decode17h0123456789abcdefE")
            (drop (i32.atomic.rmw.sub (i32.const 0) (i32.const 1)))
            (drop (i32.div_u (i32.const 1) (i32.atomic.load (i32.const 0)))))
        (func $read (@name "_ZN3bus4Port4readEPKci") (call $decode))
        (func (export "_start") (call $read)))"#;
    let workstation = Workstation::new();
    workstation.write("meter.wasm", ::wat::parse_str(text).expect("a module"));
    workstation.bundle_with_flags("data/bundles/pods.tar", &manifest(&[job("meter", "meter", &[])]), flags);

    let mut board = Board::new(workstation);
    board.power_on();
    let log = board.wait_for_log("meter-husk", "1: bus::Port::read(char const*, int)");
    assert!(log.contains("integer divide by zero") && log.contains("0: meter::decode\n"), "{log}");
}
