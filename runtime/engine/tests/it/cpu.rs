//! Tests of CPU weights and limits. They measure consumed CPU time, so a slow or busy machine only makes them take
//! longer.

use std::time::Duration;

use husk_core::cpu::{CpuShare, Usage};
use husk_core::io::Outcome;
use husk_engine::{Container, ContainerConfig, Engine, EngineConfig, Log, Metering};
use husk_test_support::async_wait::{until, until_true};

use crate::it::support::{image, module};

const LOOP: &str = "(loop $l (br $l))";

/// Creates a separate engine, whose threads no other test uses.
fn engine(workers: usize) -> Engine {
    let scratch_dir = Some(env!("CARGO_TARGET_TMPDIR").into());
    Engine::new(EngineConfig { workers, scratch_dir, ..EngineConfig::default() }).expect("engine")
}

async fn config(body: &str, request: u64, limit: Option<u64>) -> ContainerConfig {
    let mut config = ContainerConfig::new(image(&module(body)).await);
    config.cpu = CpuShare { request, limit };
    config
}

async fn start(engine: &Engine, config: ContainerConfig) -> Container {
    engine.start(config, Log::default()).await.expect("started")
}

/// Waits until the containers have together consumed `used` more CPU time, and returns each one's part.
async fn wait_for_cpu_time<const N: usize>(containers: [&Container; N], used: Duration) -> [Duration; N] {
    let before = containers.map(|container| container.cpu().cpu);
    until("the CPU time is consumed", async || {
        let mut before = before.into_iter();
        let since = containers.map(|container| container.cpu().cpu - before.next().expect("as many"));
        (since.iter().sum::<Duration>() >= used).then_some(since)
    })
    .await
}

/// Waits for a throttled period. On a busy machine, a guest may get less than its limit in many periods.
async fn wait_for_throttling(usage: impl Fn() -> Usage) {
    until_true("the limit throttles the guest", async || {
        let Usage { quota, .. } = usage();
        quota.throttled_periods > 0 && quota.throttled > Duration::ZERO
    })
    .await;
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

// spec: RES-03
#[tokio::test]
async fn cpu_is_shared_in_proportion_to_requests() {
    let engine = engine(1);
    let one = start(&engine, config(LOOP, 100, None).await).await;
    let four = start(&engine, config(LOOP, 400, None).await).await;
    wait_for_cpu_time([&one], ms(20)).await;
    wait_for_cpu_time([&four], ms(20)).await;
    let [one, four] = wait_for_cpu_time([&one, &four], ms(2000)).await;
    let ratio = four.as_secs_f64() / one.as_secs_f64();
    assert!((3.6..4.4).contains(&ratio), "{one:?} and {four:?}");
}

// spec: RES-02
#[tokio::test]
async fn container_at_limit_is_throttled() {
    let engine = engine(2);
    let limited = start(&engine, config(LOOP, 100, Some(100)).await).await;
    let other = start(&engine, config(LOOP, 100, None).await).await;
    wait_for_cpu_time([&limited], ms(200)).await;
    // Each period allows 10 ms. An overrun of one slice is deducted from the next period.
    let Usage { quota, .. } = limited.cpu();
    assert!(quota.periods >= 18, "{quota:?}");
    wait_for_throttling(|| limited.cpu()).await;
    assert_eq!(other.cpu().quota, Default::default());
    // Throttling does not terminate the container, and it can still be killed.
    assert_eq!(limited.outcome(), None);
    limited.kill();
    assert_eq!(limited.wait().await, Outcome::Signal(9));
}

/// Repeats the checks of the other tests with epoch metering.
#[tokio::test]
async fn epoch_metering_shares_throttles_and_kills() {
    let scratch_dir = Some(env!("CARGO_TARGET_TMPDIR").into());
    let metering = Metering::Epochs;
    let engine = Engine::new(EngineConfig { workers: 1, scratch_dir, metering, ..EngineConfig::default() });
    let engine = engine.expect("engine");
    let limited = start(&engine, config(LOOP, 100, Some(100)).await).await;
    let free = start(&engine, config(LOOP, 100, None).await).await;
    wait_for_cpu_time([&limited], ms(100)).await;
    let Usage { quota, .. } = limited.cpu();
    assert!(quota.periods >= 9, "{quota:?}");
    wait_for_throttling(|| limited.cpu()).await;
    let four = start(&engine, config(LOOP, 400, None).await).await;
    limited.kill();
    assert_eq!(limited.wait().await, Outcome::Signal(9));
    wait_for_cpu_time([&four], ms(20)).await;
    let [one, four] = wait_for_cpu_time([&free, &four], ms(2000)).await;
    let ratio = four.as_secs_f64() / one.as_secs_f64();
    assert!((3.6..4.4).contains(&ratio), "{one:?} and {four:?}");
    let mut counted = config(LOOP, 100, None).await;
    counted.fuel_budget = Some(1_000_000);
    let refused = engine.start(counted, Log::default()).await.expect_err("fuel is not metered");
    assert_eq!(refused.reason(), "CreateContainerError");
    assert!(refused.to_string().contains("fuel budget"), "{refused}");
}

// spec: RES-11
#[tokio::test]
async fn removing_limit_takes_effect_immediately() {
    let engine = engine(1);
    let limited = start(&engine, config(LOOP, 10, Some(10)).await).await;
    wait_for_cpu_time([&limited], ms(10)).await;
    limited.change_cpu(CpuShare { request: 10, limit: None });
    // Under the old limit of 1 ms per period, this would take 100 seconds.
    wait_for_cpu_time([&limited], ms(1000)).await;
    limited.change_cpu(CpuShare { request: 10, limit: Some(50) });
    wait_for_cpu_time([&limited], ms(50)).await;
    let Usage { quota, .. } = limited.cpu();
    assert!(quota.periods >= 14, "{quota:?}");
    wait_for_throttling(|| limited.cpu()).await;
}

// spec: RES-12
#[tokio::test]
async fn containers_of_a_pod_share_its_limit() {
    let engine = engine(2);
    let pod = engine.pod(CpuShare { request: 200, limit: Some(200) }, None);
    let mut containers = Vec::new();
    for request in [50, 150] {
        let mut config = config(LOOP, request, None).await;
        config.pod = Some(pod.clone());
        containers.push(start(&engine, config).await);
    }
    let all = [&containers[0], &containers[1]];
    let [first, second] = wait_for_cpu_time(all, ms(400)).await;
    assert!(first > ms(20) && second > ms(20), "{first:?} {second:?}");
    let usage = pod.cpu();
    assert!(usage.quota.periods >= 17, "{usage:?}");
    wait_for_throttling(|| pod.cpu()).await;
    assert!(usage.cpu >= first + second);
    // The pod's usage includes containers that have exited.
    containers.clear();
    assert!(pod.cpu().cpu >= usage.cpu);
}

#[tokio::test]
async fn exec_counts_against_container_limit() {
    let engine = engine(1);
    // Without an argument the module sleeps, as the main process does.
    let body = "(if (call $has_argument) (then (loop $l (br $l)))) (call $sleep (i64.const 31536000))";
    let text = module(body).replace(
        "(memory (export",
        r#"(import "wasi_snapshot_preview1" "args_sizes_get" (func $sizes (param i32 i32) (result i32)))
        (func $has_argument (result i32)
            (drop (call $sizes (i32.const 0) (i32.const 4))) (i32.gt_u (i32.load (i32.const 0)) (i32.const 1)))
        (memory (export"#,
    );
    let mut config = ContainerConfig::new(image(&text).await);
    config.cpu = CpuShare { request: 100, limit: Some(100) };
    let container = start(&engine, config).await;
    let mut exec = container.exec(&["app".into(), "compute".into()]).await.expect("started");
    wait_for_cpu_time([&container], ms(60)).await;

    let Usage { quota, .. } = container.cpu();
    assert!(quota.periods >= 4, "{quota:?}");
    wait_for_throttling(|| container.cpu()).await;
    exec.kill();
    assert_eq!(exec.wait().await.outcome, Outcome::Signal(9));
}

#[tokio::test]
async fn sleeping_guest_uses_no_cpu() {
    let engine = engine(1);
    let busy = start(&engine, config(LOOP, 100, None).await).await;
    let asleep = start(&engine, config("(call $sleep (i64.const 31536000))", 100, None).await).await;
    // Wait until it is asleep, which may take a while.
    let mut before = Duration::ZERO;
    while before.is_zero() || asleep.cpu().cpu != before {
        before = asleep.cpu().cpu;
        wait_for_cpu_time([&busy], ms(50)).await;
    }
    wait_for_cpu_time([&busy], ms(300)).await;
    assert_eq!(asleep.cpu().cpu, before);
}

#[tokio::test]
async fn file_calls_count_towards_the_limit() {
    // The guest makes one call, which lists the directory on a file thread.
    let lists = r#"(module
        (import "wasi_snapshot_preview1" "fd_readdir" (func $list (param i32 i32 i32 i64 i32) (result i32)))
        (memory (export "memory") 1)
        (func (export "_start")
            (drop (call $list (i32.const 3) (i32.const 8) (i32.const 64) (i64.const 0) (i32.const 0)))))"#;
    let dir = tempfile::tempdir().expect("a directory");
    let first = dir.path().join("first");
    std::fs::write(&first, "").expect("written");
    (0..30_000).for_each(|n| std::fs::hard_link(&first, dir.path().join(n.to_string())).expect("linked"));

    let mut config = ContainerConfig::new(image(lists).await);
    config.cpu = CpuShare { request: 50, limit: Some(50) };
    config.mounts = vec![husk_engine::Mount::new(dir.path(), "/", true)];
    let container = start(&engine(1), config).await;

    assert_eq!(container.wait().await, Outcome::Code(0));
    wait_for_throttling(|| container.cpu()).await;
}
