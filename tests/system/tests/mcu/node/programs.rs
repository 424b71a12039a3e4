//! Pods that span places, native code, call stacks and the time of day.

use std::collections::BTreeSet;
use std::fs;

use husk_mcu_wire::SECTOR;
use husk_mcu_wire::node::{self, Area, Refusal, Request, Resident, Response, State};
use husk_test_support::world::is_ready;
use serde_json::{Value, json};

use super::rig::{PODS, Rig, actor, app, instance};
use crate::mcu::board::{board_type, until};
use crate::mcu::services;

/// Signs a module in the text format, and imports it. Returns the report.
fn import(rig: &Rig, text: &str, image: &str, options: &str) -> String {
    fs::write(rig.board.path("program.wat"), text).expect("written");
    let sign = format!("board sign program.wat --key key.pem --board {} {options}", board_type().name);
    let report = rig.board.husk(&sign).expect("signed");

    let import = format!("image import program.wasm --name {image} --data-dir {}", rig.gateway.data.display());
    rig.board.husk(&import).expect("imported");
    report
}

/// Runs a pod to its end, waits until its message has this text, and returns its exit code.
#[track_caller]
fn exit_code(rig: &Rig, pod: &Value, text: &str) -> Value {
    let name = pod["metadata"]["name"].as_str().expect("a name");
    let terminated = |pod: &Value| app(pod)["state"]["terminated"].clone();
    rig.send("POST", PODS, pod);

    let ended = rig.wait_for_pod(name, |pod| terminated(pod).is_object() && terminated(pod).to_string().contains(text));
    rig.delete(name);
    terminated(&ended)["exitCode"].take()
}

fn flash(rig: &Rig) -> Vec<u8> {
    fs::read(rig.board.path("flash.bin")).expect("a flash")
}

fn assert_services(rig: &Rig) {
    let pod = |export: &str, annotations: Value| services::pod(export, "services:1", export, &annotations);
    assert_eq!(exit_code(rig, &pod("date", json!({})), ""), 0);
    assert_eq!(exit_code(rig, &pod("bug", json!({})), "(in parse, called by measure)"), 139);
    assert_eq!(exit_code(rig, &pod("deep", json!({})), "raise husk.dev/call-stack (in down"), 139);
    assert_eq!(exit_code(rig, &pod("deep", json!({"husk.dev/call-stack": "16Ki"})), ""), 0);

    let mut roomy = pod("deep", json!({}));
    roomy["spec"]["containers"][0]["resources"] = json!({"limits": {"memory": "32Ki"}});
    assert_eq!(exit_code(rig, &roomy, ""), 0);
}

#[test]
fn bytecode_has_the_time_traces_and_its_call_stack() {
    let Some(rig) = Rig::start() else { return };
    let report = import(&rig, services::MODULE, "services:1", "");
    assert!(report.contains("KiB of flash") && report.contains("KiB of RAM"), "{report}");
    assert_services(&rig);
}

#[test]
fn native_code_has_the_time_traces_and_its_call_stack() {
    let Some(rig) = Rig::start() else { return };
    let report = import(&rig, services::MODULE, "services:1", "--native");
    assert!(report.contains("functions are native"), "{report}");

    assert_services(&rig);
    assert!(flash(&rig)[board_type().state().end..].windows(8).any(|bytes| bytes == b"HUSKNAT1"));
}

#[test]
fn trace_that_exhausts_the_heap_keeps_its_trap() {
    let Some(rig) = Rig::start() else { return };
    import(&rig, include_str!("../traps.wat"), "traps:1", "");

    let pod = |export: &str| services::pod(export, "traps:1", export, &json!({"husk.dev/call-stack": "64Ki"}));
    assert_eq!(exit_code(&rig, &pod("deep"), "(in deep)"), 139);
    assert_eq!(exit_code(&rig, &pod("tables"), "OOMKilled"), 137);
    assert_eq!(exit_code(&rig, &pod("grow"), "OOMKilled"), 137);
}

#[test]
fn pod_of_two_sectors_is_whole_or_absent_after_cuts_and_damage() {
    let Some(mut rig) = Rig::start() else { return };
    let neighbour = rig.run("neighbour", &actor("wait"));
    let before = flash(&rig);

    // It keeps running only if it finds the last byte of its data.
    let module = format!(
        r#"(module (import "husk:lifecycle" "signal_wait" (func $wait (param i64) (result i32)))
        (memory 16 (pagesize 1)) (data $table "{}!")
        (func (export "_start") (memory.init $table (i32.const 0) (i32.const {SECTOR}) (i32.const 1))
          (if (i32.eq (i32.load (i32.const 0)) (i32.const 33)) (then (drop (call $wait (i64.const -1)))))))"#,
        "x".repeat(SECTOR)
    );
    import(&rig, &module, "large:1", "");
    rig.run("large", &json!({"containers": [{"name": "app", "image": "large:1"}]}));
    assert_eq!(instance(&rig.pod("neighbour")), instance(&neighbour));
    rig.gateway.kill();
    let after = flash(&rig);

    let second = rig.board.residents()[1].place + 1;
    assert_eq!(rig.board.residents()[2..], [Resident::continuation(second)]);

    // The places are written first, and then the log.
    let log = board_type().state();
    let changed = |at: &usize| before[*at] != after[*at];
    let places = Vec::from_iter((log.end..after.len()).filter(changed));
    let writes = Vec::from_iter(places.iter().copied().chain(log.filter(changed)));

    let mut outcomes = BTreeSet::new();
    for cut in [SECTOR / 2, places.len() - 1, places.len() + 12, writes.len()] {
        rig.board.tamper(|flash| {
            flash.copy_from_slice(&before);
            writes[..cut].iter().for_each(|at| flash[*at] = after[*at]);
        });
        let is_settled = |it: &Resident| it.serial == 0 || matches!(it.state, State::Admitted(_));
        let residents = until(|| rig.board.residents(), |all| all.iter().all(is_settled));
        outcomes.insert(Vec::from_iter(residents.iter().map(|it| it.serial)));
    }
    assert_eq!(outcomes, BTreeSet::from([vec![1], vec![1, 2, 0]]));

    let erase = Request::Erase { area: Area::Place(second), offset: 0 };
    assert_eq!(rig.board.ask(erase), Response::Refused(Refusal::Busy));

    // The gateway writes a pod again whose second sector is damaged.
    rig.board.tamper(|flash| flash[node::place(board_type(), second.into()).start] ^= 1);
    assert!(matches!(rig.board.residents()[1].state, State::Rejected(_)));
    rig.start_gateway();
    rig.wait_for_pod("large", is_ready);

    rig.delete("large");
    rig.gateway.kill();
    assert_eq!(rig.board.residents().len(), 1);
}
