//! The guests of microcontrollers run unchanged under `husk run`.

use husk_prerequisites::built::has_c_guests;
use husk_test_support::husk::{FAILED, SUCCEEDED, run_text, start};

fn pod(spec: &str) -> String {
    format!("{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{restartPolicy: Never, {spec}}}}}")
}

#[test]
fn mailbox_keeps_the_message_of_an_init_container() {
    if !has_c_guests() {
        return;
    }

    let init = "{name: init, image: mcu-actor, args: [send=app, send=nobody, long=app]}";
    let app = "{name: app, image: mcu-actor, args: [receive, receive=0, flood=app]}";
    let ended = run_text(&pod(&format!("initContainers: [{init}], containers: [{app}]")), &[]);

    assert_eq!(ended.code, Some(SUCCEEDED), "{}", ended.stderr);
    assert_eq!(ended.log("init"), ["sent 0", "sent -2", "sent -4"]);
    let log = ended.log("app");
    assert_eq!((&log[..3], log.last()), (&["got 5", "got -1", "sent 0"][..], Some(&"sent -3")));
}

#[test]
fn command_names_an_exported_function_whose_result_is_the_exit_code() {
    if !has_c_guests() {
        return;
    }

    let containers = ["well", "ill"].map(|name| format!("{{name: {name}, image: mcu-actor, command: [{name}]}}"));
    let unknown = "{name: start, image: mcu-actor, args: [unknown]}";
    let ended = run_text(&pod(&format!("containers: [{}, {unknown}]", containers.join(", "))), &[]);

    assert_eq!(ended.code, Some(FAILED), "{}", ended.stderr);
    assert_eq!(["well", "ill", "start"].map(|name| ended.terminated(name)["exitCode"].as_i64()), [0, 1, 64].map(Some));
}

#[test]
fn memory_limit_of_a_board_suffices() {
    if !has_c_guests() {
        return;
    }

    let container = |name: &str, bytes: u32| {
        format!(
            "{{name: {name}, image: mcu-actor, args: [grow={bytes}, lines=1], resources: {{limits: {{memory: 4Ki}}}}}}"
        )
    };
    let ended =
        run_text(&pod(&format!("containers: [{}, {}]", container("small", 100), container("large", 100_000))), &[]);

    assert_eq!((ended.log("small"), &ended.terminated("small")["exitCode"]), (vec!["line 1"], &0.into()));
    assert_eq!(ended.terminated("large")["reason"], "OOMKilled");
}

#[test]
fn husk_ready_follows_the_guest_and_a_signal_ends_its_wait() {
    if !has_c_guests() {
        return;
    }

    let probe =
        "readinessProbe: {exec: {command: [husk, ready]}, periodSeconds: 1, timeoutSeconds: 60, failureThreshold: 1}";
    let alive = "livenessProbe: {exec: {command: [well]}, periodSeconds: 1, timeoutSeconds: 60, failureThreshold: 1}";
    let ready = format!("{{name: app, image: mcu-actor, args: [ready=1, receive, wait], {probe}, {alive}}}");
    let unready = format!("{{name: unready, image: mcu-actor, args: [ready=0, wait], {probe}}}");
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("pod.yaml");
    std::fs::write(&path, pod(&format!("containers: [{ready}, {unready}]"))).expect("written");

    let mut run = start(&path, &[]);
    run.wait_until(|seen| {
        seen.iter().any(|it| husk_test_support::husk::container(&it["status"], "app")["ready"] == true)
            && seen.iter().any(|it| it["container"] == "unready" && it["reason"] == "Unhealthy")
    });
    run.interrupt();

    let ended = run.finish();
    assert_eq!(ended.log("app"), ["got -1", "signal 15"]);
    assert!(ended.statuses().all(|status| husk_test_support::husk::container(status, "unready")["ready"] != true));
}
