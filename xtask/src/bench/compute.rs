//! Benchmarks compiled programs in Husk's pods, under `wasmtime run` and as native code.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::running_agent::{BenchAgent, PODS, pod};
use super::sample::Sample;
use super::tools::wasmtime;
use crate::run::{cargo, output, root, run, run_quietly, target_dir};
use crate::setup;
use crate::toolchain::{Toolchain, WASIP1};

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

/// The checksum and the time of one program.
struct Timing {
    name: String,
    checksum: String,
    nanoseconds: f64,
}

/// Returns the manifest of the programs, which are a separate workspace.
pub(crate) fn manifest() -> PathBuf {
    root().join("tests/compute/Cargo.toml")
}

/// Runs clippy on the programs.
pub(crate) fn clippy() -> Result<()> {
    run(for_programs(cargo(), "clippy").args(["--all-targets", "--", "-D", "warnings"]))
}

/// Builds and runs the programs, and prints the results.
pub(super) fn measure(husk: &Path, rounds: usize) -> Result<()> {
    setup::targets(&[WASIP1])?;
    let wasm_cargo = Toolchain::require(WASIP1)?.cargo(WASIP1);
    run_quietly(for_programs(wasm_cargo, "build").args(["--release", "--target", WASIP1]))?;
    run_quietly(for_programs(cargo(), "build").arg("--release"))?;
    let (module, wasmtime) = (build_dir().join(WASIP1).join("release/programs.wasm"), wasmtime()?);
    let mut agents = Vec::new();
    for (index, (_, field, value, _)) in MODES.into_iter().enumerate() {
        let mut agent = BenchAgent::named(husk, &format!("compute-{index}"))?;
        agent.configure(field, value);
        // A cache keeps the code of only one mode.
        agent.configure("cacheDir", Value::Null);
        agent.start()?;
        agents.push(agent);
    }

    let mut fastest: Vec<Vec<Timing>> = Vec::new();
    for round in 0..rounds.max(1) {
        let mut outputs = vec![output(Command::new(&wasmtime).arg("run").arg(&module))?];
        for agent in &agents {
            outputs.push(run_pod(agent, &format!("round-{round}"), &module)?);
        }
        outputs.push(output(Command::new(&wasmtime).args(["run", UNLIMITED_FUEL]).arg(&module))?);
        outputs.push(output(&mut Command::new(build_dir().join("release/programs")))?);
        let timings = outputs.iter().map(|text| parse(text)).collect::<Result<Vec<_>>>()?;
        let results = |timings: &[Timing]| timings.iter().map(|it| it.checksum.clone()).collect::<Vec<_>>();
        ensure!(timings.iter().all(|it| results(it) == results(&timings[0])), "the results differ: {outputs:?}");
        for (known, new) in fastest.iter_mut().flatten().zip(timings.iter().flatten()) {
            known.nanoseconds = known.nanoseconds.min(new.nanoseconds);
        }
        if fastest.is_empty() {
            fastest = timings;
        }
    }
    println!("\ncompute: time relative to `wasmtime run` without metering, minima of {rounds} interleaved rounds");
    print_ratios(&fastest);
    print_compilation(husk, &module)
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

/// Parses the output of the programs. Other lines, such as the chunk sizes of an HTTP response, are ignored.
fn parse(text: &str) -> Result<Vec<Timing>> {
    let timing = |line: &str| {
        let [name, checksum, nanoseconds] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        Some(Timing { name: name.into(), checksum: checksum.into(), nanoseconds: nanoseconds.parse().ok()? })
    };
    let timings: Vec<Timing> = text.lines().filter_map(timing).collect();
    ensure!(!timings.is_empty(), "no program has reported a time: {text}");
    Ok(timings)
}

/// Prints each later column relative to the first.
fn print_ratios(columns: &[Vec<Timing>]) {
    let ratio = |(timing, baseline): (&Timing, &Timing)| timing.nanoseconds / baseline.nanoseconds;
    let ratios: Vec<Vec<f64>> =
        columns[1..].iter().map(|column| column.iter().zip(&columns[0]).map(ratio).collect()).collect();
    let titles = MODES.map(|(title, ..)| title).join(" | ");
    println!("| Program | {titles} | `wasmtime run` with fuel | Native code |\n|{}", "---|".repeat(columns.len()));
    let print_row = |name: &str, cell: &dyn Fn(&[f64]) -> f64| {
        println!("| {name} |{}", ratios.iter().map(|column| format!(" {:.2} |", cell(column))).collect::<String>());
    };
    for (row, program) in columns[0].iter().enumerate() {
        print_row(&program.name, &|column| column[row]);
    }
    print_row("Geometric mean", &|column| (column.iter().map(|it| it.ln()).sum::<f64>() / column.len() as f64).exp());
    print_row("Worst", &|column| column.iter().copied().fold(0.0, f64::max));
}

fn print_compilation(husk: &Path, module: &Path) -> Result<()> {
    println!("\n`husk compile` of the module, which has {} kB", fs::metadata(module)?.len() / 1000);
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

fn for_programs(mut cargo: Command, subcommand: &str) -> Command {
    cargo.args([subcommand, "--manifest-path"]).arg(manifest()).arg("--target-dir").arg(build_dir());
    cargo
}

fn build_dir() -> PathBuf {
    target_dir().join("compute")
}
