//! The CPU time, memory, flushes and wake-ups of an agent, beside those of another binary.

pub(super) mod counters;
pub(super) mod gateway;

use std::hash::{DefaultHasher, Hasher as _};
use std::path::Path;
use std::thread::{self, sleep};
use std::time::Duration;

use anyhow::{Result, anyhow};
use serde_json::json;

use self::counters::{anonymous_kb, cpu_ms, files_kb, peak_anonymous_kb, tmpfs_kb, wakeups_per_second};
use crate::network::{http, print_header};
use crate::pod_watch::PodWatch;
use crate::running_agent::BenchAgent;
use crate::scale::{self, SETTLE_TIME, names};
use crate::workloads::rollout_flushes;

/// Default number of pods over which the cost of one is averaged.
pub(super) const POD_COUNT: usize = 1000;
const SECRET_COUNT: usize = 300;
/// Number of Base64 characters in a Secret, about as many as in a Helm release.
const SECRET_LENGTH: usize = 66_668;

/// The labels and values of one binary's measurements.
type Column = Vec<(&'static str, f64)>;

/// Runs the benchmark and prints its table.
pub(super) fn measure(husk: &Path, baseline: Option<&Path>, pod_count: usize) -> Result<()> {
    let binaries: Vec<&Path> = baseline.into_iter().chain([husk]).collect();
    let header = if baseline.is_some() { &["", "Baseline", "Husk", "Ratio"][..] } else { &["", "Husk"] };
    print_header(header);

    print_rows(&binaries.iter().map(|binary| pods(binary, pod_count)).collect::<Result<Vec<_>>>()?);
    for part in [secrets, gateway::measure] {
        print_rows(&side_by_side(&binaries, part)?);
    }
    print_rows(&throughput(&binaries)?);
    Ok(())
}

fn print_rows(columns: &[Column]) {
    for (row, (label, first)) in columns.first().into_iter().flatten().enumerate() {
        match columns.get(1).map(|column| column[row].1) {
            Some(second) if *first > 0.0 => println!("| {label} | {first:.2} | {second:.2} | {:.2} |", second / first),
            Some(second) => println!("| {label} | {first:.2} | {second:.2} | |"),
            None => println!("| {label} | {first:.2} |"),
        }
    }
}

/// Returns an agent for each binary, with the images that are built into it.
fn agents(binaries: &[&Path]) -> Result<Vec<BenchAgent>> {
    let named =
        binaries.iter().enumerate().map(|(index, binary)| BenchAgent::named(binary, &format!("weight-{index}")));
    named.map(|agent| warm_up(agent?)).collect()
}

/// Starts an agent that has run `pause`, but has not compiled it in the current process.
fn warm_up(mut agent: BenchAgent) -> Result<BenchAgent> {
    agent.guests = &["hello-http"];
    // Different versions must not evict each other's code.
    agent.configure("cacheDir", agent.data_dir().with_file_name("modules").to_string_lossy());

    for name in ["cold", "warm"] {
        agent.kill()?;
        agent.start()?;
        let watch = PodWatch::start(&agent)?;
        scale::start(&agent, &watch, &names(name, 1))?;
        scale::delete(&agent, &watch, &names(name, 1))?;
    }
    Ok(agent)
}

/// Runs a part that mostly waits for all binaries at once.
fn side_by_side(binaries: &[&Path], part: fn(&mut BenchAgent) -> Result<Column>) -> Result<Vec<Column>> {
    let mut agents = agents(binaries)?;
    let columns = thread::scope(|scope| {
        let threads: Vec<_> = agents.iter_mut().map(|agent| scope.spawn(move || part(agent))).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().map_err(|_| anyhow!("a measurement panicked"))?)
            .collect::<Result<_>>()
    })?;

    agents.iter_mut().try_for_each(BenchAgent::stop)?;
    Ok(columns)
}

fn pods(husk: &Path, count: usize) -> Result<Column> {
    let mut agent = BenchAgent::counting_writes(husk)?;
    agent.max_pods = count + 100;
    let mut agent = warm_up(agent)?;
    let flushes = rollout_flushes(&agent, 10)?;

    sleep(SETTLE_TIME);
    let wakeups = wakeups_per_second(&agent)?;
    let memory_before = anonymous_kb(&agent)?;
    let tmpfs_before = tmpfs_kb()?;
    let cpu_before = cpu_ms(&agent)?;

    scale::start(&agent, &PodWatch::start(&agent)?, &names("idle", count))?;
    // The last records and events are written after the pods run.
    sleep(Duration::from_secs(2));
    let cpu = cpu_ms(&agent)? - cpu_before;

    sleep(SETTLE_TIME);
    let column = vec![
        ("CPU time per pod start, ms", cpu / count as f64),
        ("Anonymous memory per idle pod, KiB", (anonymous_kb(&agent)? - memory_before) / count as f64),
        ("tmpfs per idle pod, KiB", (tmpfs_kb()? - tmpfs_before) / count as f64),
        ("Flushes for a rollout of 10 replicas", flushes as f64),
        ("Wake-ups per second with 10 idle pods", wakeups),
    ];
    agent.stop()?;
    Ok(column)
}

fn secrets(agent: &mut BenchAgent) -> Result<Column> {
    let empty_peak = restart(agent)?;
    sleep(SETTLE_TIME);
    let empty = anonymous_kb(agent)?;

    for name in names("release", SECRET_COUNT) {
        let data = json!({"release": incompressible_base64(&name)});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": data});
        agent.request("POST", "/api/v1/namespaces/default/secrets", Some(&secret))?;
    }
    sleep(SETTLE_TIME);
    let idle = anonymous_kb(agent)?;
    let files = files_kb(&agent.data_dir())?;

    let peak = restart(agent)?;
    Ok(vec![
        ("20 MB of Secrets: extra memory when idle, MiB", (idle - empty) / 1024.0),
        ("20 MB of Secrets: extra memory at a restart, MiB", (peak - empty_peak) / 1024.0),
        ("20 MB of Secrets: files, MiB", files.max(files_kb(&agent.data_dir())?) / 1024.0),
    ])
}

/// Restarts the agent, and returns the peak of its anonymous memory in KiB.
fn restart(agent: &mut BenchAgent) -> Result<f64> {
    agent.stop()?;
    agent.spawn(&[])?;
    peak_anonymous_kb(agent, || {
        agent.poll_until(Duration::from_millis(20), |agent| Ok(agent.request("GET", "/readyz", None).ok()))?;
        sleep(Duration::from_secs(3));
        Ok(())
    })
}

pub(super) fn incompressible_base64(seed: &str) -> String {
    let alphabet: Vec<char> = ('A'..='Z').chain('a'..='z').chain('0'..='9').chain(['+', '/']).collect();
    let mut hasher = DefaultHasher::new();
    let characters = (0..SECRET_LENGTH).map(|_| {
        hasher.write(seed.as_bytes());
        alphabet[hasher.finish() as usize % alphabet.len()]
    });
    characters.collect()
}

fn throughput(binaries: &[&Path]) -> Result<Vec<Column>> {
    let mut agents = agents(binaries)?;
    let results = http::compare_with_reuse(&agents)?;
    agents.iter_mut().try_for_each(BenchAgent::stop)?;

    let columns = results.into_iter().map(|result| {
        let mut column = vec![("`wasi:http` with reuse, requests/s", result.requests_per_second)];
        column.extend(result.ratio.map(|ratio| ("The same, over `wasmtime serve`", ratio)));
        column
    });
    Ok(columns.collect())
}
