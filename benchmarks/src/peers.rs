//! Compares the start and the memory of an idle instance in Husk, `wasmtime run` and runc, then the request rate of a
//! server in Husk and `wasmtime serve`.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use xtask::run::{line, output, target_dir, which};

use super::ageing::clock_library;
use super::pod_watch::{PodWatch, Seen};
use super::running_agent::{BenchAgent, PODS, pod};
use super::sample::Sample;
use super::scale::{create_config_map, in_parallel, names, timed, warm_agent};
use super::tools::{oci_bundle, wasmtime};

/// Number of instances that are started one at a time.
const SINGLE_STARTS: usize = 21;
/// Number of instances that are started at once.
const INSTANCES: usize = 200;
/// Pause after a start, so that the next one finds an idle machine.
const PAUSE: Duration = Duration::from_millis(20);
/// Time allowed for idle threads to exit and for free memory to be returned.
const SETTLE_TIME: Duration = Duration::from_secs(20);
/// The guest's command, with which it prints a line and sleeps.
const GUEST: [&str; 2] = ["crasher", "idle"];

/// Runs the benchmarks and prints the results.
pub(super) fn measure(husk: &Path, flush_ms: Option<u32>) -> Result<()> {
    println!("\npeers: median of {SINGLE_STARTS} single starts, then {INSTANCES} starts by concurrent clients");
    let (mut agent, _) = warm_agent(husk, SINGLE_STARTS + INSTANCES)?;
    if let Some(millis) = flush_ms {
        let preload = format!("LD_PRELOAD={}", clock_library(husk)?.display());
        agent.kill()?;
        agent.start_with_wrapper(&["env", &preload, &format!("HUSK_TEST_FLUSH_MS={millis}")])?;
    }
    print_flush_time(&agent, flush_ms.unwrap_or(0))?;

    println!("| Runtime | Start, ms | Starts per second | PSS per instance, KiB |\n|---|---|---|---|");
    let watch = PodWatch::start(&agent)?;
    let start_pods = |names: &[String]| {
        in_parallel(names, |name| agent.request("POST", PODS, Some(&pod(name, &GUEST))).map(drop))?;
        watch.wait_for(&agent, names, Seen::Running)
    };
    print_row("Husk, until the pod is Running", &start_pods, &|| agent.proc_value("smaps_rollup", "Pss"))?;
    drop(agent);

    let (wasmtime, module) = (wasmtime()?, target_dir().join("guests/crasher.wasm"));
    let version = output(Command::new(&wasmtime).arg("--version"))?;
    let processes = Processes::default();
    let run = |_: &str| processes.start(Command::new(&wasmtime).arg("run").arg(&module).args(&GUEST[1..]));
    print_row(version.trim(), &|names| in_parallel(names, run), &|| processes.proportional_kib())?;
    drop(processes);

    match which("runc").map(|program| measure_runc(&program)) {
        Some(Ok(())) => {}
        Some(Err(error)) => println!("| runc does not work here: {error:#} | | | |"),
        None => println!("| runc is not on the PATH: most distributions package it | | | |"),
    }
    if flush_ms.is_some() { Ok(()) } else { super::network::http::measure(husk) }
}

/// Prints the time of a flush, as half that of the API's cheapest write, which flushes both files of the journal.
fn print_flush_time(agent: &BenchAgent, min_millis: u32) -> Result<()> {
    let writes = names("map", SINGLE_STARTS).into_iter().map(|name| timed(|| create_config_map(agent, &name)));
    let millis = Sample::from(writes.collect::<Result<Vec<_>>>()?).median().as_secs_f64() * 1e3 / 2.0;
    ensure!(millis >= f64::from(min_millis), "the flushes were not delayed; use a dynamically linked binary");

    println!("a flush takes at most {millis:.1} ms");
    Ok(())
}

/// Measures a runtime. `start` returns when the named instances run, and `memory` returns the total PSS in KiB.
fn print_row(title: &str, start: &dyn Fn(&[String]) -> Result<()>, memory: &dyn Fn() -> Result<u64>) -> Result<()> {
    let mut latencies = Vec::new();
    for name in names("single", SINGLE_STARTS) {
        latencies.push(timed(|| start(&[name]))?);
        sleep(PAUSE);
    }
    sleep(SETTLE_TIME);
    let before = memory()?;
    let rate = INSTANCES as f64 / timed(|| start(&names("many", INSTANCES)))?.as_secs_f64();
    sleep(SETTLE_TIME);
    let each = memory()?.saturating_sub(before) / INSTANCES as u64;
    println!("| {title} | {:.1} | {rate:.0} | {each} |", Sample::from(latencies).median().as_secs_f64() * 1e3);
    Ok(())
}

fn measure_runc(program: &Path) -> Result<()> {
    let dir = target_dir().join("bench").join("runc");
    let bundle = oci_bundle(&dir, &["/bin/sleep", "600"])?;
    let containers = Containers { program: program.to_owned(), dir, names: Mutex::default() };
    let start = |name: &str| {
        // The name is also that of the container's cgroup.
        let name = format!("husk-bench-{}-{name}", std::process::id());
        let mut command = containers.runc();
        command.args(["run", "--detach", "--bundle"]).arg(&bundle).arg("--pid-file").arg(containers.dir.join(&name));
        ensure!(command.arg(&name).status()?.success(), "{} failed; run it as root to see why", line(&command));
        containers.names.lock().unwrap_or_else(PoisonError::into_inner).push(name);
        Ok(())
    };
    let memory = || {
        let names = containers.names.lock().unwrap_or_else(PoisonError::into_inner);
        names.iter().map(|name| proportional_kib(fs::read_to_string(containers.dir.join(name))?.trim().parse()?)).sum()
    };
    let version = output(Command::new(program).arg("--version"))?;
    print_row(version.lines().next().unwrap_or("runc"), &|names| in_parallel(names, start), &memory)
}

/// Child processes, which are killed on drop.
#[derive(Default)]
struct Processes(Mutex<Vec<Child>>);

impl Processes {
    /// Starts a process and waits for its first line of output.
    fn start(&self, command: &mut Command) -> Result<()> {
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().with_context(|| line(command))?;
        let first = child.stdout.as_mut().and_then(|stdout| BufReader::new(stdout).lines().next());
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(child);
        Ok(first.with_context(|| format!("{} printed nothing", line(command)))?.map(drop)?)
    }

    fn proportional_kib(&self) -> Result<u64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().map(|child| proportional_kib(child.id())).sum()
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for child in self.0.get_mut().unwrap_or_else(PoisonError::into_inner) {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Detached containers of runc, which are deleted on drop.
struct Containers {
    program: PathBuf,
    /// Directory for runc's state and the PID files.
    dir: PathBuf,
    names: Mutex<Vec<String>>,
}

impl Containers {
    fn runc(&self) -> Command {
        let mut command = Command::new(&self.program);
        command
            .arg("--root")
            .arg(self.dir.join("state"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        command
    }
}

impl Drop for Containers {
    fn drop(&mut self) {
        let names = std::mem::take(self.names.get_mut().unwrap_or_else(PoisonError::into_inner));
        let _ = in_parallel(&names, |name| {
            let _ = self.runc().args(["delete", "--force", name]).status();
            let _ = fs::remove_file(self.dir.join(name));
            Ok(())
        });
    }
}

/// Returns the proportional set size of a process in KiB.
fn proportional_kib(pid: u32) -> Result<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup"))?;
    let value = text.lines().find_map(|line| line.strip_prefix("Pss:")?.split_whitespace().next()?.parse().ok());
    value.with_context(|| format!("process {pid} has exited"))
}
