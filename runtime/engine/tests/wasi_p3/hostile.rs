//! Guests that try to escape their limits or to survive SIGKILL.

use husk_core::cpu::CpuShare;
use husk_core::io::{Outcome, Trap};
use husk_engine::{Container, ContainerConfig, Engine, EngineConfig, Log, Metering};
use husk_test_support::async_wait::until_true;

use crate::wasi_p3::support::{command, component, engine_config, output, start, started, tool};

/// Returns a command that starts a task in each of several nested components. Each task blocks in a synchronous call,
/// and so keeps its stack.
fn blocked_tasks(count: usize) -> String {
    let each = |template: &str| (0..count).map(|n| template.replace('N', &n.to_string())).collect::<String>();
    let (imports, calls) = (each(r#"(import "" "fN" (func $fN (result i32)))"#), each("(drop (call $fN))"));
    let lowered = each(r#"(import "fN" (func $fN async)) (core func $fN (canon lower (func $fN) async))"#);
    let (exports, callees) = (each(r#"(export "fN" (func $fN))"#), each("(instance $iN (instantiate $callee))"));
    let arguments = each(r#"(with "fN" (func $iN "block"))"#);
    format!(
        r#"(component
            (component $callee
                (core module $memory (memory (export "memory") 1))
                (core instance $memory (instantiate $memory))
                (core func $new (canon waitable-set.new))
                (core func $wait (canon waitable-set.wait (memory (core memory $memory "memory"))))
                (core module $main
                    (import "" "new" (func $new (result i32)))
                    (import "" "wait" (func $wait (param i32 i32) (result i32)))
                    (func (export "block") (drop (call $wait (call $new) (i32.const 0)))))
                (core instance $main
                    (instantiate $main (with "" (instance (export "new" (func $new)) (export "wait" (func $wait))))))
                (func (export "block") async (canon lift (core func $main "block"))))
            (component $caller {lowered}
                (core module $main {imports} (func (export "run") (result i32) {calls} (i32.const 0)))
                (core instance $main (instantiate $main (with "" (instance {exports}))))
                (func (export "run") async (result (result)) (canon lift (core func $main "run"))))
            {callees}
            (instance $cli (instantiate $caller {arguments}))
            (export "wasi:cli/run@0.3.0" (instance $cli)))"#
    )
}

fn attack(name: &str) -> ContainerConfig {
    tool(&[&format!("hostile {name}")])
}

/// Waits until the CPU limit has throttled a container.
async fn wait_for_throttling(container: &Container) {
    until_true("the container is throttled", async || {
        assert_eq!(container.outcome(), None, "{:?}", container.detail());
        container.cpu().quota.throttled_periods > 0
    })
    .await;
}

#[tokio::test]
async fn kill_ends_busy_and_blocked_guests() {
    for name in ["spin", "yield", "block", "deadlock", "pipe"] {
        let container = started(attack(name), "started").await;
        container.kill();
        assert_eq!((container.wait().await, container.memory().used), (Outcome::Signal(9), 0), "{name}");
    }
}

#[tokio::test]
async fn cpu_limit_throttles_tasks_and_host_pipes() {
    for name in ["spin", "yield", "pipe"] {
        let container = started(attack(name), "started").await;
        container.change_cpu(CpuShare { request: 0, limit: Some(10) });
        wait_for_throttling(&container).await;
        container.kill();
        assert_eq!(container.wait().await, Outcome::Signal(9), "{name}");
    }
}

#[tokio::test]
async fn fuel_budget_ends_a_task() {
    for name in ["spin", "yield"] {
        let (container, _) = start(ContainerConfig { fuel_budget: Some(2_000_000), ..attack(name) }).await;
        assert_eq!(container.wait().await, Outcome::Trap(Trap::OutOfFuel), "{name}");
    }
}

#[tokio::test]
async fn epochs_preempt_a_task() {
    let engine = Engine::new(EngineConfig { metering: Metering::Epochs, ..engine_config() }).expect("engine");
    let (image, _file) = component(&command("", "(loop (br 0))"));
    let config = ContainerConfig { cpu: CpuShare { request: 0, limit: Some(10) }, ..ContainerConfig::new(image) };
    let container = engine.start(config, Log::default()).await.expect("started");
    wait_for_throttling(&container).await;
    container.kill();
    assert_eq!(container.wait().await, Outcome::Signal(9));
}

#[tokio::test]
async fn host_memory_counts_against_the_limit() {
    for name in ["memory", "streams", "timers", "readers", "listings", "sockets", "paths", "requests"] {
        let (container, _) = start(ContainerConfig { memory_limit: Some(4 << 20), ..attack(name) }).await;
        assert_eq!(container.wait().await, Outcome::Trap(Trap::OutOfMemory), "{name}: {:?}", container.detail());
        assert_eq!(container.memory().used, 0, "{name}");
    }
}

#[tokio::test]
async fn error_held_by_the_host_is_cut() {
    assert_eq!(output(attack("long-error")).await, ["started", "256"]);
}

#[tokio::test]
async fn handle_limit_applies_without_a_memory_limit() {
    for name in ["streams", "timers", "readers", "listings", "sockets"] {
        let (container, _) = start(attack(name)).await;
        container.wait().await;
        let detail = container.detail().unwrap_or_default();
        assert!(detail.starts_with("too many open files"), "{name}: {detail}");
    }
}

#[tokio::test]
async fn stacks_of_blocked_tasks_are_charged() {
    for (tasks, expected) in [(3, Outcome::Code(0)), (12, Outcome::Trap(Trap::OutOfMemory))] {
        let (image, _file) = component(&blocked_tasks(tasks));
        let (container, _) =
            start(ContainerConfig { memory_limit: Some(4 << 20), ..ContainerConfig::new(image) }).await;
        assert_eq!(container.wait().await, expected, "{tasks}: {:?}", container.detail());
        assert_eq!(container.memory().used, 0);
    }
}
