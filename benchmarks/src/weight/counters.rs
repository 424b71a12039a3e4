//! The kernel's counters for an agent.

use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use xtask::run::output;

use crate::running_agent::BenchAgent;

/// Time over which wake-ups are counted.
const WAKEUP_WINDOW: Duration = Duration::from_secs(30);
/// Length of the clock tick of `/proc/PID/stat`, in milliseconds.
const TICK_MS: f64 = 10.0;

pub(crate) fn anonymous_kb(agent: &BenchAgent) -> Result<f64> {
    Ok(agent.proc_value("smaps_rollup", "Anonymous")? as f64)
}

/// Samples the agent's anonymous memory every millisecond while `work` runs, and returns the maximum.
pub(crate) fn peak_anonymous_kb(agent: &BenchAgent, work: impl FnOnce() -> Result<()> + Send) -> Result<f64> {
    thread::scope(|scope| {
        let work = scope.spawn(work);
        let mut peak = 0;
        while !work.is_finished() {
            peak = peak.max(agent.proc_value("status", "RssAnon")?);
            sleep(Duration::from_millis(1));
        }

        work.join().map_err(|_| anyhow!("a measurement panicked"))??;
        Ok(peak as f64)
    })
}

/// Returns the user and system time of all threads, including those that have ended.
pub(crate) fn cpu_ms(agent: &BenchAgent) -> Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", agent.pid()?))?;
    let (_, fields) = stat.rsplit_once(')').context("no command name in stat")?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()?;
    Ok(ticks * TICK_MS)
}

/// Returns the memory in all of the machine's tmpfs, because the agent chooses among several.
pub(super) fn tmpfs_kb() -> Result<f64> {
    let meminfo = fs::read_to_string("/proc/meminfo")?;
    first_number(meminfo.lines().find_map(|line| line.strip_prefix("Shmem:")).unwrap_or_default())
}

/// Returns the disk space of a directory.
pub(crate) fn files_kb(dir: &Path) -> Result<f64> {
    first_number(&output(Command::new("du").arg("-sk").arg(dir))?)
}

pub(super) fn wakeups_per_second(agent: &BenchAgent) -> Result<f64> {
    let before = sleeps_by_thread(agent)?;
    let started = Instant::now();
    sleep(WAKEUP_WINDOW);

    let after = sleeps_by_thread(agent)?;
    let wakeups: u64 = after.iter().map(|(thread, count)| count - before.get(thread).unwrap_or(&0)).sum();
    Ok(wakeups as f64 / started.elapsed().as_secs_f64())
}

fn sleeps_by_thread(agent: &BenchAgent) -> Result<HashMap<String, u64>> {
    let threads = fs::read_dir(format!("/proc/{}/task", agent.pid()?))?.flatten();
    let counts = threads.filter_map(|thread| {
        let file = format!("task/{}/status", thread.file_name().display());
        // The thread may have ended.
        let count = agent.proc_value(&file, "voluntary_ctxt_switches").ok()?;
        Some((file, count))
    });
    Ok(counts.collect())
}

fn first_number(text: &str) -> Result<f64> {
    text.split_whitespace().next().unwrap_or_default().parse().with_context(|| format!("no number in {text:?}"))
}
