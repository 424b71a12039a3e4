//! `cargo xtask sim`: simulates random pod lifecycles in virtual time and checks invariants.

use std::ffi::OsString;
use std::process::Command;

use anyhow::Result;

use crate::Task;
use crate::run::{build, build_for_long_run, root, run, target_dir};

pub(crate) const TASK: Task = Task {
    name: "sim",
    summary: "Simulate random pod lifecycles and check the invariants at every step",
    help: "\
Usage: cargo xtask sim [--steps N] [--seed S] [--long] [--threads N]

Runs consecutive seeds, starting at S (default: 1), until N steps have been simulated
(default: 10 million; --long: a billion, with the simulator optimised). Prints event counts and the step rate.

If an invariant is violated, the pods and the scenario are shrunk to a minimal case and
written to sim/SEED in the target directory, as files that `husk simulate` can replay.
Seeds are deterministic: `cargo xtask sim --seed SEED` repeats a run.",
    run: |arguments| sim(&arguments.finish()),
};

pub(crate) fn sim(arguments: &[OsString]) -> Result<()> {
    let is_long = arguments.iter().any(|argument| argument == "--long");
    let mut simulator = Command::new(if is_long { build_for_long_run("husk-sim", "sim")? } else { build("sim")? });
    simulator.current_dir(root()).arg("--out").arg(target_dir().join("sim")).args(arguments);
    run(&mut simulator)
}
