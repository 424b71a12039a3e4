//! `cargo xtask mutants`: mutation testing of husk-core.

mod listed;
mod sample;
mod tool;

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Result, bail};
use pico_args::Arguments;

use crate::run::root;
use crate::{Task, reject_extra_args};
use listed::{LIST, UncatchableMutants};
use sample::{Mutant, sample};
use tool::{Outcomes, Tool};

pub(crate) const TASK: Task = Task {
    name: "mutants",
    summary: "Run mutation tests: check that tests detect small changes to husk-core",
    help: "\
Usage: cargo xtask mutants [--files GLOB]... [--sample N] [--seed S]

  --files GLOB   files to mutate, such as `phase.rs` or `runtime/core/src/pod/*.rs`
                 (default: restart, probes, termination and phase)
  --sample N     number of mutants to sample (default: 300)
  --seed S       seed for the sample (default: 1)

Each mutant takes a few seconds: husk-core is rebuilt in a copy of the repository,
and its fast tests run. Survivors are retried with every test of
husk-core, including the upstream test vectors.

Mutants that no test can catch are listed with the reason in runtime/core/mutants.txt.
The command fails if more than 5 % of the others survive, or if a listed one is caught.
Uses cargo-mutants, which is installed in the target directory if it is missing.",
    run: mutants,
};

/// Maximum percentage of surviving mutants.
const MAX_SURVIVING_PERCENT: usize = 5;

/// The files that are mutated by default: the logic for restarts, probes, termination and the pod phase.
const DEFAULT_FILES: &[&str] = &[
    "actions.rs",
    "actions/*.rs",
    "backoff.rs",
    "conditions.rs",
    "deletion.rs",
    "grace.rs",
    "phase.rs",
    "pod/termination.rs",
    "pod/observe.rs",
    "pod/probing.rs",
    "pod/slot.rs",
    "pod/starting.rs",
    "pod/stopping.rs",
    "pod/sync.rs",
    "prober.rs",
    "restart.rs",
    "signal.rs",
    "termination_order.rs",
];

fn mutants(mut arguments: Arguments) -> Result<()> {
    let mut files: Vec<String> = arguments.values_from_str("--files")?;
    let size = arguments.opt_value_from_str("--sample")?.unwrap_or(300);
    let seed = arguments.opt_value_from_str("--seed")?.unwrap_or(1);
    reject_extra_args(arguments)?;
    if files.is_empty() {
        files = DEFAULT_FILES.iter().map(|file| format!("runtime/core/src/{file}")).collect();
    }
    let listed = UncatchableMutants::parse(&fs::read_to_string(root().join(LIST))?)?;
    let tool = Tool::find_or_install(files)?;
    let all = tool.list()?;
    let sampled = sample(&all, seed, size);
    eprintln!("mutants: {} of {}, sampled with seed {seed}", sampled.len(), all.len());

    let mut outcomes = tool.run("fast", &tool::FAST, &all, &sampled)?;
    for (name, tests) in [("all", &tool::ALL), ("vectors", &tool::VECTORS)] {
        let alive: Vec<Mutant> =
            sampled.iter().filter(|mutant| outcomes.missed.contains(&mutant.name)).cloned().collect();
        if !alive.is_empty() {
            eprintln!("mutants: {} survived; retrying with the tests `{name}`", alive.len());
            outcomes.replace(tool.run(name, tests, &all, &alive)?);
        }
    }
    report(&sampled, &outcomes, &listed)
}

/// Number of mutants with each outcome.
#[derive(Clone, Copy, Default)]
struct Row {
    caught: usize,
    timeout: usize,
    unviable: usize,
    listed: usize,
    alive: usize,
}

impl Row {
    fn count<'a>(
        mutants: impl IntoIterator<Item = &'a Mutant>,
        outcomes: &Outcomes,
        listed: &UncatchableMutants,
    ) -> Self {
        let mut row = Self::default();
        for mutant in mutants {
            let count = if outcomes.timeout.contains(&mutant.name) {
                &mut row.timeout
            } else if outcomes.unviable.contains(&mutant.name) {
                &mut row.unviable
            } else if !outcomes.missed.contains(&mutant.name) {
                &mut row.caught
            } else if listed.contains(mutant) {
                &mut row.listed
            } else {
                &mut row.alive
            };
            *count += 1;
        }
        row
    }

    /// Returns the number of mutants that a test could have caught.
    fn catchable(self) -> usize {
        self.caught + self.timeout + self.alive
    }

    fn print(self, label: &str) {
        let Self { caught, timeout, unviable, listed, alive } = self;
        let sampled = self.catchable() + unviable + listed;
        println!("{label:<24} {sampled:>7} {caught:>7} {timeout:>7} {unviable:>8} {listed:>7} {alive:>7}");
    }
}

fn report(sampled: &[Mutant], outcomes: &Outcomes, listed: &UncatchableMutants) -> Result<()> {
    let mut files: BTreeMap<&str, Vec<&Mutant>> = BTreeMap::new();
    for mutant in sampled {
        files.entry(mutant.file.strip_prefix("runtime/core/src/").unwrap_or(&mutant.file)).or_default().push(mutant);
    }
    println!("\n{:<24} mutants  caught timeout unviable  listed   alive", "");
    for (file, mutants) in files {
        Row::count(mutants, outcomes, listed).print(file);
    }
    let sum = Row::count(sampled, outcomes, listed);
    sum.print("all");

    let survives = |mutant: &&Mutant| outcomes.missed.contains(&mutant.name);
    let (listed, others): (Vec<&Mutant>, Vec<&Mutant>) = sampled.iter().partition(|mutant| listed.contains(mutant));
    for mutant in others.into_iter().filter(survives) {
        println!("alive: {}", mutant.name);
    }
    println!("logs: {}", tool::output_dir().display());
    if let Some(mutant) = listed.into_iter().find(|mutant| !survives(mutant)) {
        bail!("a test catches a mutant that is listed in {LIST}; remove it: {}", mutant.id());
    }
    if sum.alive * 100 > sum.catchable() * MAX_SURVIVING_PERCENT {
        bail!(
            "{} of {} mutants survived, more than {MAX_SURVIVING_PERCENT} %: write tests for them, or list in {LIST} why none can catch them",
            sum.alive,
            sum.catchable()
        );
    }
    Ok(())
}
