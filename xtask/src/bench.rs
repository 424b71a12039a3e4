//! `cargo xtask bench`: benchmarks a release build, side by side with other runtimes for the same module.

mod agent;
mod bridge;
pub(crate) mod compute;
mod end_to_end;
mod fleet;
mod jitter;
mod limits;
mod logs;
mod memory;
mod network;
mod peers;
mod pod_watch;
mod running_agent;
mod sample;
mod scale;
mod tools;
mod wear;
mod workloads;

use std::fs;
use std::path::PathBuf;

use anyhow::{Result, bail};
use pico_args::Arguments;

use crate::run::{cargo, run, run_quietly, target_dir};
use crate::toolchain::{WASIP1, WASIP2};
use crate::{Task, guests, setup};

pub(crate) const TASK: Task = Task {
    name: "bench",
    summary: "Benchmark core events, start-up, memory per pod and the cost of fuel, with a release build",
    help: "\
Usage: cargo xtask bench [--runs N] [--husk FILE] [--minutes N] [--agents N] [--pods N]... [SECTION...]

Measures the named sections, or all except link, wear, bridge and fleet in one run:

  core     time per event and memory per pod in the lifecycle engine, with 10,
           1,000 and 10,000 idle pods; needs only its own short build
  compute  run time of compiled programs in pods under each kind of metering, under `wasmtime run`
           with and without fuel and as native code, and the size and compile time of their code
  peers    start latency, starts per second and memory per idle instance compared with `wasmtime run`
           and runc (which needs root), and requests per second compared with `wasmtime serve`
  start    full container lifecycles (image, start, exit) in sequence in one pod, and
           end-to-end `husk run` with a warm and a cold module cache, compared with
           `wasmtime run` of the same module and with crun and runc running echo, if they work here
  memory   memory of `husk run` with 1, 100 and 1,000 idle pods
  engine   start, memory and KILL without agent and pods, and wasmtime's allocators
  probes   probe latency with 500 pods, each probed once per second
  limits   CPU shares and limits compared with a native process in a cgroup,
           KILL, probes next to busy guests, and everything in load
  load     API latency of an agent on one CPU, and resource use after a day's worth of pod churn
  scale    latency from creating a pod until it runs; then start, delete, list and watch times and
           memory with 100, 1,000 and 10,000 pods, or each number given with --pods
  agent    `husk agent` with its API: start, memory with 0 to 1,000 pods, recovery after kill -9,
           latency with 200 watching clients, and disk writes per hour
  logs     disk writes per day with saved logs: an idle pod, a pod that logs, and a crash loop
  network  TCP through hostPort and ClusterIP compared with haproxy, wasi:http under wrk compared
           with `wasmtime serve`, memory per idle connection, and the delay from readiness to
           routing; uses haproxy and wrk from the PATH, and skips those that are missing
  link     TCP transfers with a round trip of 150 ms, compared with a native client; needs root
  jitter   lateness of a 10 ms poll beside two busy pods, compared with a native thread
  workloads
           time and disk writes of a rolling update of 10 and 100 replicas, and of 100 and 1,000 Jobs
  wear     writes to an ext4 loop device over --minutes (default: 15), for 1,000 waiting pods and for
           minutely CronJobs; needs root, and fails if a target is missed
  bridge   messages per second, memory and writes to an ext4 loop device of the image mqtt-bridge,
           compared with the bridge of mosquitto; needs root
  fleet    nodes of a real control plane: idle traffic over --minutes (default: 15), then joining,
           rollouts and reconnection of --agents (default: 200); 0 skips either part. The first
           needs ip, unshare, nsenter and the right to create user and network namespaces

All sections except core need a release build, which is slow. With --husk, they measure that binary
instead, and only engine, probes and limits build anything. If wasmtime is not on the PATH, the first
section that needs it installs it in the target directory.

Results are medians with their spread; for core and compute, the minimum of several runs;
for wear, bridge and fleet, one run.
Compare results within one run only, not across machines or days.",
    run: bench,
};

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
    Wear,
    Bridge,
    Fleet,
}

const SECTIONS: [(&str, Section); 19] = [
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
    ("wear", Section::Wear),
    ("bridge", Section::Bridge),
    ("fleet", Section::Fleet),
];

fn bench(mut arguments: Arguments) -> Result<()> {
    let runs = arguments.opt_value_from_str("--runs")?.unwrap_or(RUNS);
    let husk_override: Option<PathBuf> = arguments.opt_value_from_str("--husk")?;
    let pod_counts: Vec<usize> = arguments.values_from_str("--pods")?;
    let fleet = fleet::Settings::parse(&mut arguments)?;
    let mut selected = Vec::new();
    while let Some(name) = arguments.subcommand()? {
        let Some((_, section)) = SECTIONS.iter().find(|(known, _)| *known == name) else {
            bail!("unknown section {name:?}; `cargo xtask bench --help` lists them");
        };
        selected.push(*section);
    }
    super::reject_extra_args(arguments)?;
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
    } else if selected == [Section::Link] || selected == [Section::Jitter] {
        guests::build_named(&["crasher", "net-bench"])?;
    } else if selected != [Section::Fleet] && selected != [Section::Wear] {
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
        peers::measure(&husk)?;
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
    if selected.contains(&Section::Wear) {
        wear::measure(&husk, fleet.minutes)?;
    }
    if selected.contains(&Section::Bridge) {
        bridge::measure(&husk)?;
    }
    if selected.contains(&Section::Fleet) {
        fleet.measure(&husk)?;
    }
    Ok(())
}
