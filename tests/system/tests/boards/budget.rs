//! Runtime limits that `budget.toml` sets for a board. Use `--nocapture` to print the measurements.

use std::time::Duration;

use husk_prerequisites::not_applicable;
use serde_json::Value;

use crate::boards::api::{PODS, app};
use crate::boards::board::{Board, until_within};
use crate::boards::cluster::CONFIG;
use crate::boards::kind::BOARD_SPEC;
use crate::boards::site::{self, Site};
use crate::boards::workstation::{Workstation, job, manifest, script};

fn numbers(text: &str) -> Vec<f64> {
    text.split_whitespace().filter_map(|word| word.parse().ok()).collect()
}

/// Returns the budget if the board sets it, and otherwise reports the test as skipped.
fn applicable<T>(budget: Option<T>, key: &str) -> Option<T> {
    if budget.is_none() {
        not_applicable(&format!("the board's budget.toml does not set `{key}`"));
    }
    budget
}

/// The last field of the log of [`scales`] that the tests read.
const ALL_ANONYMOUS: &str = "AnonPages:";

/// Returns a pod that idles for 12 s and then prints the memory statistics of the agent and of the board. Guests run
/// inside the agent's process.
fn scales() -> Value {
    job("scales", "scribe", &["show", "12", "/proc/self/smaps_rollup", "/proc/meminfo"])
}

fn has_memory_budget() -> bool {
    applicable(BOARD_SPEC.budget.footprint.or(BOARD_SPEC.budget.idle), "footprint").is_some()
}

fn assert_idle_memory(log: &str) {
    let bytes = |field: &str| numbers(log.split_once(field).expect(field).1)[0] as u64 * 1024;

    // The initramfs keeps the whole executable in RAM, and every process of these boards is one of Husk's.
    let executable = BOARD_SPEC.executable.metadata().expect("the board is built").len();
    let anonymous = bytes(ALL_ANONYMOUS);
    let footprint = executable + anonymous;
    let in_agent = bytes("Anonymous:");
    println!("{log}\nexecutable {executable} + anonymous {anonymous} ({in_agent} in the agent) = {footprint} bytes");

    if let Some(budget) = BOARD_SPEC.budget.footprint {
        assert!(footprint <= budget, "the footprint of {footprint} bytes exceeds the budget of {budget}");
    }
    if let Some(budget) = BOARD_SPEC.budget.idle {
        assert!(bytes("Pss:") <= budget, "the agent's PSS exceeds the budget of {budget} bytes");
    }
}

#[test]
fn idle_memory_is_within_budget() {
    if !has_memory_budget() {
        return;
    }

    let mut board = Board::new(Workstation::with(&[scales()]));
    board.power_on();
    // Send no requests, because they would keep the agent from idling.
    board.wait_for_console("1 image, 1 pod");
    std::thread::sleep(Duration::from_secs(14));
    assert_idle_memory(&board.wait_for_log("scales-husk", ALL_ANONYMOUS));
}

#[test]
fn joined_idle_memory_is_within_budget() {
    if !has_memory_budget() {
        return;
    }

    let Some(site) = Site::enter() else { return };
    let workstation = Workstation::new();
    workstation.image_bundle("data/bundles/images.tar", "key.pem", &["--add", "scribe", "--image=scribe=scribe.wasm"]);
    workstation.write("data/join.txt", site.join_command());
    let mut board = site::board(workstation);
    board.power_on();
    board.wait_for_console("1 image, 0 pods");
    site.wait_for_node();
    // The pod comes from the cluster, so the node has joined before it starts. Only the API server is polled.
    site.create(scales());
    let pod = site.wait_for_pod("scales", |pod| pod["status"]["phase"] == "Succeeded");
    assert_idle_memory(&site.wait_for_log(&pod, "app", ALL_ANONYMOUS));
}

/// With `-icount`, the board's clock counts instructions, so the result does not depend on the speed or load of the
/// emulator.
#[test]
fn boot_to_first_pod_is_within_budget() {
    let Some(budget) = applicable(BOARD_SPEC.budget.boot, "boot") else { return };
    let mut board = Board::new(Workstation::with(&[script("first", "cat /proc/uptime; sleep 100000")]));
    board.add_args("-icount shift=0");
    board.power_on();
    let kernel = numbers(&board.wait_for_console("kernel boot CPU time"))[0];
    // Send no requests, because they would add to the time.
    board.wait_for_console("1 image, 1 pod");
    std::thread::sleep(Duration::from_secs(5));
    let [up, idle] = numbers(&board.wait_for_log("first-husk", "\n"))[..] else { panic!("no times") };
    // The CPU was busy for the uptime minus the idle time. The kernel's own share does not count.
    let seconds = up - idle - kernel;
    println!("kernel boot took {kernel:.2} s of CPU time; the first pod of a new bundle ran {seconds:.2} s later");
    assert!(seconds <= budget);
}

/// Checks a row of the compiler's table in docs/guide/boards.md: with the default memory limit, the board compiles the image.
fn assert_compiles(image: &str, memory: &'static str) {
    if BOARD_SPEC.code != "aarch64" {
        return not_applicable("the RAM for compiling is documented for aarch64");
    }

    let workstation = Workstation::new();
    workstation.bundle_with_flags("data/bundles/wasm.tar", &manifest(&[job("plain", image, &[])]), &[]);
    // The emulator is far slower than a real CPU.
    workstation.write("data/config.yaml", format!("{CONFIG}  compileTimeout: 1h\n"));

    let mut board = Board::new(workstation);
    board.memory = memory;
    board.power_on();

    until_within(Duration::from_secs(1100), "the compiled module starts", || {
        // Requests take CPU time from the compiler.
        std::thread::sleep(Duration::from_secs(5));
        let pod: Value = board.request("GET", &format!("{PODS}/plain-husk"), None).body.parse().ok()?;
        let state = &app(&pod)["state"];

        assert!(state["waiting"]["reason"].as_str().is_none_or(|reason| reason == "ContainerCreating"), "{state}");
        assert_ne!(state["terminated"]["reason"], "StartError", "{state}");
        (state["running"].is_object() || state["terminated"].is_object()).then_some(())
    });
}

#[test]
fn small_module_compiles_with_128_mb() {
    assert_compiles("edge-gateway", "128M");
}

#[test]
fn toolbox_compiles_with_256_mb() {
    assert_compiles("busybox", "256M");
}
