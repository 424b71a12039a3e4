//! `cargo xtask bench`: builds and starts the crate in `benchmarks`, which the other tasks do not have to compile.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context, Result};
use pico_args::Arguments;

use crate::Task;
use crate::run::{cargo, run_quietly, target_dir};

pub(crate) const TASK: Task = Task {
    name: "bench",
    summary: "Benchmark core events, start-up, memory per pod and the cost of fuel, with a release build",
    help: include_str!("../../benchmarks/src/usage.txt"),
    run: bench,
};

/// The name of the package and of its binary.
const PACKAGE: &str = "husk-benchmarks";
/// The profile of `cargo xtask`, in which the dependencies are already compiled.
const PROFILE: &str = "xtask";

fn bench(arguments: Arguments) -> Result<()> {
    run_quietly(cargo().args(["build", "--profile", PROFILE, "--package", PACKAGE]))?;

    let program = target_dir().join(PROFILE).join(PACKAGE);
    let error = Command::new(&program).args(arguments.finish()).exec();
    Err(error).with_context(|| format!("could not start {}", program.display()))
}
