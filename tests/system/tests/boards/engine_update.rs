//! System updates that change the engine, through the real U-Boot.

use std::fs::{self, File};
use std::time::Duration;

use flate2::read::GzDecoder;
use husk_slots::layout;
use husk_update::{ENGINE_VERSION, Phase, Slot};
use serde_json::{Value, json};

use crate::boards::api::{CONFIG_MAPS, app};
use crate::boards::board::{Board, until, until_within};
use crate::boards::card::{NEWER, first_version};
use crate::boards::cluster::CONFIG;
use crate::boards::compiler::{costly, exits_with};
use crate::boards::kind::BOARD_SPEC;
use crate::boards::workstation::{Workstation, job, manifest, pod, stdout_of};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
/// An engine version with the length of the real one.
const NEXT_ENGINE: &str = "99.9.99";

/// Puts a bundle with the native code of engine 48, and its key, on the data partition.
fn add_released_bundle(workstation: &Workstation, fixture: &str, bundle: &str) {
    let archive =
        File::open(husk_test_support::husk::root().join("tests/fixtures").join(fixture)).expect("the fixture exists");
    tar::Archive::new(GzDecoder::new(archive)).unpack(workstation.path("fixture")).expect("the fixture unpacks");

    let read = |name: &str| fs::read(workstation.path("fixture").join(name)).expect("a file of the fixture");
    workstation.write(&format!("data/bundles/{bundle}"), read(bundle));
    workstation.write(&format!("data/trust.d/{bundle}.pem"), read("release.pub.pem"));
}

/// Returns the objects that must survive each step, once the pods run.
fn state(board: &Board) -> Vec<Value> {
    let is_running = |pod: &Value| {
        let containers = pod["status"]["containerStatuses"].as_array();
        containers.is_some_and(|all| all.iter().all(|container| container["ready"] == true))
    };
    let mut state: Vec<Value> =
        ["bundled-husk", "applied"].map(|name| board.wait_for_pod(name, is_running)["metadata"]["uid"].clone()).into();
    board.wait_for_log("applied", "hello from C");

    state.push(board.request("GET", &format!("{CONFIG_MAPS}/site"), None).ok()["data"].clone());
    state.push(board.request("GET", &format!("{SECRETS}/broker"), None).ok()["data"].clone());
    state
}

fn assert_status(board: &Board, version: &str, slot: Slot, phase: Phase) {
    let status = board.update_status();
    assert_eq!((status.version.to_string().as_str(), status.slot, status.phase), (version, slot, phase), "{status:?}");
}

#[test]
fn board_of_release_2_updates_and_rolls_back() {
    let workstation = Workstation::new();
    add_released_bundle(&workstation, "v1/bundles.tar.gz", "fuel.tar");
    add_released_bundle(&workstation, "v2/husk-fuel.tar.gz", "spin.tar");
    workstation.write("data/fresh.wasm", exits_with(43));
    workstation.write("data/config.yaml", format!("{CONFIG}  images: {{fresh: /data/fresh.wasm}}\n"));
    workstation.full_update(&first_version(), &[]);
    let mut board = Board::with_slots(workstation, 900, 10);
    let released = fs::read(&BOARD_SPEC.u_boot.released_system).expect("`cargo xtask test --shard upgrade` builds it");
    board.card = Some(board.workstation.card(&released, layout::DATA.end));
    board.power_on();

    board.wait_until_ready("bundled-husk");
    assert_status(&board, "0.1.0", Slot::A, Phase::Idle);
    board.create(&pod("applied", "bundled-module:1", &["3600000"]));
    board.request("POST", CONFIG_MAPS, Some(&json!({"metadata": {"name": "site"}, "data": {"plant": "7"}}))).ok();
    board.request("POST", SECRETS, Some(&json!({"metadata": {"name": "broker"}, "data": {"key": "c2VjcmV0"}}))).ok();
    let before = state(&board);

    // A power cut during the trial returns to release 2, which must find its own code.
    stdout_of(&mut board.update(&format!("install {}.huskup", first_version())));
    board.wait_for_sequence(&["husk: booting slot b", "update: trying"]);
    board.cut();
    board.power_on();
    assert_status(&board, "0.1.0", Slot::A, Phase::RolledBack);
    assert_eq!(state(&board), before);

    stdout_of(&mut board.update("switch"));
    // The trial includes the compilation, which is slow under emulation.
    until_within(Duration::from_secs(900), "the commit", || {
        board.console().contains("update: committed").then_some(())
    });
    assert_status(&board, &first_version(), Slot::B, Phase::Committed);
    assert_eq!(state(&board), before);

    board.create(&job("fresh", "fresh", &[]));
    assert_eq!(board.wait_for_exit("fresh"), "43 Error");
    let mut spin = job("spin", "spin:1", &[]);
    spin["spec"]["containers"][0]["resources"] = json!({"limits": {"husk.dev/fuel": "1M"}});
    board.create(&spin);
    assert!(board.wait_for_exit("spin").starts_with("152 "));

    stdout_of(&mut board.update("rollback"));
    board.wait_for_sequence(&[
        "husk: booting slot b",
        "update: committed",
        "husk: booting slot a",
        "update: committed",
    ]);
    assert_status(&board, "0.1.0", Slot::A, Phase::Committed);
    assert_eq!(state(&board), before);
}

/// Creates an update whose agent and compiler report another engine version, and so reject all existing code.
fn update_to_next_engine(workstation: &Workstation) {
    assert_eq!(ENGINE_VERSION.len(), NEXT_ENGINE.len());
    workstation.patched_slot_image(NEWER[0], &[], |bytes| {
        let places: Vec<usize> =
            (0..bytes.len()).filter(|at| bytes[*at..].starts_with(ENGINE_VERSION.as_bytes())).collect();
        for at in places {
            bytes[at..][..NEXT_ENGINE.len()].copy_from_slice(NEXT_ENGINE.as_bytes());
        }
    });

    let mut release = crate::boards::card::release(NEWER[0]);
    release.engine = NEXT_ENGINE.into();
    workstation.sign(&release, None);
}

/// Returns a small module that sleeps for ever. The name makes modules differ, so that they cannot share code.
fn sleeper(name: &str) -> Vec<u8> {
    let text = format!(
        r#"(module (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
            (memory (export "memory") 1)
            (func (export "_start") (export "{name}")
                (i32.store (i32.const 16) (i32.const 1)) (i64.store (i32.const 24) (i64.const 60000000000))
                (loop (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 128))) (br 0))))"#
    );
    ::wat::parse_str(text).expect("a module")
}

/// Returns the restart counts of the pods that [`new_compiler_runs_before_the_switch`] runs, once they are ready.
fn restarts(board: &Board) -> [Value; 3] {
    ["native-husk", "wasm-husk", "mapped"].map(|name| app(&board.wait_until_ready(name))["restartCount"].clone())
}

/// Returns the number of containers that have waited for the compiler since the agent started.
fn compilations(board: &Board) -> usize {
    // The agent logs this instead of recording an event if a module has code that it cannot load.
    assert!(!board.console().contains("compiling the module"));

    let events = board.request("GET", "/api/v1/namespaces/default/events", None).ok();
    events["items"].as_array().expect("a list").iter().filter(|event| event["reason"] == "Compiling").count()
}

#[test]
fn new_compiler_runs_before_the_switch() {
    let workstation = Workstation::new();
    for (name, flags) in [("native", &["--target", BOARD_SPEC.code.as_str()][..]), ("wasm", &[])] {
        workstation.write(&format!("{name}.wasm"), sleeper(name));
        workstation.bundle_with_flags(&format!("data/bundles/{name}.tar"), &manifest(&[pod(name, name, &[])]), flags);
    }
    workstation.write("data/mapped.wasm", sleeper("mapped"));
    workstation.write("data/config.yaml", format!("{CONFIG}  images: {{mapped: /data/mapped.wasm}}\n"));
    update_to_next_engine(&workstation);
    let mut board = Board::with_slots(workstation, 300, 3);
    board.power_on();
    board.create(&pod("mapped", "mapped", &[]));
    assert_eq!(restarts(&board), [0, 0, 0]);
    until("two compilations", || (compilations(&board) == 2).then_some(()));

    stdout_of(&mut board.update(&format!("install {}.huskup --stage-only", NEWER[0])));
    assert_status(&board, &first_version(), Slot::A, Phase::Staged);
    assert_eq!(restarts(&board), [0, 0, 0], "compiling disturbed a pod");

    stdout_of(&mut board.update("switch"));
    board.wait_for_sequence(&["husk: booting slot b", "update: committed"]);
    assert_eq!(restarts(&board), [1, 1, 1]);
    assert_eq!(compilations(&board), 0, "the new system compiled a module");

    stdout_of(&mut board.update("rollback"));
    board.wait_for_sequence(&["husk: booting slot b", "husk: booting slot a", "update: committed"]);
    assert_eq!(restarts(&board), [2, 2, 2]);
    assert_eq!(compilations(&board), 0, "the old system compiled a module");
}

#[test]
fn module_that_cannot_be_compiled_prevents_the_switch() {
    let workstation = Workstation::new();
    workstation.write("costly.wasm", costly());
    let flags = ["--target", &BOARD_SPEC.code, "--fuel-counter", "wasmtime"];
    workstation.bundle_with_flags("data/bundles/pods.tar", &manifest(&[job("costly", "costly", &[])]), &flags);
    workstation.write("data/config.yaml", format!("{CONFIG}  compileTimeout: 2s\n"));
    update_to_next_engine(&workstation);
    let mut board = Board::with_slots(workstation, 300, 3);
    board.power_on();
    assert_eq!(board.wait_for_exit("costly-husk"), "0 Completed");

    for command in [&format!("install {}.huskup", NEWER[0]), "switch"] {
        let refused = board.update(command).output().expect("husk starts");
        let message = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && message.contains("costly:latest: the update's compiler"), "{message}");
    }
    assert_status(&board, &first_version(), Slot::A, Phase::Staged);
}
