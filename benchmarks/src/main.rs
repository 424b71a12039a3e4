//! `cargo xtask bench`: benchmarks a release build, side by side with other runtimes for the same module.

mod accounts;
mod ageing;
mod agent;
mod bridge;
mod compute;
mod end_to_end;
mod fleet;
mod gateway;
#[cfg(target_os = "linux")]
mod growth;
mod jitter;
mod limits;
mod logs;
mod loop_disk;
mod memory;
mod network;
mod outage;
mod peers;
mod pod_watch;
mod releases;
mod running_agent;
mod sample;
mod scale;
mod tools;
mod wear;
mod weight;
mod workloads;

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, bail, ensure};
use pico_args::Arguments;
use xtask::run::{cargo, run, run_quietly, target_dir};
use xtask::toolchain::{WASIP1, WASIP2};
use xtask::{guests, setup};

/// Default number of runs of each end-to-end command.
const RUNS: usize = 11;

/// A benchmark section. Sections run in this order.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Section {
    Core,
    Compute,
    Peers,
    Start,
    Memory,
    Engine,
    Probes,
    Limits,
    Load,
    Scale,
    Agent,
    Logs,
    Network,
    Link,
    Jitter,
    Workloads,
    Releases,
    Wear,
    Bridge,
    Gateway,
    Outage,
    Fleet,
    Weight,
    Ageing,
    Accounts,
    Growth,
}

const SECTIONS: [(&str, Section); 26] = [
    ("core", Section::Core),
    ("compute", Section::Compute),
    ("peers", Section::Peers),
    ("start", Section::Start),
    ("memory", Section::Memory),
    ("engine", Section::Engine),
    ("probes", Section::Probes),
    ("limits", Section::Limits),
    ("load", Section::Load),
    ("scale", Section::Scale),
    ("agent", Section::Agent),
    ("logs", Section::Logs),
    ("network", Section::Network),
    ("link", Section::Link),
    ("jitter", Section::Jitter),
    ("workloads", Section::Workloads),
    ("releases", Section::Releases),
    ("wear", Section::Wear),
    ("bridge", Section::Bridge),
    ("gateway", Section::Gateway),
    ("outage", Section::Outage),
    ("fleet", Section::Fleet),
    ("weight", Section::Weight),
    ("ageing", Section::Ageing),
    ("accounts", Section::Accounts),
    ("growth", Section::Growth),
];

fn main() -> ExitCode {
    xtask::exit_code(bench(Arguments::from_env()))
}

fn bench(mut arguments: Arguments) -> Result<()> {
    let runs = arguments.opt_value_from_str("--runs")?.unwrap_or(RUNS);
    let husk_override: Option<PathBuf> = arguments.opt_value_from_str("--husk")?;
    let baseline: Option<PathBuf> = arguments.opt_value_from_str("--baseline")?;
    let pod_counts: Vec<usize> = arguments.values_from_str("--pods")?;
    let flush_ms: Option<u32> = arguments.opt_value_from_str("--flush-ms")?;
    let cron_runs = arguments.opt_value_from_str("--cron-runs")?.unwrap_or(ageing::CRON_RUNS);
    let cases: Vec<String> = arguments.values_from_str("--case")?;
    let fleet = fleet::Settings::parse(&mut arguments)?;
    let mut selected = Vec::new();
    while let Some(name) = arguments.subcommand()? {
        let Some((_, section)) = SECTIONS.iter().find(|(known, _)| *known == name) else {
            bail!("unknown section {name:?}; `cargo xtask bench --help` lists them");
        };
        selected.push(*section);
    }
    xtask::reject_extra_args(arguments)?;
    ensure!(baseline.is_none() || selected.contains(&Section::Weight), "--baseline applies only to the section weight");
    ensure!(flush_ms.is_none() || selected == [Section::Peers], "--flush-ms applies only to the section peers");
    ensure!(cases.is_empty() || selected.contains(&Section::Growth), "--case applies only to the section growth");
    let is_selected = |section| selected.is_empty() || selected.contains(&section);
    if is_selected(Section::Core) {
        run(cargo().args(["bench", "--quiet", "--package", "husk-core", "--bench", "scale"]))?;
    }
    if selected == [Section::Core] {
        return Ok(());
    }
    setup::targets(&[WASIP2, WASIP1])?;
    if selected == [Section::Bridge] {
        guests::build_named(&["mqtt-bridge", "pause"])?;
    } else if flush_ms.is_some() {
        guests::build_named(&["crasher", "pause"])?;
    } else if selected == [Section::Accounts] {
        guests::build_named(&["looper"])?;
    } else if selected == [Section::Growth] {
        guests::build_named(&["pause"])?;
    } else if selected == [Section::Weight] {
        guests::build_named(&["hello-http"])?;
    } else if selected == [Section::Releases] {
        guests::build_named(&["crasher", "hello-http"])?;
    } else if selected == [Section::Link] || selected == [Section::Jitter] {
        guests::build_named(&["crasher", "net-bench"])?;
    } else if !matches!(
        selected[..],
        [Section::Fleet | Section::Wear | Section::Gateway | Section::Outage | Section::Ageing]
    ) {
        guests::build_all_rust()?;
    }
    let release = target_dir().join("dist");
    if husk_override.is_none() || [Section::Engine, Section::Probes, Section::Limits].into_iter().any(is_selected) {
        // Build everything in one invocation: a different package set would change the features and rebuild wasmtime.
        let examples = ["density", "probes", "shares", "kill"].map(|example| ["--example", example]);
        // Each example takes minutes to link.
        let needs_examples = [Section::Engine, Section::Probes, Section::Limits].into_iter().any(is_selected);
        let examples = if needs_examples { examples.concat() } else { Vec::new() };
        run_quietly(cargo().args(["build", "--profile", "dist", "--workspace", "--bin", "husk"]).args(examples))?;
    }
    let husk = husk_override.unwrap_or_else(|| release.join("husk"));
    fs::create_dir_all(target_dir().join("bench"))?;
    if is_selected(Section::Compute) {
        compute::measure(&husk, runs)?;
    }
    if is_selected(Section::Peers) {
        peers::measure(&husk, flush_ms)?;
    }
    if is_selected(Section::Start) {
        end_to_end::measure(&husk, runs)?;
    }
    if is_selected(Section::Memory) {
        memory::measure(&husk)?;
    }
    if is_selected(Section::Engine) {
        println!("\nengine alone");
        run(std::process::Command::new(release.join("examples").join("density")).arg("1000"))?;
    }
    if is_selected(Section::Probes) {
        println!("\nprobes");
        run(&mut std::process::Command::new(release.join("examples").join("probes")))?;
    }
    if is_selected(Section::Limits) {
        limits::measure(&husk, &release.join("examples"))?;
    } else if is_selected(Section::Load) {
        limits::load(&husk)?;
    }
    if is_selected(Section::Scale) {
        scale::measure(&husk, if pod_counts.is_empty() { &scale::POD_COUNTS } else { &pod_counts })?;
    }
    if is_selected(Section::Agent) {
        agent::measure(&husk, runs)?;
    }
    if is_selected(Section::Logs) {
        logs::measure(&husk)?;
    }
    if is_selected(Section::Network) {
        network::measure(&husk)?;
    }
    #[cfg(target_os = "linux")]
    if selected.contains(&Section::Link) {
        network::long_link::measure(&husk)?;
    }
    if is_selected(Section::Jitter) {
        jitter::measure(&husk)?;
    }
    if is_selected(Section::Workloads) {
        workloads::measure(&husk)?;
    }
    if is_selected(Section::Releases) {
        releases::measure(&husk, runs)?;
    }
    if selected.contains(&Section::Wear) {
        wear::measure(&husk, fleet.minutes)?;
    }
    if selected.contains(&Section::Bridge) {
        bridge::measure(&husk)?;
    }
    if selected.contains(&Section::Gateway) {
        gateway::measure(&husk)?;
    }
    if selected.contains(&Section::Outage) {
        outage::measure(&husk)?;
    }
    if selected.contains(&Section::Fleet) {
        fleet.measure(&husk)?;
    }
    if selected.contains(&Section::Weight) {
        weight::measure(&husk, baseline.as_deref(), pod_counts.first().copied().unwrap_or(weight::POD_COUNT))?;
    }
    if selected.contains(&Section::Accounts) {
        accounts::measure(&husk)?;
    }
    if selected.contains(&Section::Ageing) {
        ageing::measure(&husk, cron_runs)?;
    }
    #[cfg(target_os = "linux")]
    if selected.contains(&Section::Growth) {
        growth::measure(&husk, &cases)?;
    }
    Ok(())
}
