//! `cargo xtask soak`: exposes real agents to overlapping faults, and checks that they recover by themselves.

use std::ops::Range;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use pico_args::Arguments;

use crate::run::{build, run, workspace};
use crate::{Task, guests, reject_extra_args, setup_task, site};

pub(crate) const TASK: Task = Task {
    name: "soak",
    summary: "Expose real agents to overlapping faults and check that they recover",
    help: "\
Usage: cargo xtask soak [--seeds N | --seeds FIRST..END | --seed S] [--jobs N] [--speed N] [--husk FILE]
       cargo xtask soak --site [--seeds N | --seeds FIRST..END | --seed S]

Runs one agent per seed, on a simulated SD card in its own network namespace, and restores its
backup on an empty node. Agents with an odd seed join a real control plane. Needs root and
/dev/fuse. Without --seeds, --seed or --husk, one seed of the demo site follows.

  --seeds   the number of seeds, or a range without its end (default: 200)
  --seed    one seed
  --jobs    agents that run at once, at most 100 (default: 8 per CPU)
  --speed   factor by which the agents' timers are shortened, at most 100 (default: 20);
            with 1 they keep their defaults, and a seed takes over half an hour
  --husk    test this binary, such as a build without a fix; it must link glibc dynamically
  --site    run only the demo site, with 20 power cuts per seed (default: 1 seed); needs no root

A failure prints its seed and schedule, and leaves the agent's log in tmp/soak in the target
directory. A seed fixes the schedule, but not the timing of the agent's threads.",
    run: soak,
};

/// Maximum number of agents at once. Each takes two addresses of one /24 network.
const MAX_JOBS: usize = 100;
const MAX_SPEED: u32 = 100;
const AGENT_SEEDS: Range<u64> = 0..200;
const SITE_SEEDS: Range<u64> = 0..1;

fn soak(mut arguments: Arguments) -> Result<()> {
    let seeds = match arguments.opt_value_from_str::<_, u32>("--seed")?.map(u64::from) {
        Some(seed) => Some(seed..seed + 1),
        None => arguments.opt_value_from_fn("--seeds", parse_seeds)?,
    };
    if arguments.contains("--site") {
        reject_extra_args(arguments)?;
        return site::soak(seeds.unwrap_or(SITE_SEEDS));
    }

    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = arguments.opt_value_from_str("--jobs")?.unwrap_or(MAX_JOBS.min(8 * cpus));
    let speed = arguments.opt_value_from_str("--speed")?.unwrap_or(20);
    let husk = arguments.opt_value_from_fn("--husk", parse_binary)?;
    reject_extra_args(arguments)?;
    ensure!((1..=MAX_JOBS).contains(&jobs), "--jobs must be between 1 and {MAX_JOBS}");
    ensure!((1..=MAX_SPEED).contains(&speed), "--speed must be between 1 and {MAX_SPEED}");

    setup_task::install_all()?;
    guests::build_all()?;
    if husk.is_none() {
        build("husk")?;
    }

    let mut test = workspace("test");
    test.args(["--test", "e2e", "--", "--nocapture", "soak::"]);
    test.env("HUSK_SEEDS", format!("{:?}", seeds.clone().unwrap_or(AGENT_SEEDS)));
    test.env("HUSK_SOAK_JOBS", jobs.to_string()).env("HUSK_SOAK_SPEED", speed.to_string());
    test.envs(husk.iter().map(|path| ("HUSK_SOAK_BINARY", path)));
    // A missing prerequisite must fail the run instead of skipping it.
    run(test.env("CI", "true"))?;

    if seeds.is_none() && husk.is_none() { site::soak(SITE_SEEDS) } else { Ok(()) }
}

fn parse_binary(text: &str) -> Result<PathBuf> {
    let path = std::fs::canonicalize(text).ok().filter(|path| path.is_file());
    path.context("no such file; --husk takes the path of a husk binary")
}

fn parse_seeds(text: &str) -> Result<Range<u64>> {
    let (first, end) = text.split_once("..").unwrap_or(("0", text));
    let seeds = first.parse().ok().zip(end.parse().ok()).map(|(first, end)| first..end);
    seeds.filter(|seeds| !seeds.is_empty()).context("expected a count such as 200, or a range such as 200..400")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_a_count_or_a_range() {
        assert_eq!(parse_seeds("7").ok(), Some(0..7));
        assert_eq!(parse_seeds("3..7").ok(), Some(3..7));
        assert!(["0", "7..3", "..", "x"].iter().all(|text| parse_seeds(text).is_err()));
    }
}
