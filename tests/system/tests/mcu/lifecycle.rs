//! The pod lifecycle on a microcontroller is the same as on a Linux node.

use std::fs;

use crate::mcu::board::{Board, Sleep, numbers, until};
use crate::mcu::manifests::{actor, pod, pod_with_containers, single_actor_pod, trap};

#[test]
fn containers_start_in_order_and_stop_in_reverse() {
    let init = actor("init", "sleep=200 send=app say=done", "");
    let startup = "restartPolicy: Always, startupProbe: {exec: {command: [husk, ready]}, periodSeconds: 1}";
    let sidecar = actor("side", "say=begun sleep=300 say=up ready=1 wait exit=4", startup);
    let app = actor(
        "app",
        "say=begun receive env wait sleep=300 exit=3",
        "env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]",
    );
    let board = Board::with_pods(&pod("web", &format!("initContainers: [{init}, {sidecar}], containers: [{app}]")));
    board.query("wait pod/web --for condition=Ready --timeout 2m");
    board.wait_for_output("logs web -c app", "got 5\nPOD=web");
    let markers = [("init", "done"), ("side", "begun"), ("side", "up"), ("app", "begun")];
    let times = markers.map(|(container, word)| numbers(&board.query(&format!("logs web -c {container}")), word)[0]);
    assert!(times.is_sorted(), "{times:?}");

    board.query("delete pod web");
    board.wait_for_output("get events", "app of pod web ended with exit code 3");
    board.wait_for_output("get events", "side of pod web ended with exit code 4");
    let [side, app] = [1, 2].map(|container| board.log_times(0, container).pop().expect("a signal"));
    assert!(side >= app + 300, "the sidecar was signalled at {side}, the app at {app}");
    board.query("board reset");
    assert_eq!(board.query("get pods -o name"), "", "it stays deleted");
}

#[test]
fn crash_loop_backs_off_on_virtual_clock() {
    let spec = format!("activeDeadlineSeconds: 100, containers: [{}]", actor("app", "lines=1 exit=1", ""));
    let board = Board::new().start(&pod("loop", &spec), "", Sleep::Skipped);
    let described = board.wait_for_output("describe pod loop", "DeadlineExceeded");
    assert!(described.contains("Back-off restarting failed container"), "{described}");
    let pauses: Vec<u64> = board.log_times(0, 0).windows(2).map(|pair| (pair[1] - pair[0]) / 1000).collect();
    assert_eq!(pauses, [0, 10, 20, 40]);
}

#[test]
fn all_probe_kinds_work_and_liveness_kills() {
    let board = Board::new();
    fs::create_dir(board.path("image")).expect("a directory");
    let endless = "(module (func (export \"_start\") (loop (br 0))))";
    fs::write(board.path("image/main.wasm"), wat::parse_str(endless).expect("a module")).expect("written");
    fs::write(board.path("image/check.wasm"), wat::parse_str("(module (func (export \"_start\")))").expect("a module"))
        .expect("written");
    fs::write(board.path("image/entrypoint"), "main").expect("written");
    let probe = |kind: &str, command: &str| {
        format!("{kind}Probe: {{exec: {{command: [{command}]}}, periodSeconds: 1, failureThreshold: 2}}")
    };
    let containers = [
        actor("ill", "wait exit=9", &probe("liveness", "ill")),
        actor(
            "slow",
            "ready=1 ready=0 wait",
            &[probe("readiness", "husk, ready"), probe("liveness", "x, sleep=9000")].join(", "),
        ),
        format!("{{name: fine, image: ./image, resources: {{limits: {{cpu: 50m}}}}, {}}}", probe("readiness", "check")),
    ];
    let board = board.start(&pod_with_containers("probed", "Never", &containers), "", Sleep::Real);
    assert_eq!(board.wait_for_exit("probed", "ill")["exitCode"], 9);
    board.wait_for_exit("probed", "slow");
    board.wait_for_container("probed", "fine", |status| status["ready"] == true);
    let events = board.query("events");
    for message in
        ["ill failed liveness probe", "Liveness probe failed: command timed out", "guest has not reported ready"]
    {
        assert!(events.contains(message), "{message}: {events}");
    }
}

#[test]
fn stop_runs_hook_then_signal_then_kill() {
    let hooks =
        "lifecycle: {postStart: {exec: {command: [x, send=polite]}}, preStop: {exec: {command: [x, send=polite]}}}";
    let slow = "resources: {limits: {cpu: 100m}}";
    let containers =
        [actor("polite", "receive receive wait exit=7", hooks), actor("deaf", "spin", slow), trap("spin", slow)];
    let board = Board::with_pods(&pod_with_containers("web", "Always", &containers));
    board.wait_for_output("logs web -c polite", "got 5");
    board.query("delete pod web --grace-period 600 --wait=false");
    assert_eq!(board.wait_for_output("logs web -c polite", "signal"), "got 5\ngot 5\nsignal 15\n");
    assert_eq!(board.wait_for_exit("web", "polite")["exitCode"], 7);
    assert_eq!(board.wait_for_exit("web", "spin")["exitCode"], 143, "it has no handler");
    assert!(board.query("get pods").contains("Terminating"));
    board.wait_for_container("web", "deaf", |status| status["state"]["running"].is_object());
    board.query("delete pod web --grace-period 1");
    board.wait_for_output("get events", "deaf of pod web ended with exit code 137");
    board.assert_unharmed();
}

#[test]
fn restart_rules_match_exit_codes() {
    let rule = |action| {
        format!(
            "restartPolicy: Never, restartPolicyRules: [{{action: {action}, exitCodes: {{operator: In, values: [42]}}}}]"
        )
    };
    let one = pod_with_containers(
        "one",
        "Never",
        &[actor("again", "lines=1 exit=42", &rule("Restart")), actor("once", "exit=43", &rule("Restart"))],
    );
    let all = pod_with_containers(
        "all",
        "Never",
        &[actor("cause", "sleep=500 exit=42", &rule("RestartAllContainers")), actor("other", "wait", "")],
    );
    let board = Board::with_pods(&(one + &all));
    board.wait_for_container("one", "again", |status| status["restartCount"] != 0);
    assert_eq!(board.wait_for_output("logs one -c again --previous", "line"), "line 1\n");
    board.wait_for_container("all", "other", |status| status["restartCount"] != 0);
    assert_eq!(
        board.wait_for_container("one", "once", |status| status["state"]["terminated"].is_object())["restartCount"],
        0
    );
}

#[test]
fn log_keeps_newest_lines_and_follow_misses_none() {
    let job = pod_with_containers("job", "Never", &[actor("app", "lines=1 sleep=2000 lines=2", "")]);
    let board = Board::with_pods(&(single_actor_pod("loud", "lines=500 wait") + &job));
    assert_eq!(board.wait_for_output("logs job -f", "line"), "line 1\nline 1\nline 2\n");
    let kept = until(|| numbers(&board.query("logs loud"), "line"), |lines| lines.ends_with(&[500]));
    assert!((10..200).contains(&kept.len()) && kept == Vec::from_iter(kept[0]..=500), "{kept:?}");
}
