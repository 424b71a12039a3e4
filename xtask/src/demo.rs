//! `cargo xtask demo`: builds `husk` in a fresh checkout and runs a pod.

use std::process::Command;

use anyhow::{Context, Result};
use pico_args::Arguments;

use crate::run::{build, line, root, run};
use crate::toolchain::{Toolchain, WASIP2};
use crate::{Task, guests, setup};

pub(crate) const TASK: Task = Task {
    name: "demo",
    summary: "Run a pod (init container, sidecar, app) through its whole lifecycle",
    help: "\
Usage: cargo xtask demo [OPTIONS OF husk run]

Sets up what is missing, compiles husk with its built-in images, and runs
examples/pods/demo.yaml in the foreground. Ctrl-C stops the pod as `kubectl delete`
would. A second Ctrl-C shortens the grace period, and a third kills the containers.",
    run: demo,
};

/// Manifest of the demo pod.
const POD: &str = "examples/pods/demo.yaml";

fn demo(arguments: Arguments) -> Result<()> {
    setup::targets(&[WASIP2])?;
    // The build script of husk compiles the built-in images beside the other crates, but only with a prebuilt target.
    if !matches!(Toolchain::require(WASIP2)?, Toolchain::InUse) {
        guests::build_named(&guests::BUILT_IN.lines().collect::<Vec<_>>())?;
    }

    eprintln!("demo: building husk (10 to 20 minutes on two cores the first time, because it includes a compiler)");
    let mut husk = Command::new(build("husk")?);
    husk.current_dir(root()).arg("run").args(arguments.finish()).arg(POD);
    eprintln!("demo: {}", line(&husk));
    run(&mut husk).context("the demo's pod did not succeed")
}
