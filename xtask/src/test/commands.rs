//! The Cargo commands behind the steps.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use super::Tier;
use super::plan::{Part, Plan};
use crate::clippy::deny_warnings;
use crate::nextest::SYSTEM_TARGET;
use crate::run::{cargo, root, run, workspace};
use crate::sim::sim;
use crate::{boards, compute, fuzz, guests};

pub(super) fn simulate(tier: Tier) -> Result<()> {
    let steps = if tier == Tier::All { "10000000" } else { "1000000" };
    sim(&["--steps".into(), steps.into()])?;

    // The guests' tests include the short form.
    if tier == Tier::All {
        let arguments = ["--bin", "modbus", "--config", "profile.test.opt-level=1", "gateway::simulation"];
        run(native_guests("test").args(arguments).env("HUSK_SIM_READINGS", "1000000"))?;
    }
    Ok(())
}

pub(super) fn format() -> Result<()> {
    let manifests = [
        root().join("Cargo.toml"),
        fuzz::manifest(),
        compute::programs::manifest(),
        boards::mcu::manifest(),
        guests_manifest(),
    ];

    // In its root, Cargo formats every member of a workspace. `--all` would add the workspaces that it depends on.
    manifests
        .iter()
        .try_for_each(|manifest| run(cargo().args(["fmt", "--check"]).current_dir(manifest.with_file_name(""))))
}

pub(super) fn clippy(plan: &Plan) -> Result<()> {
    deny_warnings(workspace("build").arg("--all-targets"))?;
    if plan.part != Part::Quick {
        // `--all-targets` omits a target with `test = false`.
        deny_warnings(workspace("build").args(["--test", SYSTEM_TARGET]))?;
    }
    // Every target is built as a test, because the `main` of a microcontroller's guest does not link for this machine.
    deny_warnings(native_guests("build").args(["--tests", "--benches", "--examples"]))?;
    if plan.tier == Tier::All { compute::programs::lint() } else { Ok(()) }
}

pub(super) fn docs() -> Result<()> {
    const STRICT: (&str, &str) = ("RUSTDOCFLAGS", "-D warnings");
    // With `--examples`, cargo selects the same features as for `compat`, so the dependencies are checked once.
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
