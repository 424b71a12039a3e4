//! Benchmarks `husk agent` from the outside, as a user experiences it.

use std::fs;
use std::io::Read as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::{Value, json};

use super::running_agent::{BenchAgent, PODS, pod};
use super::sample::Sample;

/// Number of clients that watch during the latency benchmark.
const WATCHES: usize = 200;
/// Number of times that each request is sent.
const REQUESTS: usize = 500;
/// Duration over which disk writes are counted.
const WRITE_WINDOW: Duration = Duration::from_secs(120);
/// Pod counts at which memory is sampled, in ascending order.
const POD_COUNTS: [usize; 4] = [0, 1, 100, 1000];
/// Time allowed for memory used during start-up to be released.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// Runs the benchmarks and prints the results.
pub(super) fn measure(husk: &Path, runs: usize) -> Result<()> {
    println!("\nhusk agent ({:.1} MB on disk, compiler included)", fs::metadata(husk)?.len() as f64 / 1e6);
    starts(husk, runs)?;
    many_pods(husk)?;
    under_watches(husk)?;
    writes(husk)
}

/// Measures the time from process start to the first API response and to the first running pod.
fn starts(husk: &Path, runs: usize) -> Result<()> {
    let (mut first_responses, mut first_pod_times) = (Vec::new(), Vec::new());
    for _ in 0..runs {
        let mut agent = BenchAgent::new(husk)?;
        agent.static_pod("first", &pod("first", &["pause"]))?;
        let started = Instant::now();
        first_responses.push(agent.start()?);
        agent.poll_until(Duration::from_millis(1), |agent| Ok(agent.is_running("first-bench").then_some(())))?;
        first_pod_times.push(started.elapsed());
    }
    println!("  start to the first API response          {}", Sample::from(first_responses));
    println!("  start to a static pod Running in the API {}", Sample::from(first_pod_times));
    Ok(())
}

/// Measures memory per pod count, and the recovery time after `kill -9`.
fn many_pods(husk: &Path) -> Result<()> {
    let mut agent = BenchAgent::new(husk)?;
    agent.start()?;
    println!("  memory with idle pods, KiB          resident  proportional");
    let mut pod_count = 0;
    for count in POD_COUNTS {
        for n in pod_count..count {
            agent.request("POST", PODS, Some(&pod(&format!("idle-{n}"), &["pause"])))?;
        }
        pod_count = count;
        if count > 0 {
            agent.wait_for_running_containers(count)?;
        }
        thread::sleep(SETTLE_TIME);
        let read_kib = |name| agent.proc_value("smaps_rollup", name);
        println!("  {count:>6} pods                         {:>8}  {:>12}", read_kib("Rss")?, read_kib("Pss")?);
    }
    let mut first_responses = Vec::new();
    let mut recovery_times = Vec::new();
    for _ in 0..3 {
        agent.kill()?;
        let started = Instant::now();
        first_responses.push(agent.start()?);
        agent.wait_for_running_containers(pod_count)?;
        recovery_times.push(started.elapsed());
    }
    println!("  after kill -9 with {pod_count} pods: API responds in {}", Sample::from(first_responses));
    println!("                                all running in {}", Sample::from(recovery_times));
    Ok(())
}

/// Measures request latency while many clients watch and pods keep changing.
fn under_watches(husk: &Path) -> Result<()> {
    let mut agent = BenchAgent::new(husk)?;
    agent.start()?;
    for n in 0..100 {
        agent.request("POST", PODS, Some(&pod(&format!("idle-{n}"), &["pause"])))?;
    }
    agent.wait_for_running_containers(100)?;
    for n in 0..10 {
        agent.request("POST", PODS, Some(&pod(&format!("crash-{n}"), &["crasher", "exit", "1"])))?;
    }
    let mut readers = Vec::new();
    for _ in 0..WATCHES {
        let mut stream = agent.watch(PODS)?;
        readers.push(thread::Builder::new().stack_size(64 << 10).spawn(move || {
            let (mut bytes, mut buffer) = (0_usize, [0; 8192]);
            while let Ok(count @ 1..) = stream.read(&mut buffer) {
                bytes += count;
            }
            bytes
        })?);
    }
    let mut reads = Vec::with_capacity(REQUESTS);
    let mut changes = Vec::with_capacity(REQUESTS);
    for n in 0..REQUESTS {
        reads.push(timed(|| agent.request("GET", &format!("{PODS}/idle-{}", n % 100), None))?);
        let config =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("c{n}")}, "data": {"n": "1"}});
        changes.push(timed(|| agent.request("POST", "/api/v1/namespaces/default/configmaps", Some(&config)))?);
        let changed = json!({"metadata": {"name": format!("idle-{}", n % 100), "labels": {"turn": n.to_string()}}});
        let path = format!("{PODS}/idle-{}", n % 100);
        agent.request_with_type("PATCH", &path, Some(&changed), "application/merge-patch+json")?;
    }
    agent.kill()?;
    let received: usize = readers.into_iter().map(|reader| reader.join().unwrap_or_default()).sum();
    anyhow::ensure!(received > WATCHES * REQUESTS, "the watches received only {received} bytes");
    println!("  with {WATCHES} watches, which received {} MB:", received / 1_000_000);
    println!("    get a pod                    {}", with_p99(reads));
    println!("    create a ConfigMap (durable) {}", with_p99(changes));
    Ok(())
}

/// Measures disk writes while there are no requests.
fn writes(husk: &Path) -> Result<()> {
    for (label, command) in [("an idle pod", &["pause"][..]), ("a crash-looping pod", &["crasher", "exit", "1"])] {
        let mut agent = BenchAgent::counting_writes(husk)?;
        agent.start()?;
        agent.request("POST", PODS, Some(&pod("one", command)))?;
        agent.poll_until(Duration::from_millis(100), |agent| {
            let pod: Value = serde_json::from_str(&agent.request("GET", &format!("{PODS}/one"), None)?)?;
            let status = &pod["status"]["containerStatuses"][0];
            Ok((status["restartCount"].as_u64() > Some(1) || status["ready"] == true).then_some(()))
        })?;
        thread::sleep(SETTLE_TIME);
        let before = agent.written()?;
        thread::sleep(WRITE_WINDOW);
        let written = agent.written()? - before;
        let restarts = agent.request("GET", &format!("{PODS}/one"), None)?;
        let restarts: Value = serde_json::from_str(&restarts)?;
        println!(
            "  written in {} s with {label}: {} KiB ({} restarts so far)",
            WRITE_WINDOW.as_secs(),
            written / 1024,
            restarts["status"]["containerStatuses"][0]["restartCount"]
        );
    }
    Ok(())
}

fn timed<T>(work: impl FnOnce() -> Result<T>) -> Result<Duration> {
    let started = Instant::now();
    work()?;
    Ok(started.elapsed())
}

fn with_p99(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let p99 = times.get(times.len() * 99 / 100).copied().unwrap_or_default();
    format!("{}, p99 {:.1} ms", Sample::from(times), p99.as_secs_f64() * 1000.0)
}
