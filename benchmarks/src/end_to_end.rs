//! End-to-end timings of `husk run`, compared with other runtimes.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use xtask::run::{line as line_of, output, target_dir, which};

use super::sample::Sample;
use super::tools::{oci_bundle, wasmtime};

/// Number of containers that run in sequence in the container lifecycle benchmark.
const SEQUENTIAL_CONTAINERS: usize = 100;

/// Linux container runtimes (which need root), each with the flags it needs on a host where systemd does not manage
/// cgroups.
const OCI_RUNTIMES: &[(&str, &[&str])] = &[("crun", &["--cgroup-manager=disabled"]), ("runc", &[])];

/// Runs the benchmarks and prints the results.
pub(super) fn measure(husk: &Path, runs: usize) -> Result<()> {
    let dir = target_dir().join("bench");
    fs::create_dir_all(&dir)?;
    let guests = target_dir().join("guests");
    let write = |name: &str, text: String| {
        let path = dir.join(name);
        fs::write(&path, text)?;
        Ok::<_, anyhow::Error>(path)
    };
    // This guest uses no Husk-specific imports, so wasmtime can run it too.
    let crasher = guests.join("crasher.wasm");
    let hello = write("hello.yaml", pod("hello", "", &container("app", &crasher, "[crasher, log, '1']")))?;
    let sequential: String =
        (0..SEQUENTIAL_CONTAINERS).map(|n| container(&format!("i{n}"), &crasher, "[crasher, exit, '0']")).collect();
    let sequential = write("row.yaml", pod("row", &sequential, &container("app", &crasher, "[crasher, exit, '0']")))?;

    let cache = dir.join("cache");
    let husk_run = |manifest: &Path, warm: bool| {
        if !warm && cache.exists() {
            fs::remove_dir_all(&cache)?;
        }
        let mut command = Command::new(husk);
        command.arg("run").arg(manifest).args(["-o", "json", "--cache-dir"]).arg(&cache);
        Ok::<_, anyhow::Error>(command)
    };
    println!("end-to-end commands, {runs} runs each");
    let cold = Sample::measure(runs.min(5), || husk_run(&hello, false))?;
    println!("  husk run, cold (compiles)   {cold}");
    let warm = Sample::measure(runs, || husk_run(&hello, true))?;
    println!("  husk run, warm              {warm}");
    let ratio_to_husk = |other: &Sample| other.median().as_secs_f64() / warm.median().as_secs_f64();
    let wasmtime_sample = wasmtime().and_then(|wasmtime| {
        Sample::measure(runs, || {
            let mut command = Command::new(&wasmtime);
            command.args(["run", "-C", "cache=y"]).arg(&crasher).args(["log", "1"]);
            Ok(command)
        })
    });
    match wasmtime_sample {
        Ok(sample) => println!("  wasmtime run, cached        {sample}, {:.2} of husk", ratio_to_husk(&sample)),
        Err(error) => println!("  wasmtime run                does not work here: {error:#}"),
    }
    let bundle = oci_bundle(&dir, &["/bin/echo", "hello"])?;
    for (runtime, flags) in OCI_RUNTIMES {
        let Some(program) = which(runtime) else {
            println!("  {runtime} run                    not installed: most distributions package it");
            continue;
        };
        let sample = Sample::measure(runs, || {
            let mut command = Command::new(&program);
            command.args(*flags).args(["run", "--bundle"]).arg(&bundle);
            command.arg(format!("husk-bench-{}", std::process::id()));
            Ok(command)
        });
        match sample {
            Ok(sample) => {
                println!("  {runtime} run, host's echo       {sample}, {:.2} of husk", ratio_to_husk(&sample))
            }
            Err(error) => println!("  {runtime} run                    does not work here: {error:#}"),
        }
    }
    let first_output_times = (0..runs).map(|_| first_output(husk_run(&hello, true)?)).collect::<Result<Vec<_>>>()?;
    println!("  from apply to first output  {}", Sample::from(first_output_times));
    husk_run(&sequential, true)?.stdout(std::process::Stdio::null()).status()?;
    let sequential = Sample::measure(runs.min(5), || husk_run(&sequential, true))?;
    let each =
        (sequential.median().saturating_sub(warm.median())).as_secs_f64() * 1000.0 / SEQUENTIAL_CONTAINERS as f64;
    println!("  {SEQUENTIAL_CONTAINERS} init containers, warm   {sequential}, {each:.2} ms each");
    Ok(())
}

/// Returns the time from a pod's first event to its guest's first log line.
fn first_output(mut command: Command) -> Result<Duration> {
    let output = output(&mut command)?;
    let time = |kind: &str| {
        let line = output.lines().find(|line| line.contains(&format!(r#""type":"{kind}""#)));
        let stamp = line.and_then(|line| line.split_once(r#""time":""#)).and_then(|(_, rest)| rest.split_once('Z'));
        let seconds = stamp.and_then(|(stamp, _)| stamp.rsplit_once(':')).and_then(|(_, s)| s.parse::<f64>().ok());
        seconds.with_context(|| format!("no {kind} with a time in the output of {}", line_of(&command)))
    };
    // Only the seconds field is parsed, because a run takes less than a minute.
    let took = (time("log")? - time("event")?).rem_euclid(60.0);
    Ok(Duration::from_secs_f64(took))
}

fn pod(name: &str, init: &str, apps: &str) -> String {
    let init = if init.is_empty() { String::new() } else { format!("  initContainers:\n{init}") };
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  restartPolicy: Never\n{init}  containers:\n{apps}"
    )
}

fn container(name: &str, image: &Path, command: &str) -> String {
    format!("  - {{name: {name}, image: '{}', command: {command}}}\n", image.display())
}
