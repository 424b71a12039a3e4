//! The compiler in a board's slot: modules that no workstation has compiled.

use serde_json::Value;

use crate::boards::api::app;
use crate::boards::board::Board;
use crate::boards::cluster::CONFIG;
use crate::boards::kind::BOARD_SPEC;
use crate::boards::workstation::{Workstation, idle_pod, job, manifest, script, stdout_of};

/// Returns a module that exits with `code`.
pub(crate) fn exits_with(code: u8) -> Vec<u8> {
    let text = format!(
        r#"(module (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
            (memory (export "memory") 1) (func (export "_start") (call $exit (i32.const {code}))))"#
    );
    ::wat::parse_str(text).expect("a module")
}

/// Returns a module that an emulated board needs far more than two seconds to compile.
pub(crate) fn costly() -> Vec<u8> {
    let functions = "(func (param i32) (result i32) (i32.mul (local.get 0) (local.get 0)))".repeat(20_000);
    ::wat::parse_str(format!(r#"(module {functions} (func (export "_start")))"#)).expect("a module")
}

/// Returns a pod in which [`Board::run`] and [`Board::output`] run scripts.
fn shell() -> Value {
    let mut pod = script("shell", "trap 'exit 0' TERM; while true; do sleep 1; done");
    pod["spec"]["restartPolicy"] = "Always".into();
    pod
}

impl Board {
    /// Runs a script in the bundled pod `shell`, and returns its output.
    fn output(&self, script: &str) -> String {
        self.wait_until_ready("shell-husk");
        stdout_of(&mut self.kubectl(&["exec", "shell-husk", "--", "sh", "-c", script]))
    }

    /// Returns the files in the agent's cache of compiled code, with their inode numbers. Compiling again changes those.
    fn cached_code(&self) -> Vec<String> {
        let listing = self.output("cd /books/husk/modules; for f in $(ls); do stat -c '%i %n' $f; done");
        listing.lines().map(str::to_owned).collect()
    }

    fn wait_for_message(&self, pod: &str, text: &str) {
        self.wait_for_pod(pod, |pod| app(pod)["state"]["waiting"].to_string().contains(text));
    }
}

#[test]
fn default_board_compiles_only_signed_modules() {
    let workstation = Workstation::with(&[shell()]);
    workstation.write("seven.wasm", exits_with(7));
    workstation.bundle_with_flags("data/bundles/wasm.tar", &manifest(&[job("signed", "seven", &[])]), &[]);
    workstation.write("nine.wasm", exits_with(9));
    workstation.bundle("data/bundles/foreign.tar", &manifest(&[job("foreign", "nine", &[])]), "x86_64");
    workstation.write("data/volumes/plain.wasm", exits_with(8));
    let mut board = Board::new(workstation);
    board.power_on();

    assert_eq!(board.wait_for_exit("signed-husk"), "7 Error");
    assert_eq!(board.wait_for_exit("foreign-husk"), "9 Error");
    board.create(&job("plain", "/data/volumes/plain.wasm", &[]));
    board.wait_for_message("plain", "SignatureValidationFailed");

    let cached = board.cached_code();
    assert_eq!(cached.len(), 2, "the shell has signed code, and the unsigned module is not compiled: {cached:?}");
    assert!(!board.output("cat /proc/[0-9]*/comm || true").contains("husk-compiler"));

    board.cut();
    board.power_on();
    board.create(&job("again", "seven", &[]));
    assert_eq!(board.wait_for_exit("again"), "7 Error");
    assert_eq!(board.cached_code(), cached);
}

#[test]
fn plain_module_runs_and_a_costly_one_fails_alone() {
    let workstation = Workstation::with(&[idle_pod("neighbour")]);
    let unsigned = CONFIG.replace("requireSignedBundles: true", "requireSignedBundles: false");
    workstation.write("data/config.yaml", format!("{unsigned}  compileTimeout: 2s\n"));
    workstation.write("data/volumes/plain.wasm", exits_with(8));
    workstation.write("data/volumes/costly.wasm", costly());
    let mut board = Board::new(workstation);
    board.power_on();

    board.create(&job("costly", "/data/volumes/costly.wasm", &[]));
    board.wait_for_message("costly", "compilation exceeded the limit");
    board.create(&job("plain", "/data/volumes/plain.wasm", &[]));
    assert_eq!(board.wait_for_exit("plain"), "8 Error");
    assert_eq!(app(&board.wait_until_ready("neighbour-husk"))["restartCount"], 0);
}

#[test]
fn run_only_board_needs_signed_code() {
    let workstation = Workstation::with(&[idle_pod("neighbour")]);
    workstation.bundle("data/bundles/foreign.tar", &manifest(&[job("foreign", "vandal", &["twice"])]), "x86_64");
    // Otherwise an unsigned module is rejected before the agent checks for native code.
    workstation.write("data/config.yaml", CONFIG.replace("requireSignedBundles: true", "requireSignedBundles: false"));
    workstation.write("data/volumes/plain.wasm", exits_with(0));
    let mut board = Board::new(workstation);
    board.command = &BOARD_SPEC.run_only_command;
    board.power_on();

    let remedy = format!("`husk bundle build --target {}", BOARD_SPEC.code);
    let refusal = board.wait_for_console("foreign.tar: this husk has no compiler");
    assert!(refusal.contains(&remedy), "{refusal}");
    assert_eq!(board.request("GET", &format!("{}/foreign-husk", crate::boards::api::PODS), None).code, 404);

    board.create(&job("plain", "/data/volumes/plain.wasm", &[]));
    board.wait_for_message("plain", &remedy);
    board.wait_until_ready("neighbour-husk");
}
