//! Tests of every way in which the example guests exit, as components and as core modules.

use husk_core::io::{Outcome, Trap};
use husk_engine::{Container, ContainerConfig, Log};

use crate::it::support::{guest, next_line, run_text, start, text};

async fn crasher(kind: &str, args: &[&str]) -> (Container, Log) {
    let mut config = ContainerConfig::new(guest(kind));
    config.args = args.iter().map(ToString::to_string).collect();
    config.memory_limit = Some(32 << 20);
    start(config).await
}

/// The test guest, as a component and as a core module.
const KINDS: [&str; 2] = ["crasher", "crasher.p1"];

// spec: STATE-07
#[tokio::test]
async fn exits_and_traps_map_to_outcomes() {
    let cases: [(&[&str], Outcome); 9] = [
        (&["exit", "0"], Outcome::Code(0)),
        (&["exit", "42"], Outcome::Code(42)),
        (&["exit", "255"], Outcome::Code(255)),
        (&["panic"], Outcome::Trap(Trap::Unreachable)),
        (&["unreachable"], Outcome::Trap(Trap::Unreachable)),
        (&["div-by-zero"], Outcome::Trap(Trap::Arithmetic)),
        (&["out-of-bounds"], Outcome::Trap(Trap::Fault)),
        (&["stack-overflow"], Outcome::Trap(Trap::Fault)),
        (&["out-of-memory"], Outcome::Trap(Trap::OutOfMemory)),
    ];
    for kind in KINDS {
        for (args, expected) in cases {
            let (container, log) = crasher(kind, args).await;
            assert_eq!(container.wait().await, expected, "{kind} {args:?}: {:?} {:?}", container.detail(), text(&log));
            assert_eq!(container.memory().used, 0);
        }
    }
}

// spec: TERM-03
#[tokio::test]
async fn unhandled_signal_terminates_guest() {
    for kind in KINDS {
        for args in ["loop", "sleep"] {
            let (container, _) = crasher(kind, &[args]).await;
            container.signal("SIGTERM").expect("a signal");
            assert_eq!(container.wait().await, Outcome::Signal(15), "{kind} {args}");
        }
    }
}

// spec: TERM-03
#[tokio::test]
async fn guest_with_handler_exits_cleanly() {
    for kind in ["pause", "pause.p1"] {
        let (container, _) = start(ContainerConfig::new(guest(kind))).await;
        assert!(container.handles_signals());
        container.signal("SIGTERM").expect("a signal");
        assert_eq!(container.wait().await, Outcome::Code(0), "{kind}");
    }
}

#[tokio::test]
async fn c_guest_runs() {
    if !husk_prerequisites::built::has_c_guests() {
        return;
    }

    let (container, log) = start(ContainerConfig::new(guest("c-hello.p1"))).await;
    assert_eq!(next_line(&log).await, "hello from C, world");
    container.signal("SIGTERM").expect("a signal");
    assert_eq!(container.wait().await, Outcome::Code(0));
    assert!(text(&log).iter().any(|line| line.starts_with("signal 15: good bye")), "{:?}", text(&log));
}

#[tokio::test]
async fn poll_file_of_signals_is_empty() {
    for kind in ["toolbox", "toolbox.p1"] {
        let (container, log) = crasher(kind, &["cat", "/proc/self/signals"]).await;
        assert_eq!(container.wait().await, Outcome::Code(0), "{kind}: {:?}", text(&log));
        assert!(text(&log).is_empty());
    }
}

#[tokio::test]
async fn rarely_used_functions_of_preview_1_are_linked() {
    let functions = [
        ("clock_res_get", "i32 i32"),
        ("fd_advise", "i32 i64 i64 i32"),
        ("fd_allocate", "i32 i64 i64"),
        ("fd_fdstat_set_rights", "i32 i64 i64"),
        ("fd_pread", "i32 i32 i32 i64 i32"),
        ("fd_tell", "i32 i32"),
        ("proc_raise", "i32"),
        ("sched_yield", ""),
        ("sock_accept", "i32 i32 i32"),
        ("sock_recv", "i32 i32 i32 i32 i32 i32"),
        ("sock_send", "i32 i32 i32 i32 i32"),
        ("sock_shutdown", "i32 i32"),
    ];
    let imports = functions.map(|(name, parameters)| {
        format!(r#"(import "wasi_snapshot_preview1" "{name}" (func (param {parameters}) (result i32)))"#)
    });

    let module = format!(r#"(module {} (memory (export "memory") 1) (func (export "_start")))"#, imports.concat());
    assert_eq!(run_text(&module).await, Outcome::Code(0));
}
