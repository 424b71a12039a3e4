//! Benchmarks the accuracy and the overhead of resource limits.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;
use xtask::run::run;

use super::running_agent::{BenchAgent, PODS, pod};
use super::sample::Sample;

/// Number of times that each request is sent.
const REQUESTS: usize = 100;
/// Number of CPU-bound guests.
const BUSY_GUESTS: usize = 2;
/// Number of pods in a day's churn, and number started at once.
const PODS_PER_DAY: usize = 2880;
const BATCH: usize = 40;
/// Time allowed for idle threads to exit.
const SETTLE_TIME: Duration = Duration::from_secs(12);
/// Polling interval for fast operations.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Runs the benchmarks and prints the results.
pub(super) fn measure(husk: &Path, examples: &Path) -> Result<()> {
    println!("\nlimits");
    let example = |name: &str| Command::new(examples.join(name));
    run(&mut example("shares"))?;
    println!("time from KILL until the guest exits");
    run(example("kill").arg("200"))?;
    println!("probes next to CPU-bound guests, two per CPU");
    let busy = std::thread::available_parallelism()?.get() * 2;
    run(example("probes").args(["100", "20"]).arg(busy.to_string()))?;
    load(husk)
}

/// Benchmarks an agent under load and prints the results.
pub(super) fn load(husk: &Path) -> Result<()> {
    println!("\nload");
    single_cpu(husk)?;
    churn(husk)
}

/// Measures resource leaks over a day's churn, at one pod every 30 seconds.
fn churn(husk: &Path) -> Result<()> {
    let mut agent = BenchAgent::new(husk)?;
    agent.start()?;
    let names: Vec<String> = (0..BATCH).map(|n| format!("p-{n}")).collect();
    println!("  pods started and ended    resident KiB  threads  open files");
    for round in 0..=PODS_PER_DAY / BATCH {
        if round % (PODS_PER_DAY / BATCH / 4) == 0 && round > 0 {
            std::thread::sleep(SETTLE_TIME);
            let (resident, threads) = (agent.proc_value("status", "VmRSS")?, agent.proc_value("status", "Threads")?);
            println!("  {:>23}   {resident:>12}  {threads:>7}  {:>10}", round * BATCH, agent.open_files()?);
        }
        apply(&agent, &names)?;
        agent.wait_for_running_containers(BATCH)?;
        delete(&agent, &names)?;
    }
    Ok(())
}

fn apply(agent: &BenchAgent, names: &[String]) -> Result<()> {
    for name in names {
        agent.request("POST", PODS, Some(&pod(name, &["pause"])))?;
    }
    Ok(())
}

/// Deletes pods and waits until they are gone.
fn delete(agent: &BenchAgent, names: &[String]) -> Result<()> {
    for name in names {
        agent.request("DELETE", &format!("{PODS}/{name}?gracePeriodSeconds=1"), None)?;
    }
    for name in names {
        agent.poll_until(POLL_INTERVAL, |agent| {
            Ok(agent.request("GET", &format!("{PODS}/{name}"), None).is_err().then_some(()))
        })?;
    }
    Ok(())
}

/// Measures API latency on a single CPU.
fn single_cpu(husk: &Path) -> Result<()> {
    println!("an agent on one CPU, idle and with {BUSY_GUESTS} CPU-bound guests");
    for busy in [0, BUSY_GUESTS] {
        let mut agent = BenchAgent::new(husk)?;
        agent.start_with_wrapper(&["taskset", "-c", "0"])?;
        for n in 0..busy {
            agent.request("POST", PODS, Some(&pod(&format!("busy-{n}"), &["crasher", "loop"])))?;
        }
        if busy > 0 {
            agent.wait_for_running_containers(busy)?;
        }
        let (mut reads, mut starts, mut ends) = (Vec::new(), Vec::new(), Vec::new());
        for n in 0..REQUESTS {
            let (name, path) = (format!("p{n}"), format!("{PODS}/p{n}"));
            let started = Instant::now();
            agent.request("POST", PODS, Some(&pod(&name, &["pause"])))?;
            agent.poll_until(POLL_INTERVAL, |agent| Ok(agent.is_running(&name).then_some(())))?;
            starts.push(started.elapsed());
            let started = Instant::now();
            agent.request("GET", &path, None)?;
            reads.push(started.elapsed());
            let started = Instant::now();
            agent.request("DELETE", &format!("{path}?gracePeriodSeconds=1"), None)?;
            agent.poll_until(POLL_INTERVAL, |agent| Ok(agent.request("GET", &path, None).is_err().then_some(())))?;
            ends.push(started.elapsed());
        }
        agent.kill()?;
        println!("  {busy} busy: get a pod           {}", Sample::from(reads));
        println!("          apply until running {}", Sample::from(starts));
        println!("          delete until gone   {}", Sample::from(ends));
    }
    Ok(())
}
