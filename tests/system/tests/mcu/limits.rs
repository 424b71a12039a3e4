//! CPU and memory: what a guest gets, and how it terminates when it exceeds a limit.

use husk_mcu_wire::message::Subject;

use crate::mcu::board::{Board, Sleep, board_type, numbers, until};
use crate::mcu::manifests::{actor, pod_with_containers, single_actor_pod, trap};

/// Tolerance in bytes for growth of the heap peak that is caused by fragmentation.
const HEAP_DRIFT_BYTES: u32 = 1500;

/// Returns the mean duration of a worker's recent work units in board milliseconds, from the timestamps of its log.
fn millis_per_work_unit(board: &Board, pod: u8) -> f64 {
    let times = until(|| board.log_times(pod, 0), |times| times.len() > 12);
    (times[times.len() - 1] - times[0]) as f64 / (times.len() - 1) as f64
}

pub(crate) fn worker(name: &str, resources: &str) -> String {
    pod_with_containers(name, "Always", &[actor("app", "work", &format!("resources: {resources}"))])
}

#[test]
fn two_endless_guests_share_by_weight() {
    let board =
        Board::with_pods(&(worker("one", "{requests: {cpu: 200m}}") + &worker("three", "{requests: {cpu: 600m}}")));
    let ratio = millis_per_work_unit(&board, 0) / millis_per_work_unit(&board, 1);
    assert!((2.7..3.3).contains(&ratio), "{ratio}");
}

#[test]
fn cpu_limit_throttles_on_idle_board() {
    let unthrottled = millis_per_work_unit(&Board::with_pods(&worker("free", "{}")), 0);
    let board = Board::with_pods(&worker("held", "{limits: {cpu: 250m}}"));
    let cpu_share = unthrottled / millis_per_work_unit(&board, 0);
    assert!((0.17..0.33).contains(&cpu_share), "{cpu_share}");
}

#[test]
fn sleeping_guest_lets_the_cpu_sleep() {
    let board = Board::with_pods(&single_actor_pod("idle", "lines=1 sleep=100000000"));
    board.wait_for_output("logs idle", "line");
    board.wait_for_output("top pod", " 0m ");
    until(|| board.link().summary().expect("a summary"), |summary| summary.slept > summary.now / 2);
}

#[test]
fn memory_grows_to_its_limit_and_not_beyond() {
    let limit = "resources: {limits: {memory: 4Ki}}";
    let containers =
        [actor("greedy", "grow=2000 lines=1 grow=2000 lines=1", limit), actor("modest", "grow=2000 wait", limit)];
    let board = Board::with_pods(&pod_with_containers("pod", "Never", &containers));
    let end = board.wait_for_exit("pod", "greedy");
    assert_eq!((&end["reason"], &end["exitCode"]), (&"OOMKilled".into(), &137.into()), "{end}");
    assert_eq!(numbers(&board.query("logs pod -c greedy"), "line"), [1]);
    board.wait_for_output("top pod --containers", "3Ki");
}

#[test]
fn every_trap_has_its_exit_code() {
    assert_exit_codes_of_traps("");
}

/// Checks each way in which a guest can end, with these options of `husk bundle build`.
pub(crate) fn assert_exit_codes_of_traps(options: &str) {
    let expected_exits = [
        ("unreachable", 134, "unreachable"),
        ("divide", 136, "divide by zero"),
        ("overflow", 136, "integer overflow"),
        ("convert", 136, "conversion"),
        ("beyond", 139, "out of bounds memory"),
        ("table", 139, "out of bounds table"),
        ("nothing", 139, "uninitialized element"),
        ("signature", 139, "type mismatch"),
        ("deep", 139, "stack exhausted"),
        ("pointer", 139, "out-of-bounds address"),
        ("fill", 139, "out of bounds memory"),
        ("tables", 137, "engine heap exhausted"),
        ("grow", 137, "limit is 576"),
        ("spin", 152, "fuel"),
        ("code", 200, ""),
    ];
    for some in expected_exits.chunks(4) {
        let budget = |name| if name == "spin" { "resources: {limits: {husk.dev/fuel: 100k}}" } else { "" };
        let containers: Vec<_> = some.iter().map(|end| trap(end.0, budget(end.0))).collect();
        let board = Board::new().start(&pod_with_containers("traps", "Never", &containers), options, Sleep::Real);
        for (name, code, text) in some {
            let end = board.wait_for_exit("traps", name);
            assert!(end["exitCode"] == *code && end.to_string().contains(text), "{name}: {end}");
        }
        board.assert_unharmed();
    }
}

#[test]
fn short_copies_need_no_vector_instructions() {
    let module = r#"(module (memory (export "memory") 256 (pagesize 1)) (table 16 funcref)
        (data (i32.const 0) "an active segment of thirty-five *.") (data $passive "a passive one of twenty.")
        (elem $functions func $start $start $start $start $start)
        (func $start (export "_start") (result i32) (local $length i32)
          (local.set $length (i32.const 35))
          (memory.copy (i32.const 64) (i32.const 0) (local.get $length))
          (memory.init $passive (i32.const 128) (i32.const 0) (i32.const 24))
          (table.init $functions (i32.const 0) (i32.const 0) (i32.const 5))
          (table.copy (i32.const 8) (i32.const 0) (i32.const 5))
          (i32.add (i32.load8_u (i32.const 97)) (i32.load8_u (i32.const 151)))))"#;
    let board = Board::new();
    std::fs::write(board.path("copies.wat"), module).expect("written");

    let board = board.start(
        &pod_with_containers("pod", "Never", &["{name: app, image: ./copies.wat}".into()]),
        "",
        Sleep::Real,
    );
    let end = board.wait_for_exit("pod", "app");
    assert_eq!(end["exitCode"], b'*' + b'.', "{end}");
}

#[test]
fn instances_leave_nothing_behind() {
    let probe = "resources: {limits: {cpu: 10m}}, livenessProbe: {exec: {command: [clean]}, periodSeconds: 1, failureThreshold: 1, timeoutSeconds: 9}";
    let board = Board::new().start(&pod_with_containers("pod", "Never", &[trap("spin", probe)]), "", Sleep::Skipped);
    let summary_after = |millis| until(|| board.link().summary().expect("a summary"), |summary| summary.now > millis);
    let early = summary_after(5000);
    let late = summary_after(early.now + 30_000);
    assert!(late.heap_peak < early.heap_peak + HEAP_DRIFT_BYTES && late.written == early.written, "{early:?} {late:?}");
    assert_eq!(board.pod("pod")["status"]["phase"], "Running");
}

#[test]
fn starved_probes_do_not_accumulate() {
    let probe = "resources: {limits: {cpu: 10m}}, readinessProbe: {exec: {command: [code]}, periodSeconds: 1}";
    let board = Board::new().start(&pod_with_containers("pod", "Never", &[trap("debt", probe)]), "", Sleep::Skipped);
    board.wait_for_output("events", "timed out");
    let early = until(|| board.link().summary().expect("a summary"), |summary| summary.now > 8000);
    // Time passes quickly on a tickless board, and a leak of two bytes per second takes this long to show.
    let wait = if board_type().architecture == "riscv32" { 3_000_000 } else { 20_000 };
    let late = until(|| board.link().summary().expect("a summary"), |summary| summary.now > early.now + wait);
    assert!(late.heap_peak < early.heap_peak + HEAP_DRIFT_BYTES, "{early:?} {late:?}");
}

#[test]
fn oversized_pod_is_rejected_with_reason() {
    let many = |count: usize, more: &str| Vec::from_iter((0..count).map(|at| actor(&format!("c{at}"), "wait", more)));
    let probes = ["liveness", "readiness", "startup"]
        .map(|kind| format!("{kind}Probe: {{exec: {{command: [well]}}}}"))
        .join(", ");
    let rule = format!("{{action: Restart, exitCodes: {{operator: In, values: {:?}}}}}", Vec::from_iter(1..255));
    let led = "resources: {limits: {gpio.husk.dev/led: 1}}";
    let oversized = [
        ("containers", many(board_type().containers, "")),
        ("probes", many(board_type().probes / 3 + 1, &probes)),
        ("specs", many(1, &format!("restartPolicy: Never, restartPolicyRules: [{}]", [&*rule; 10].join(", ")))),
        ("cpu", many(1, "resources: {requests: {cpu: 1001m}}")),
        ("memory", many(1, "resources: {limits: {memory: 8Gi}}")),
        ("gpio.husk.dev/led", many(1, led)),
    ];
    let mut pods = pod_with_containers("first", "Always", &many(1, led));
    pods.extend(
        oversized
            .iter()
            .zip(0..)
            .map(|((_, containers), at)| pod_with_containers(&format!("much{at}"), "Always", containers)),
    );
    pods.extend((0..board_type().pods).map(|at| single_actor_pod(&format!("more{at}"), "wait")));
    let board = Board::new();
    let refused = board.bundle("first", &pods, "").expect_err("rejected at build time");
    let board = board.start(&pods, "--force", Sleep::Real);
    let table = board.query("get pods");
    for resource in oversized.iter().map(|it| it.0).chain(["pods"]) {
        assert!(
            refused.contains(&format!("resource: {resource},")) && table.contains(&format!("OutOf{resource} ")),
            "{refused}{table}"
        );
    }
    assert_eq!(table.matches("Running").count(), board_type().pods, "{table}");
    board.assert_unharmed();
}

/// Runs the maximum number of containers, all failing: either with all probes, or without probes and with the longest
/// names that are admitted.
#[test]
fn agent_fits_the_worst_admitted_workload() {
    for (count, is_probed) in [(1, false), (board_type().pods, false), (board_type().pods, true)] {
        let pods = |length: usize| -> String {
            let probe = |kind| {
                format!("{kind}Probe: {{exec: {{command: [husk, ready]}}, periodSeconds: 1, failureThreshold: 2}},")
            };
            let container = |at: usize| {
                let more = if board_type().probes > board_type().containers && at % 2 == 1 {
                    probe("readiness")
                } else {
                    String::new()
                };
                let (text, probes) = if is_probed {
                    ("wait grow=9999", probe("liveness") + &more)
                } else {
                    ("grow=9999", String::new())
                };
                actor(&format!("c{at:0length$}"), text, &probes).replace("mcu-actor", "a")
            };
            let containers = Vec::from_iter((0..board_type().containers / count).map(container));
            (0..count).map(|at| pod_with_containers(&format!("p{at:0length$}"), "Always", &containers)).collect()
        };
        let image =
            format!("--image a={}", husk_prerequisites::built::target_dir().join("guests/mcu-actor.wasm").display());
        let board = Board::new();
        let longest =
            Vec::from_iter(1..63).partition_point(|length| board.bundle("first", &pods(*length), &image).is_ok());
        let board = board.start(&pods(longest), &image, Sleep::Skipped);
        for end in ["board reset", "delete pods --all"] {
            board.wait_for_output("get pods", "CrashLoopBackOff");
            until(|| board.link().summary().expect("a summary"), |summary| summary.now > summary.booted + 20_000);
            board.assert_unharmed();
            let record = board.link().read(Subject::Record(0)).expect("it fits").len();
            eprintln!("{count} pods, names of {longest}, a record of {record} bytes:\n{}", board.query("board status"));
            board.query(end);
        }
        board.assert_unharmed();
    }
}
