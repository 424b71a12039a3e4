//! The simulator binary, run by `cargo xtask sim`.

#![forbid(unsafe_code)]

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use husk_sim::counts::Counts;
use husk_sim::report::Report;
use husk_sim::run::{Outcome, run};
use pico_args::Arguments;

/// Default number of steps, and the number with `--long`.
const STEPS: u64 = 10_000_000;
const LONG_STEPS: u64 = 1_000_000_000;
/// Interval between progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

fn main() -> Result<ExitCode> {
    let mut arguments = Arguments::from_env();
    let steps = if arguments.contains("--long") { LONG_STEPS } else { STEPS };
    let steps = arguments.opt_value_from_str("--steps")?.unwrap_or(steps);
    let seed = arguments.opt_value_from_str("--seed")?.unwrap_or(1);
    let threads = arguments.opt_value_from_str("--threads")?;
    let out: Option<PathBuf> = arguments.opt_value_from_str("--out")?;
    let unexpected = arguments.finish();
    if !unexpected.is_empty() {
        bail!("unexpected arguments {unexpected:?}; see `cargo xtask sim --help`");
    }
    let threads = threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    // Silence the default hook: a panic in the core is reported with its seed.
    std::panic::set_hook(Box::new(|_| {}));

    let started = Instant::now();
    let last_progress = Mutex::new(started);
    let outcome = run(seed, steps, threads, |counts| {
        let Ok(mut last_progress) = last_progress.lock() else { return };
        if last_progress.elapsed() >= PROGRESS_INTERVAL {
            *last_progress = Instant::now();
            eprintln!("{}", progress_line(counts, started.elapsed()));
        }
    });
    let Outcome { counts, failed } = outcome;
    println!("{counts}");
    println!("{}", progress_line(&counts, started.elapsed()));
    let Some((seed, broken)) = failed else {
        println!("no invariant violations, starting at seed {seed}");
        return Ok(ExitCode::SUCCESS);
    };
    eprintln!("seed {seed}: {broken}");
    let report = Report::of(seed, broken);
    let dir = out.unwrap_or_else(|| PathBuf::from("sim")).join(seed.to_string());
    let (pods, scenario) = report.write(&dir).with_context(|| format!("can't write {}", dir.display()))?;
    eprintln!("minimized: {}", report.broken);
    eprintln!("reproduce:  cargo xtask sim --seed {seed}");
    eprintln!("inspect:    husk simulate {} --scenario {}", pods.display(), scenario.display());
    Ok(ExitCode::FAILURE)
}

fn progress_line(counts: &Counts, took: Duration) -> String {
    let Counts { steps, cases, facts, orders, .. } = counts;
    let rate = *steps as f64 / took.as_secs_f64().max(0.001);
    let took = took.as_secs();
    format!("{steps} steps ({facts} inputs, {orders} actions) in {cases} cases, {took} s, {rate:.0} steps/s")
}
