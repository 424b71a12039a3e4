//! `cargo xtask deny`: applies `deny.toml` to the dependencies of every Cargo workspace.

use anyhow::{Result, ensure};

use crate::run::{root, run};
use crate::{Task, linter, reject_extra_args};

pub(crate) const TASK: Task = Task {
    name: "deny",
    summary: "Check the licences and sources of the dependencies with cargo-deny",
    help: "\
Usage: cargo xtask deny [--advisories]

Checks the licences, the banned crates and the sources in every workspace against deny.toml.

  --advisories   check for vulnerable and yanked crates instead; downloads the RustSec database

micromamba, mamba or conda installs cargo-deny into ~/.cache/husk.",
    run: |mut arguments| {
        let wants_advisories = arguments.contains("--advisories");
        reject_extra_args(arguments)?;
        if wants_advisories { cargo_deny(&["advisories"]) } else { check() }
    },
};

const VERSION: &str = "0.19.0";

/// The directories that have a `Cargo.lock`.
const WORKSPACES: [&str; 6] =
    [".", "boards/mcu", "examples/guests", "examples/languages/inference", "tests/compute", "tests/fuzz"];

/// Runs the checks whose result depends only on this checkout.
pub(crate) fn check() -> Result<()> {
    cargo_deny(&["licenses", "bans", "sources"])
}

fn cargo_deny(checks: &[&str]) -> Result<()> {
    let mut failed = Vec::new();
    for workspace in WORKSPACES {
        let mut deny = linter::command("cargo-deny", VERSION)?;
        deny.args(["--locked", "--manifest-path"]).arg(root().join(workspace).join("Cargo.toml"));
        deny.args(["check", "--config"]).arg(root().join("deny.toml")).args(checks);

        eprintln!("deny: {workspace}");
        if let Err(error) = run(&mut deny) {
            eprintln!("deny: {error:#}");
            failed.push(format!("{workspace}/Cargo.lock"));
        }
    }

    ensure!(
        failed.is_empty(),
        "cargo-deny failed for {}; update or replace the crates named above, or add an exception with its reason to \
         deny.toml",
        failed.join(", ")
    );
    Ok(())
}
