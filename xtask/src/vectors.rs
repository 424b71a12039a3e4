//! `cargo xtask vectors`: compares Husk's functions with the recorded results of their Kubernetes counterparts.

use std::ffi::OsString;
use std::process::Command;

use anyhow::Result;

use crate::Task;
use crate::run::{build, root, run};

pub(crate) const TASK: Task = Task {
    name: "vectors",
    summary: "Compare Husk's decisions with the results of upstream's functions",
    help: "\
Usage: cargo xtask vectors [--show N] [FAMILY...]

Prints a table: per family (phase, backoff, ...), how many cases agree, and the first N
differences. All families if none is named. `cargo xtask vectors help` lists more.",
    run: |arguments| vectors(&arguments.finish()),
};

pub(crate) fn vectors(arguments: &[OsString]) -> Result<()> {
    let help = arguments.iter().any(|argument| argument == "help");
    let mut command = Command::new(build("vectors")?);
    command.current_dir(root());
    run(if help { command.arg("--help") } else { command.args(arguments) })
}
