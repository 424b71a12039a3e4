//! Uploads over a slow, noisy or interrupted line.

use std::io::{Write as _, stderr};
use std::time::{Duration, Instant};

use husk_test_support::world::is_ready;
use serde_json::{Value, json};

use super::cable::Cable;
use super::rig::{Rig, actor, condition, spec};
use crate::mcu::board::until;

/// A delay per write with which an upload outlasts the timeout of every wait.
const STALL: Duration = Duration::from_millis(500);

/// Imports `NAME:1`, whose pod takes about 100 kB. Different names give different data.
fn import_large(rig: &Rig, name: &str) {
    let data: String = name.chars().cycle().take(96_000).collect();
    let text =
        format!(r#"(module (memory 96000 (pagesize 1)) (func (export "_start")) (data (i32.const 0) "{data}"))"#);
    rig.import_text(name, &text);
}

/// Creates the pod of that image, and waits for the start of its upload. Returns the message with the progress.
fn start_upload(rig: &Rig, name: &str) -> Value {
    let mut pod = spec(&format!("{name}:1"), "");
    pod["restartPolicy"] = "Never".into();
    rig.create(name, &pod);
    rig.wait_for_pod(name, is_uploading)["status"]["message"].take()
}

fn is_uploading(pod: &Value) -> bool {
    pod["status"]["message"].as_str().is_some_and(|message| message.contains(" % of "))
}

/// Waits for the end of an upload. Each step of its progress has its own timeout, because a loaded emulator is slow.
fn finish_upload(rig: &Rig, name: &str) {
    for step in (0..100).step_by(10).map(|percent| format!(": {percent} % of ")) {
        let is_at_step = |message: &str| message.contains(&step) || message.contains("fetching");
        rig.wait_for_pod(name, |pod| !pod["status"]["message"].as_str().is_some_and(is_at_step));
    }
}

fn has_succeeded(pod: &Value) -> bool {
    pod["status"]["phase"] == "Succeeded"
}

/// Waits until the upload has passed `offset`, and forgets its writes so far.
fn wait_for_offset(cable: &Cable, offset: u32) {
    until(|| cable.state().writes.last().copied(), |last| *last > Some(offset));
    cable.state().writes.clear();
}

#[test]
fn upload_blocks_no_deletion_and_can_be_abandoned() {
    let cable = Cable::default();
    let Some(rig) = cable.connect() else { return };
    rig.run("neighbour", &actor("lines=1 wait"));
    import_large(&rig, "large");

    cable.state().write_delay = STALL;
    start_upload(&rig, "large");
    rig.create("next", &actor("wait"));
    rig.wait_for_line("neighbour", "line 1");
    rig.delete("neighbour");
    assert!(is_uploading(&rig.pod("large")));

    rig.delete("large");
    cable.state().write_delay = Duration::ZERO;
    rig.wait_for_pod("next", is_ready);
}

#[test]
fn changed_variable_does_not_send_the_code_again() {
    let cable = Cable::default();
    let Some(rig) = cable.connect() else { return };
    rig.run("sensor", &actor("wait"));
    assert!(cable.state().writes.iter().any(|offset| *offset >= 8192));

    for length in [1, 100] {
        rig.delete("sensor");
        cable.state().writes.clear();

        let mut changed = actor("wait");
        changed["containers"][0]["env"] = json!([{"name": "TOPIC", "value": "x".repeat(length)}]);
        rig.run("sensor", &changed);
        assert!(cable.state().writes.iter().all(|offset| *offset < 4096));
    }
}

#[test]
fn noisy_upload_resumes_after_both_sides_restart() {
    let cable = Cable::default();
    let Some(mut rig) = cable.connect() else { return };
    assert_eq!(condition(&rig.wait_for_node(is_ready), "LineNoisy")["status"], "False");
    import_large(&rig, "large");

    cable.state().damage = 3;
    start_upload(&rig, "large");
    rig.wait_for_node(|node| condition(node, "LineNoisy")["status"] == "True");
    wait_for_offset(&cable, 20_000);

    rig.gateway.kill();
    rig.power_cycle();
    cable.state().damage = 0;
    rig.start_gateway();
    finish_upload(&rig, "large");
    rig.wait_for_pod("large", has_succeeded);
    assert!(cable.state().writes.iter().all(|offset| *offset >= 16_384));
}

#[test]
fn upload_to_earlier_firmware_resumes_after_a_reconnection() {
    let cable = Cable::default();
    cable.state().is_version_2 = true;
    let Some(rig) = cable.connect() else { return };
    import_large(&rig, "large");

    start_upload(&rig, "large");
    wait_for_offset(&cable, 20_000);
    cable.cut();
    finish_upload(&rig, "large");
    rig.wait_for_pod("large", has_succeeded);
    assert!(cable.state().writes.iter().all(|offset| *offset > 20_000));
}

/// Prints the times on a clean and on a noisy line. The tests of `recovery` assert their ratio, in virtual time.
#[test]
fn upload_benchmark() {
    let cable = Cable::default();
    let Some(rig) = cable.connect() else { return };

    // Only direct writes to standard error leave the isolated process.
    let [clean, noisy] = [("clean", 0), ("noisy", 3)].map(|(name, damage)| {
        import_large(&rig, name);
        cable.state().damage = damage;
        let progress = start_upload(&rig, name);

        let start = Instant::now();
        finish_upload(&rig, name);
        let seconds = start.elapsed().as_secs_f64();
        writeln!(stderr(), "{damage} of 1,000 bytes damaged: {seconds:.1} s from {progress}").expect("written");

        rig.wait_for_pod(name, has_succeeded);
        rig.delete(name);
        seconds
    });
    writeln!(stderr(), "ratio: {:.2}", noisy / clean).expect("written");
}
