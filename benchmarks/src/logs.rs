//! Disk writes per day with saved logs, extrapolated from a few minutes.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::running_agent::{BenchAgent, PODS, pod};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time after which the writes of a pod's start are complete.
const SETTLE_TIME: Duration = Duration::from_secs(15);
/// Time over which the writes of a running pod are counted.
const WINDOW: Duration = Duration::from_secs(120);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// Number of crashes over which the writes of a crash loop are counted. They fit in the burst of the budget.
const CRASHES: u64 = 40;
/// Number of crashes in a day at the longest back-off, 5 minutes.
const CRASHES_PER_DAY: u64 = 288;

const LINE: &str = "echo 2026-03-01T02:00:00Z INFO sensor=boiler-7 temperature=61.25 pressure=1.52 status=ok";

/// Runs the benchmark and prints its table.
pub(super) fn measure(husk: &Path) -> Result<()> {
    println!("\n| One pod | `husk.logs.persist` | KiB written | Over | MiB per day |\n|---|---|---|---|---|");
    let logging = format!("while true; do {LINE}; sleep 1; done");
    for (label, persist, script) in [
        ("Idle", "All", "echo started; sleep 100000"),
        ("One line per second", "Tail", logging.as_str()),
        ("One line per second", "All", logging.as_str()),
    ] {
        let agent = start(husk, persist, script)?;
        agent.poll_until(POLL_INTERVAL, |agent| Ok(agent.is_running("one").then_some(())))?;
        sleep(SETTLE_TIME);
        let before = agent.written()?;
        sleep(WINDOW);
        let bytes = agent.written()? - before;
        let over = format!("{} s", WINDOW.as_secs());
        print_row(label, persist, bytes, &over, bytes * DAY.as_secs() / WINDOW.as_secs());
    }
    for (label, lines) in [("Crash loop, 5 lines per run", 5), ("Crash loop, 500 lines per run", 500)] {
        let script = format!("i=0; while [ $i -lt {lines} ]; do {LINE}; i=$((i+1)); done; exit 1");
        let agent = start(husk, "Tail", &script)?;
        let first = wait_for_restarts(&agent, 3)?;
        let before = agent.written()?;
        let crashes = wait_for_restarts(&agent, first + CRASHES)? - first;
        let bytes = agent.written()? - before;
        ensure!(bytes > 0, "no writes were counted; put the target directory on a disk instead of a tmpfs");
        print_row(label, "Tail", bytes, &format!("{crashes} crashes"), bytes * CRASHES_PER_DAY / crashes);
    }
    println!("\nBytes include pod records and, on a loop device, the file system's journal.");
    println!("A day has {CRASHES_PER_DAY} crashes. Beyond husk.logs.writesPerDay, the agent writes less often.");
    Ok(())
}

/// Starts an agent with one pod that runs a shell script.
fn start(husk: &Path, persist: &str, script: &str) -> Result<BenchAgent> {
    let mut agent = BenchAgent::counting_writes(husk)?;
    agent.configure("logs", json!({"persist": persist}));
    agent.kubelet_settings = "crashLoopBackOff: {maxContainerRestartPeriod: 2s}\n";
    agent.start()?;
    let mut pod = pod("one", &["sh", "-c", script]);
    pod["spec"]["containers"][0]["image"] = "busybox".into();
    agent.request("POST", PODS, Some(&pod))?;
    Ok(agent)
}

/// Waits until the pod has restarted at least `count` times, and returns the number of its restarts.
fn wait_for_restarts(agent: &BenchAgent, count: u64) -> Result<u64> {
    agent.poll_until(POLL_INTERVAL, |agent| {
        let pod: Value = serde_json::from_str(&agent.request("GET", &format!("{PODS}/one"), None)?)?;
        Ok(pod["status"]["containerStatuses"][0]["restartCount"].as_u64().filter(|restarts| *restarts >= count))
    })
}

fn print_row(label: &str, persist: &str, bytes: u64, over: &str, per_day: u64) {
    println!("| {label} | {persist} | {} | {over} | {:.1} |", bytes / 1024, per_day as f64 / f64::from(1 << 20));
}
