//! Benchmarks compiled programs in Husk's pods, under `wasmtime run` and as native code.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use xtask::compute::programs::{self, Suite, build_dir};
use xtask::compute::results::{Timing, parse_all, print_ratios};
use xtask::run::output;

use super::running_agent::{BenchAgent, PODS, pod};
use super::sample::Sample;
use super::tools::wasmtime;

/// Husk's modes: the column's title, the field under `husk` that selects it, its value, and the flags of `husk compile`.
const MODES: [(&str, &str, &str, [&str; 2]); 3] = [
    ("Husk", "fuelCounter", "Husk", ["--fuel-counter", "husk"]),
    ("Husk, wasmtime's counter", "fuelCounter", "Wasmtime", ["--fuel-counter", "wasmtime"]),
    ("Husk, epochs", "metering", "Epochs", ["--metering", "epochs"]),
];
/// The option with which wasmtime counts fuel without ever yielding.
const UNLIMITED_FUEL: &str = "-Wfuel=9223372036854775807";
/// Interval at which a pod is polled. It is long, so that polling does not disturb the guest.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Builds and runs the programs, and prints the results.
pub(super) fn measure(husk: &Path, rounds: usize) -> Result<()> {
    let (suites, wasmtime) = (programs::build()?, wasmtime()?);
    let mut agents = Vec::new();
    for (index, (_, field, value, _)) in MODES.into_iter().enumerate() {
        let mut agent = BenchAgent::named(husk, &format!("compute-{index}"))?;
        agent.configure(field, value);
        // A cache keeps the code of only one mode.
        agent.configure("cacheDir", Value::Null);
        agent.start()?;
        agents.push(agent);
    }

    let mut columns = vec![Vec::new(); MODES.len() + 3];
    for suite in &suites {
        let mut fastest = run_round(suite, &wasmtime, &agents, 0)?;
        for round in 1..rounds {
            let timings = run_round(suite, &wasmtime, &agents, round)?;
            for (known, new) in fastest.iter_mut().flatten().zip(timings.iter().flatten()) {
                known.nanoseconds = known.nanoseconds.min(new.nanoseconds);
            }
        }
        columns.iter_mut().zip(fastest).for_each(|(column, timings)| column.extend(timings));
    }

    println!("\ncompute: time relative to `wasmtime run` without metering, minima of {rounds} interleaved rounds");
    let titles = MODES.map(|(title, ..)| title);
    print_ratios(&[&titles[..], &["`wasmtime run` with fuel", "Native code"]].concat(), &columns);
    print_compilation(husk, &suites[0].module)
}

/// Runs the programs of one language in each way, starting with the baseline.
fn run_round(suite: &Suite, wasmtime: &Path, agents: &[BenchAgent], round: usize) -> Result<Vec<Vec<Timing>>> {
    let mut outputs = vec![output(Command::new(wasmtime).arg("run").arg(&suite.module))?];
    for agent in agents {
        outputs.push(run_pod(agent, &format!("{}-{round}", suite.language), &suite.module)?);
    }
    outputs.push(output(Command::new(wasmtime).args(["run", UNLIMITED_FUEL]).arg(&suite.module))?);
    outputs.push(output(&mut Command::new(&suite.native))?);

    parse_all(&outputs)
}

/// Runs the module as a pod, and returns its log.
fn run_pod(agent: &BenchAgent, name: &str, module: &Path) -> Result<String> {
    let mut pod = pod(name, &[&module.to_string_lossy()]);
    pod["spec"]["restartPolicy"] = "Never".into();
    pod["spec"]["containers"][0]["command"] = Value::Null;
    agent.request("POST", PODS, Some(&pod))?;
    agent.poll_until(POLL_INTERVAL, |agent| {
        let pod: Value = serde_json::from_str(&agent.request("GET", &format!("{PODS}/{name}"), None)?)?;
        ensure!(pod["status"]["phase"] != "Failed", "pod {name} has failed: {}", pod["status"]);
        Ok((pod["status"]["phase"] == "Succeeded").then_some(()))
    })?;
    agent.request("GET", &format!("{PODS}/{name}/log"), None)
}

fn print_compilation(husk: &Path, module: &Path) -> Result<()> {
    println!("\n`husk compile` of the Rust module, which has {} kB", fs::metadata(module)?.len() / 1000);
    let code = build_dir().join("programs.cwasm");
    for (title, _, _, flags) in MODES {
        let time = Sample::measure(5, || {
            let mut command = Command::new(husk);
            command.args(["compile", "--target", std::env::consts::ARCH]).args(flags).arg("-o").arg(&code).arg(module);
            Ok(command)
        })?;
        let size = fs::metadata(&code).with_context(|| code.display().to_string())?.len() / 1000;
        println!("  {title:<26} {size:>6} kB {time}");
    }
    Ok(())
}
