//! The Cargo commands behind the steps.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use super::Tier;
use crate::run::{cargo, run};
use crate::sim::sim;
use crate::{boards, compute, fuzz, guests};

pub(super) fn simulate(tier: Tier) -> Result<()> {
    let steps = if tier == Tier::All { "10000000" } else { "1000000" };
    sim(&["--steps".into(), steps.into()])
}

pub(super) fn format() -> Result<()> {
    run(cargo().args(["fmt", "--all", "--check"]))?;
    run(cargo().args(["fmt", "--check", "--manifest-path"]).arg(fuzz::manifest()))?;
    run(cargo().args(["fmt", "--check", "--manifest-path"]).arg(compute::programs::manifest()))?;
    run(cargo().args(["fmt", "--all", "--check", "--manifest-path"]).arg(boards::mcu::manifest()))?;
    run(cargo().args(["fmt", "--all", "--check", "--manifest-path"]).arg(guests_manifest()))
}

pub(super) fn clippy(tier: Tier) -> Result<()> {
    run(workspace("clippy").args(["--all-targets", "--", "-D", "warnings"]))?;
    run(native_guests("clippy").args(["--all-targets", "--", "-D", "warnings"]))?;
    if tier == Tier::All { compute::programs::lint() } else { Ok(()) }
}

pub(super) fn docs() -> Result<()> {
    const STRICT: (&str, &str) = ("RUSTDOCFLAGS", "-D warnings");
    // With `--examples`, cargo selects the same features as for clippy and checks no dependency again.
    run(workspace("doc").args(["--no-deps", "--lib", "--bins", "--examples"]).env(STRICT.0, STRICT.1))?;
    run(native_guests("doc").arg("--no-deps").env(STRICT.0, STRICT.1))
}

/// The guests are a separate workspace, because cargo compiles a workspace for one target.
pub(super) fn guests_manifest() -> PathBuf {
    guests::sources().join("Cargo.toml")
}

pub(super) fn guests_target_dir() -> PathBuf {
    guests::dir().join("build")
}

/// Returns a cargo command that compiles the guests for this machine.
pub(super) fn native_guests(subcommand: &str) -> Command {
    let mut command = workspace(subcommand);
    command.arg("--manifest-path").arg(guests_manifest()).arg("--target-dir").arg(guests_target_dir());
    command
}

/// Returns a cargo command for the whole workspace.
pub(super) fn workspace(subcommand: &str) -> Command {
    let mut command = cargo();
    command.args([subcommand, "--workspace"]);
    command
}
