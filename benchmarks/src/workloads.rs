//! Time and disk writes of a rolling update and of many Jobs, at two sizes.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::{Value, json};

use super::running_agent::{BenchAgent, PODS, pod};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time over which the writes of an idle Deployment are counted.
const IDLE_WINDOW: Duration = Duration::from_secs(30);
/// Time after which the last batch of pod records has been written.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// Runs the benchmark and prints its table.
pub(super) fn measure(husk: &Path) -> Result<()> {
    println!("\n| Work | Seconds | KiB written | ms each | KiB each |\n|---|---|---|---|---|");
    for replicas in [10, 100] {
        let agent = start(husk)?;
        roll_out(&agent, "POST", DEPLOYMENTS, &deployment(replicas, "1"))?;
        let update = || roll_out(&agent, "PUT", &format!("{DEPLOYMENTS}/web"), &deployment(replicas, "2"));
        print_row(&agent, &format!("Rolling update of {replicas} replicas"), replicas, update)?;
        let idle = || {
            std::thread::sleep(IDLE_WINDOW);
            Ok(())
        };
        print_row(&agent, &format!("{replicas} idle replicas"), replicas, idle)?;
    }
    for count in [100, 1000] {
        let agent = start(husk)?;
        print_row(&agent, &format!("{count} Jobs"), count, || run_jobs(&agent, count))?;
    }
    Ok(())
}

/// Returns the median number of flushes of three rolling updates.
pub(super) fn rollout_flushes(agent: &BenchAgent, replicas: u32) -> Result<u64> {
    roll_out(agent, "POST", DEPLOYMENTS, &deployment(replicas, "0"))?;
    std::thread::sleep(SETTLE_TIME);

    let mut counts = Vec::new();
    for version in ["1", "2", "3"] {
        let before = agent.flushes()?;
        roll_out(agent, "PUT", &format!("{DEPLOYMENTS}/web"), &deployment(replicas, version))?;
        std::thread::sleep(SETTLE_TIME);
        counts.push(agent.flushes()? - before);
    }

    counts.sort_unstable();
    Ok(counts[1])
}

/// Starts an agent that has compiled the guests.
fn start(husk: &Path) -> Result<BenchAgent> {
    let mut agent = BenchAgent::counting_writes(husk)?;
    agent.start()?;
    for guest in ["pause", "crasher"] {
        agent.request("POST", PODS, Some(&pod(guest, &[guest])))?;
        agent.poll_until(POLL_INTERVAL, |agent| Ok(agent.is_running(guest).then_some(())))?;
        agent.request("DELETE", &format!("{PODS}/{guest}?gracePeriodSeconds=0"), None)?;
    }
    Ok(agent)
}

fn print_row(agent: &BenchAgent, label: &str, count: u32, work: impl FnOnce() -> Result<()>) -> Result<()> {
    std::thread::sleep(SETTLE_TIME);
    let (before, started) = (agent.written()?, Instant::now());
    work()?;
    let seconds = started.elapsed().as_secs_f64();
    std::thread::sleep(SETTLE_TIME);
    let kib = (agent.written()? - before) / 1024;
    let (ms_each, kib_each) = (seconds * 1000.0 / f64::from(count), kib / u64::from(count));
    println!("| {label} | {seconds:.1} | {kib} | {ms_each:.0} | {kib_each} |");
    Ok(())
}

fn deployment(replicas: u32, version: &str) -> Value {
    let metadata = json!({"labels": {"app": "web", "version": version}});
    let template = json!({"metadata": metadata, "spec": pod("", &["pause"])["spec"]});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": {"app": "web"}}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec})
}

/// Writes a Deployment and waits until its rollout is complete and no pod is terminating.
fn roll_out(agent: &BenchAgent, method: &str, path: &str, deployment: &Value) -> Result<()> {
    agent.request(method, path, Some(deployment))?;
    agent.poll_until(POLL_INTERVAL, |agent| {
        let current = get(agent, &format!("{DEPLOYMENTS}/web"))?;
        let (status, desired) = (&current["status"], &current["spec"]["replicas"]);
        let is_complete = status["observedGeneration"] == current["metadata"]["generation"]
            && ["replicas", "updatedReplicas", "availableReplicas"].iter().all(|field| status[field] == *desired)
            && status["terminatingReplicas"].as_u64().unwrap_or(0) == 0;
        Ok(is_complete.then_some(()))
    })
}

/// Creates Jobs whose pods exit at once, and waits until all are complete.
fn run_jobs(agent: &BenchAgent, count: u32) -> Result<()> {
    let mut spec = pod("", &["crasher", "exit", "0"])["spec"].take();
    spec["restartPolicy"] = "Never".into();
    for index in 0..count {
        let (metadata, spec) = (json!({"name": format!("job-{index}")}), json!({"template": {"spec": spec}}));
        let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec});
        agent.request("POST", JOBS, Some(&job))?;
    }
    (0..count).try_for_each(|index| {
        let path = format!("{JOBS}/job-{index}");
        agent.poll_until(POLL_INTERVAL, |agent| Ok(get(agent, &path)?["status"].get("completionTime").map(drop)))
    })
}

fn get(agent: &BenchAgent, path: &str) -> Result<Value> {
    Ok(serde_json::from_str(&agent.request("GET", path, None)?)?)
}
