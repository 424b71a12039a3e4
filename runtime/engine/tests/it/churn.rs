//! Leak test that starts and ends thousands of instances.

use std::path::PathBuf;
use std::process::Command;

use husk_core::io::{Outcome, Trap};
use husk_engine::{ContainerConfig, Mount};

use crate::it::support::{image, module, start};

/// Environment variable that overrides the number of rounds.
const ROUNDS: &str = "HUSK_CHURN";
/// Environment variable that is set in the child process that runs the test.
const ALONE: &str = "HUSK_CHURN_ALONE";

/// Maximum growth of the process in bytes, regardless of the number of rounds.
const MAX_GROWTH: u64 = 16 << 20;

/// Resources held by this process.
#[derive(Debug)]
struct ResourceUsage {
    files: usize,
    threads: usize,
    memory: u64,
}

fn resource_usage() -> ResourceUsage {
    let process = PathBuf::from("/proc/self");
    let count = |what: &str| std::fs::read_dir(process.join(what)).expect("it runs").count();
    let status = std::fs::read_to_string(process.join("status")).expect("it runs");
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB")?.parse().ok());
    ResourceUsage { files: count("fd"), threads: count("task"), memory: kib.map_or(0, |kib: u64| kib << 10) }
}

// spec: RES-06
#[test]
fn ten_thousand_leaky_instances_leave_nothing_behind() {
    // Run in a child process, so that other tests' resources are not counted.
    let name = "it::churn::ten_thousand_leaky_instances_leave_nothing_behind";
    if std::env::var_os(ALONE).is_none() {
        let mut command = Command::new(std::env::current_exe().expect("tests have a path"));
        let output = command.args([name, "--exact"]).env(ALONE, "yes").output().expect("it starts");
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}");
        return;
    }
    let rounds = std::env::var(ROUNDS).ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(3334);
    tokio::runtime::Runtime::new().expect("a runtime").block_on(churn(rounds));
}

async fn churn(rounds: u32) {
    let dir = tempfile::tempdir().expect("a folder");
    let mut config = ContainerConfig::new(image(LEAKS).await);
    config.mounts = vec![Mount::new(dir.path(), "/data", false)];
    let end = |body: &str| module(&format!("(drop (memory.grow (i32.const 10))) {body}"));
    let ends = [
        (config, Outcome::Code(0)),
        (ContainerConfig::new(image(&end("unreachable")).await), Outcome::Trap(Trap::Unreachable)),
        (ContainerConfig::new(image(&end("(drop (call $recurse (i64.const 0)))")).await), Outcome::Trap(Trap::Fault)),
    ];
    let round = async || {
        for (config, expected) in &ends {
            let (container, _) = start(config.clone()).await;
            assert_eq!(container.wait().await, *expected);
        }
    };
    // Warm up first: one-time allocations such as threads and arenas are not leaks.
    for _ in 0..rounds / 20 {
        round().await;
    }
    let before = resource_usage();
    for _ in 0..rounds {
        round().await;
    }
    let mut current = resource_usage();
    // Cleanup runs on blocking threads, which exit after ten idle seconds.
    let is_settled = |current: &ResourceUsage| current.files <= before.files && current.threads <= before.threads + 8;
    for _ in 0..6000 {
        if is_settled(&current) {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        current = resource_usage();
    }
    assert!(is_settled(&current), "{before:?}, then {current:?}");
    assert!(current.memory <= before.memory + MAX_GROWTH, "{before:?}, then {current:?}");
}

/// Opens the same file ten times and exits without closing it.
const LEAKS: &str = r#"(module
    (import "wasi_snapshot_preview1" "path_open"
        (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
    (memory (export "memory") 1)
    (data (i32.const 0) "file")
    (func (export "_start") (local $n i32)
        (loop $again
            (if (call $open (i32.const 3) (i32.const 0) (i32.const 0) (i32.const 4) (i32.const 1)
                (i64.const 66) (i64.const 0) (i32.const 0) (i32.const 64)) (then unreachable))
            (local.set $n (i32.add (local.get $n) (i32.const 1)))
            (br_if $again (i32.lt_u (local.get $n) (i32.const 10))))))"#;
