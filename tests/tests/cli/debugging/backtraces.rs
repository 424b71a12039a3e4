//! Backtraces of traps.

use std::fs;

use husk_engine::{ContainerConfig, Engine, EngineConfig, Image, ImageConfig, Log, PrecompiledCode};
use husk_test_support::husk::{Ended, command, run, start};
use husk_test_support::installation::succeed;
use husk_test_support::wait::until;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::{Project, job, module, pod, service};
use crate::cli::agent::TestAgent;

const MANGLED: &str = r#"
    (func $rust (@name "_ZN5meter6decode17h0123456789abcdefE") unreachable)
    (func $v0 (@name "_RNvCs1234_5meter4poll") (call $rust))
    (func $cpp (@name "_ZN3bus4Port4readEPKci") (call $v0))
    (func $f (call $cpp))"#;

const DEMANGLED: [&str; 7] = [
    "husk: wasm trap: wasm `unreachable` instruction executed",
    "backtrace:",
    "   0: meter::decode",
    "   1: meter::poll",
    "   2: bus::Port::read(char const*, int)",
    "   3: f",
    "   4: start",
];

/// A program whose functions are changed by each rewrite: `copy` has a bulk instruction, and `sum` a loop to unroll
/// and an atomic operation.
const PROGRAM: &str = r#"
use std::hint::black_box;
use std::sync::atomic::{AtomicU32, Ordering};

static CALLS: AtomicU32 = AtomicU32::new(0);

#[inline(always)]
fn divide(total: u32, divisor: u32) -> u32 {
    unsafe { std::hint::assert_unchecked(divisor != 0) };
    total / divisor // divide
}

#[inline(never)]
fn sum(values: &[u32]) -> u32 {
    black_box(&CALLS).fetch_add(1, Ordering::SeqCst);
    let mut total = 1;
    for value in values {
        total += divide(total, *value); // sum
    }
    total
}

#[inline(never)]
fn copy(to: &mut [u32], from: &[u32]) -> u32 {
    to.copy_from_slice(from);
    black_box(sum(&from[..3])); // harmless
    black_box(&mut *to).copy_from_slice(from);
    let total = sum(black_box(to)); // copy
    black_box(total) + 1
}

fn main() {
    black_box(std::env::current_dir().is_ok());
    black_box(copy(black_box(&mut [0; 8]), black_box(&[1, 2, 3, 4, 5, 6, 0, 8]))); // main
}
"#;

fn run_module(module: &[u8]) -> Ended {
    let project = Project::new();
    project.write("app.wasm", module);
    run(&project.manifest(&[pod("app", "./app.wasm")]), &[])
}

#[test]
fn log_has_demangled_backtrace_after_the_guests_output() {
    let project = Project::new();
    project.write("app.wasm", module("no line feed", "(call $f)", MANGLED));
    let mut pod = pod("app", "./app.wasm");
    pod["spec"]["containers"][0]["terminationMessagePolicy"] = "FallbackToLogsOnError".into();

    let ended = run(&project.manifest(&[pod]), &[]);
    assert_eq!(ended.log("app"), [&["no line feed"][..], &DEMANGLED].concat());
    let message = ended.terminated("app")["message"].as_str().expect("a message");
    assert!(message.contains("no line feed") && !message.contains("backtrace"), "{message}");
}

#[tokio::test]
async fn precompiled_code_has_demangled_backtrace() {
    let project = Project::new();
    let binary = module("", "(call $f)", MANGLED);
    let path = project.write("app.wasm", &binary);
    let code = project.path("app.cwasm");
    succeed(command().arg("compile").arg(&path).args(["--target", std::env::consts::ARCH, "-o"]).arg(&code));

    let digest = Sha256::digest(fs::read(&code).expect("code")).into();
    let code = vec![PrecompiledCode { module: Sha256::digest(&binary).into(), path: code, digest }];
    let image = Image::open_with(path, ImageConfig { code, ..ImageConfig::default() }).expect("an image");
    let engine = Engine::new(EngineConfig::default()).expect("an engine");
    let container = engine.start(ContainerConfig::new(image), Log::default()).await.expect("started");
    container.wait().await;

    let lines = container.lines();
    assert_eq!(lines.iter().map(|line| &*line.text).collect::<Vec<_>>(), DEMANGLED);
    assert_eq!(engine.compiled(), 0);
}

#[test]
fn names_stay_on_one_line_and_backtraces_are_bounded() {
    let long = "é".repeat(100_000);
    let functions = format!(
        r#"(func $a (@name "one\nhusk: two\1b[2J") (call $b)) (func $b (@name "{long}") (call $c)) (func $c (call $a))"#
    );
    let ended = run_module(&module("", "(call $a)", &functions));

    let log = ended.log("app");
    assert!(log.iter().any(|line| line.ends_with(r": one\nhusk: two\u{1b}[2J")), "{log:?}");
    assert!(log.iter().any(|line| line.ends_with("éé...")) && log.iter().all(|line| line.len() < 600), "{log:?}");
    assert!(log.len() <= 67 && log.concat().len() < 17 << 10, "{log:?}");
    assert_eq!(log.last(), Some(&"      (further frames omitted)"));
}

#[test]
fn recursion_is_one_entry() {
    let ended = run_module(&module("", "(call $deeper)", "(func $deeper (call $deeper))"));
    let log = ended.log("app");
    assert_eq!(log[2..], ["   0: deeper", "      (repeated up to frame 127)", "      (further frames omitted)"]);
}

#[test]
fn exhausted_fuel_shows_the_busy_function() {
    let project = Project::new();
    project.write("app.wasm", module("", "(call $busy)", "(func $busy (loop (br 0)))"));
    let mut pod = pod("app", "./app.wasm");
    pod["spec"]["containers"][0]["resources"] = json!({"limits": {"husk.dev/fuel": "1M"}});

    let ended = run(&project.manifest(&[pod]), &[]);
    assert_eq!(ended.log("app")[2..], ["   0: busy", "   1: start"]);
}

#[test]
fn dwarf_gives_files_and_lines() {
    let atomics = &["-Ctarget-feature=+atomics"][..];
    for (target, features) in [("wasm32-wasip1", &[][..]), ("wasm32-wasip2", &[]), ("wasm32-wasip1", atomics)] {
        let project = Project::new();
        project.write("main.rs", PROGRAM);
        project.rustc(target, &[&["-g", "-Copt-level=s", "-Cpanic=abort"], features].concat());

        let ended = run(&project.manifest(&[pod("app", "./app.wasm")]), &[]);
        let log = ended.log("app");
        let frames = ["   0: main::divide (inlined)", "      main::sum", "   1: main::copy", "   2: main::main"];
        for (frame, marker) in frames.into_iter().zip(["// divide", "// sum", "// copy", "// main"]) {
            let line = PROGRAM.lines().position(|line| line.ends_with(marker)).expect("a marker") + 1;
            let location = format!("/main.rs:{line}:");
            assert!(log.windows(2).any(|pair| pair[0] == frame && pair[1].contains(&location)), "{location} {log:#?}");
        }
    }
}

#[test]
fn damaged_dwarf_leaves_the_names() {
    let garbage = r#"(@custom ".debug_line" "\ff\ff\ff\ff\01") (@custom ".debug_info" "\09\00\00\00garbage")"#;
    let ended = run_module(&module("", "(call $f)", &format!("{MANGLED} {garbage}")));
    assert_eq!(ended.log("app"), DEMANGLED);
}

#[test]
fn backtrace_variable_of_wasmtime_is_ignored() {
    let project = Project::new();
    project.write("app.wasm", job("loaded"));
    let manifest = project.manifest(&[pod("app", "./app.wasm")]);

    let output = succeed(command().arg("run").arg(manifest).env("WASMTIME_BACKTRACE_DETAILS", "1"));
    assert!(output.contains("| loaded"), "{output}");
}

#[test]
fn failed_request_logs_a_backtrace() {
    let project = Project::new();
    let mut pod = pod("web", "http-probe");
    pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 8080}]);
    pod["spec"]["containers"][0]["readinessProbe"] =
        json!({"httpGet": {"port": 8080, "path": "/trap"}, "periodSeconds": 1, "timeoutSeconds": 60});

    let mut run = start(&project.manifest(&[pod]), &[]);
    for prefix in ["husk: GET /trap failed: wasm trap", "backtrace:", "   0: <function "] {
        run.wait_for(|object| {
            object["type"] == "log" && object["text"].as_str().is_some_and(|text| text.starts_with(prefix))
        });
    }
    run.interrupt();
    run.finish();
}

#[test]
fn exec_prints_the_backtrace_on_its_own_stderr() {
    let project = Project::new();
    fs::create_dir(project.path("image")).expect("created");
    project.write("image/app.wasm", service("up"));
    project.write("image/tool.wasm", module("out\n", "(call $f)", MANGLED));
    project.write("image/entrypoint", "app.wasm");

    let agent = TestAgent::start();
    agent.apply(&pod("app", &project.path("image").display().to_string()).to_string());
    until("the container has started", || (agent.husk(&["logs", "app"]).out == "up\n").then_some(()));

    let output = agent.husk(&["exec", "app", "--", "/tool.wasm"]);
    assert_eq!((output.code, output.out.as_str()), (134, "out\n"), "{output:?}");
    assert!(output.err.contains(&DEMANGLED[1..].join("\n")), "{output:?}");
    assert_eq!(agent.husk(&["logs", "app"]).ok(), "up\n");
}

#[test]
fn panic_is_in_the_status_and_starts_the_backtrace() {
    let project = Project::new();
    project.write("main.rs", r#"fn main() { eprintln!("private"); std::env::var("METER").expect("no meter"); }"#);
    project.rustc("wasm32-wasip1", &["-Copt-level=s", "-Cstrip=debuginfo"]);

    let ended = run(&project.path("app.wasm"), &[]);
    let message = ended.terminated("app")["message"].as_str().expect("a message");
    assert!(message.contains("panicked at main.rs:1:") && message.ends_with("no meter: NotPresent"), "{message}");
    assert!(!message.contains("private"), "{message}");
    assert!(ended.log("app").contains(&"   0: main::main"), "{:#?}", ended.log("app"));
}

#[test]
fn stack_overflows_are_named() {
    let store = |address: i32| format!("(i32.store (i32.const {address}) (i32.const 0))");
    let small_pages =
        format!(r#"(module (memory (export "memory") 64 (pagesize 1)) (func (export "_start") {}))"#, store(-16));

    for (module, is_named) in [
        (module("", "(call $deeper)", "(func $deeper (call $deeper))"), true),
        (module("", &store(-16), ""), true),
        (wat::parse_str(small_pages).expect("a module"), true),
        (module("", &store(70_000), ""), false),
    ] {
        let message = run_module(&module).terminated("app")["message"].to_string();
        assert_eq!(message.contains("stack overflow"), is_named, "{message}");
    }
}
