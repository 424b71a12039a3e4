//! Benchmarks the control path: the latency of one pod, and the cost per pod as their number grows.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use serde_json::json;

use super::pod_watch::{PodWatch, Seen};
use super::running_agent::{BenchAgent, PODS, pod};
use super::sample::Sample;

/// Default numbers of pods at which costs are measured.
pub(super) const POD_COUNTS: [usize; 3] = [100, 1000, 10_000];
/// Number of pods that are deleted and started again in each round.
const BATCH: usize = 100;
const ROUNDS: usize = 5;
/// Number of clients that send requests at the same time.
const CLIENTS: usize = 16;
/// Number of single pods that are started. Their writes stay within the half of the budget that allows immediate ones.
const SINGLE_PODS: usize = 31;
/// File descriptors and memory mappings that the agent needs for a running pod, with a margin.
const FILES_PER_POD: f64 = 6.5;
const MAPPINGS_PER_POD: f64 = 8.0;
/// Number of ConfigMaps that are created and deleted.
const CONFIG_MAPS: usize = 10_000;
const CONFIG_MAPS_PATH: &str = "/api/v1/namespaces/default/configmaps";
/// Time allowed for idle threads to exit and for free memory to be returned.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(21);

/// Runs the benchmarks and prints the results.
pub(super) fn measure(husk: &Path, counts: &[usize]) -> Result<()> {
    println!("\nscale");
    latency(husk)?;
    println!("  times per pod; {BATCH} pods are deleted and started by {CLIENTS} clients, median of {ROUNDS} rounds");
    println!(
        "    pods  running  started/s  resident MiB  of which files  start µs  delete µs  list µs  watch µs  MiB after deleting all"
    );
    counts.iter().try_for_each(|count| with_pods(husk, *count))?;
    config_maps(husk)
}

/// Starts an agent whose code cache has the guest.
pub(super) fn warm_agent(husk: &Path, max_pods: usize) -> Result<(BenchAgent, PodWatch)> {
    let mut agent = BenchAgent::new(husk)?;
    agent.max_pods = max_pods;
    for is_last in [false, true] {
        // The second process has not compiled anything.
        agent.start()?;
        let (watch, first) = (PodWatch::start(&agent)?, names("first", 1));
        start(&agent, &watch, &first)?;
        delete(&agent, &watch, &first)?;
        if !is_last {
            agent.kill()?;
        }
    }
    let watch = PodWatch::start(&agent)?;
    Ok((agent, watch))
}

/// Measures one pod at a time on an idle node, against the API's cheapest durable write.
fn latency(husk: &Path) -> Result<()> {
    let (agent, watch) = warm_agent(husk, BATCH)?;
    let (mut writes, mut starts, mut deletions) = (Vec::new(), Vec::new(), Vec::new());
    for name in names("one", SINGLE_PODS) {
        writes.push(timed(|| create_config_map(&agent, &name))?);
        starts.push(timed(|| start(&agent, &watch, std::slice::from_ref(&name)))?);
        // A container receives no signal in its first 50 ms.
        thread::sleep(Duration::from_millis(60));
        deletions.push(timed(|| delete(&agent, &watch, std::slice::from_ref(&name)))?);
        thread::sleep(Duration::from_millis(20));
    }
    let write = Sample::from(writes);
    println!("  one durable write (create a ConfigMap) {write}");
    for (label, sample) in [("create until Running", starts.into()), ("delete until gone", Sample::from(deletions))] {
        println!("  {label:<38} {sample}, {:.1} writes", sample.median().div_duration_f64(write.median()));
    }
    Ok(())
}

fn with_pods(husk: &Path, count: usize) -> Result<()> {
    let (agent, watch) = warm_agent(husk, count + BATCH)?;
    let all = names("idle", count.max(BATCH));
    let running = all.len().min(max_running()?.max(BATCH));
    let rate = running as f64 / timed(|| start(&agent, &watch, &all[..running]))?.as_secs_f64();
    in_parallel(&all[running..], |name| {
        let mut gated = pod(name, &["pause"]);
        gated["spec"]["schedulingGates"] = json!([{"name": "example.com/bench"}]);
        agent.request("POST", PODS, Some(&gated)).map(drop)
    })?;
    let (resident, files) = (settled_mib(&agent)?, agent.proc_value("status", "RssFile")? as f64 / 1024.0);
    let (mut starts, mut deletions, mut lists, mut events) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        deletions.push(timed(|| delete(&agent, &watch, &all[..BATCH]))? / BATCH as u32);
        starts.push(timed(|| start(&agent, &watch, &all[..BATCH]))? / BATCH as u32);
        lists.push(timed(|| agent.request("GET", PODS, None).map(drop))? / all.len() as u32);
        // A new watch measures only these changes.
        let (labels, patch) = (PodWatch::start(&agent)?, json!({"metadata": {"labels": {"round": round.to_string()}}}));
        let label = |name: &str| {
            let path = format!("{PODS}/{name}");
            agent.request_with_type("PATCH", &path, Some(&patch), "application/merge-patch+json").map(drop)
        };
        let time = timed(|| {
            in_parallel(&all[..BATCH], label).and_then(|()| labels.wait_for(&agent, &all[..BATCH], Seen::Running))
        });
        events.push(time? / BATCH as u32);
    }
    delete(&agent, &watch, &all)?;
    let [start, delete, list, event] =
        [starts, deletions, lists, events].map(|times| Sample::from(times).median().as_micros());
    let after = settled_mib(&agent)?;
    println!(
        "  {count:>6}  {running:>7}  {rate:>9.0}  {resident:>12.1}  {files:>14.1}  {start:>8}  {delete:>9}  {list:>7}  {event:>8}  {after:>22.1}"
    );
    Ok(())
}

/// Returns the number of pods that can run within this machine's limits. Further pods wait at a scheduling gate.
fn max_running() -> Result<usize> {
    let limits = fs::read_to_string("/proc/self/limits")?;
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")?.split_whitespace().nth(1));
    let files: f64 = files.context("no limit on open files")?.parse().unwrap_or(f64::MAX);
    let mappings: f64 = fs::read_to_string("/proc/sys/vm/max_map_count")?.trim().parse()?;
    Ok((files / FILES_PER_POD).min(mappings / MAPPINGS_PER_POD) as usize / BATCH * BATCH)
}

/// Measures whether the memory of deleted objects is returned to the system.
fn config_maps(husk: &Path) -> Result<()> {
    let (agent, _watch) = warm_agent(husk, BATCH)?;
    let (before, all) = (settled_mib(&agent)?, names("map", CONFIG_MAPS));
    in_parallel(&all, |name| create_config_map(&agent, name))?;
    agent.request("GET", CONFIG_MAPS_PATH, None)?;
    let during = resident_mib(&agent)?;
    in_parallel(&all, |name| agent.request("DELETE", &format!("{CONFIG_MAPS_PATH}/{name}"), None).map(drop))?;
    let after = settled_mib(&agent)?;
    println!(
        "  resident MiB: {before:.1} idle, {during:.1} after listing {CONFIG_MAPS} ConfigMaps, {after:.1} after deleting them"
    );
    Ok(())
}

pub(super) fn create_config_map(agent: &BenchAgent, name: &str) -> Result<()> {
    let map =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": "b".repeat(1000)}});
    agent.request("POST", CONFIG_MAPS_PATH, Some(&map)).map(drop)
}

/// Creates idle pods, and waits until the watch has seen them run.
pub(super) fn start(agent: &BenchAgent, watch: &PodWatch, names: &[String]) -> Result<()> {
    in_parallel(names, |name| agent.request("POST", PODS, Some(&pod(name, &["pause"]))).map(drop))?;
    watch.wait_for(agent, names, Seen::Running)
}

/// Deletes pods gracefully, and waits until the watch has seen their removal.
pub(super) fn delete(agent: &BenchAgent, watch: &PodWatch, names: &[String]) -> Result<()> {
    in_parallel(names, |name| agent.request("DELETE", &format!("{PODS}/{name}"), None).map(drop))?;
    watch.wait_for(agent, names, Seen::Deleted)
}

/// Runs `work` for each name, on up to [`CLIENTS`] threads.
pub(super) fn in_parallel(names: &[String], work: impl Fn(&str) -> Result<()> + Sync) -> Result<()> {
    thread::scope(|scope| {
        let shares = names.chunks(names.len().div_ceil(CLIENTS).max(1));
        let clients: Vec<_> =
            shares.map(|share| scope.spawn(|| share.iter().try_for_each(|name| work(name)))).collect();
        clients.into_iter().try_for_each(|client| client.join().map_err(|_| anyhow!("a client panicked"))?)
    })
}

pub(super) fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|index| format!("{prefix}-{index}")).collect()
}

pub(super) fn timed(work: impl FnOnce() -> Result<()>) -> Result<Duration> {
    let started = Instant::now();
    work().map(|()| started.elapsed())
}

fn settled_mib(agent: &BenchAgent) -> Result<f64> {
    thread::sleep(SETTLE_TIME);
    resident_mib(agent)
}

fn resident_mib(agent: &BenchAgent) -> Result<f64> {
    Ok(agent.proc_value("status", "VmRSS")? as f64 / 1024.0)
}
