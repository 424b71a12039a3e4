//! Measures the CPU time and the peak memory of an agent or a command, above those of an idle one.

use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use xtask::run::{line, target_dir};

use crate::running_agent::BenchAgent;
use crate::weight::counters::{anonymous_kb, peak_anonymous_kb};

/// An agent is idle once it uses less than [`IDLE_CPU_MS`] in this time.
const IDLE_WINDOW: Duration = Duration::from_millis(400);
const IDLE_CPU_MS: f64 = 4.0;

#[derive(Clone, Copy, Default)]
pub(super) struct Cost {
    pub(super) cpu_ms: f64,
    pub(super) peak_mib: f64,
}

impl Cost {
    /// Returns the cost of this work followed by `next`.
    pub(super) fn then(self, next: Self) -> Self {
        Self { cpu_ms: self.cpu_ms + next.cpu_ms, peak_mib: self.peak_mib.max(next.peak_mib) }
    }

    pub(super) fn mean(costs: &[Self]) -> Self {
        let mean = |field: fn(&Self) -> f64| costs.iter().map(field).sum::<f64>() / costs.len() as f64;
        Self { cpu_ms: mean(|cost| cost.cpu_ms), peak_mib: mean(|cost| cost.peak_mib) }
    }

    pub(super) fn min(self, other: Self) -> Self {
        Self { cpu_ms: self.cpu_ms.min(other.cpu_ms), peak_mib: self.peak_mib.min(other.peak_mib) }
    }

    pub(super) fn above(self, idle: Self) -> Self {
        Self { cpu_ms: (self.cpu_ms - idle.cpu_ms).max(0.0), peak_mib: (self.peak_mib - idle.peak_mib).max(0.0) }
    }
}

/// Returns the agent's cost from the start of `work` until it is idle again. Its child processes do not count.
pub(super) fn of_agent(agent: &BenchAgent, work: impl FnOnce() -> Result<()> + Send) -> Result<Cost> {
    let idle = Cost { cpu_ms: settle(agent)?, peak_mib: anonymous_kb(agent)? / 1024.0 };
    let peak_kb = peak_anonymous_kb(agent, || work().and_then(|()| settle(agent)).map(drop))?;

    Ok(Cost { cpu_ms: cpu_ms(agent)?, peak_mib: peak_kb / 1024.0 }.above(idle))
}

/// Waits until the agent is idle, and returns its CPU time.
pub(super) fn settle(agent: &BenchAgent) -> Result<f64> {
    agent.poll_until(Duration::ZERO, |agent| {
        let before = cpu_ms(agent)?;
        std::thread::sleep(IDLE_WINDOW);
        Ok(Some(cpu_ms(agent)?).filter(|after| after - before < IDLE_CPU_MS))
    })
}

/// Reads the agent's CPU clock. The ticks of `/proc` are too coarse for the usual sizes.
fn cpu_ms(agent: &BenchAgent) -> Result<f64> {
    let pid = agent.pid()?.cast_signed();
    let mut clock = 0;
    // SAFETY: `timespec` consists of integers.
    let mut time: libc::timespec = unsafe { std::mem::zeroed() };

    // SAFETY: both pointers refer to local variables.
    let is_read =
        unsafe { libc::clock_getcpuclockid(pid, &mut clock) == 0 && libc::clock_gettime(clock, &mut time) == 0 };
    ensure!(is_read, "cannot read the agent's CPU clock");
    Ok(time.tv_sec as f64 * 1e3 + time.tv_nsec as f64 / 1e6)
}

/// Runs `husk` in a directory, and returns its whole cost. `arguments` is split at spaces.
pub(super) fn of_command(husk: &Path, dir: &Path, arguments: &str) -> Result<Cost> {
    let mut command = Command::new(std::path::absolute(husk)?);
    command.args(arguments.split(' ')).current_dir(dir).env("HUSK_CACHE", target_dir().join("bench").join("modules"));
    let pid = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?.id().cast_signed();

    let mut status = 0;
    // SAFETY: `rusage` consists of integers.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers refer to local variables, and nothing else waits for the child.
    ensure!(unsafe { libc::wait4(pid, &mut status, 0, &mut usage) } == pid, io::Error::last_os_error());
    ensure!(status == 0, "{} failed in {}", line(&command), dir.display());

    let millis = |time: libc::timeval| time.tv_sec as f64 * 1e3 + time.tv_usec as f64 / 1e3;
    Ok(Cost { cpu_ms: millis(usage.ru_utime) + millis(usage.ru_stime), peak_mib: usage.ru_maxrss as f64 / 1024.0 })
}
