//! Benchmarks compiled programs under each kind of metering, and as native code.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::run::{cargo, root, run, run_quietly, target_dir};
use crate::setup;
use crate::toolchain::{Toolchain, WASIP1};

/// Returns the manifest of the programs, which are a separate workspace.
pub(crate) fn manifest() -> PathBuf {
    root().join("tests/compute/Cargo.toml")
}

/// Runs clippy on the programs.
pub(crate) fn clippy() -> Result<()> {
    run(for_programs(cargo(), "clippy").args(["--all-targets", "--", "-D", "warnings"]))
}

/// Builds the programs and the example that runs them, and prints the results.
pub(super) fn measure(rounds: usize) -> Result<()> {
    setup::targets(&[WASIP1])?;
    let wasm_cargo = Toolchain::require(WASIP1)?.cargo(WASIP1);
    run_quietly(for_programs(wasm_cargo, "build").args(["--release", "--lib", "--target", WASIP1]))?;
    run_quietly(for_programs(cargo(), "build").args(["--release", "--bin", "native"]))?;
    // With `--workspace`, wasmtime has the same features as in the other sections and is compiled only once.
    run_quietly(cargo().args(["build", "--release", "--workspace", "--example", "compute"]))?;
    println!("\ncompute");
    run(Command::new(target_dir().join("release/examples/compute"))
        .arg(build_dir().join(WASIP1).join("release/husk_compute.wasm"))
        .arg(build_dir().join("release/native"))
        .arg(rounds.to_string()))
}

fn for_programs(mut cargo: Command, subcommand: &str) -> Command {
    cargo.args([subcommand, "--manifest-path"]).arg(manifest()).arg("--target-dir").arg(build_dir());
    cargo
}

fn build_dir() -> PathBuf {
    target_dir().join("compute")
}
