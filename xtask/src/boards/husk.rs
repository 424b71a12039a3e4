//! Builds husk for a board: cross-compiled, static, and without the features that a board does not need.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use super::cross::Cross;
use super::strip::strip;
use super::{Board, call_order};
use crate::run::{run_quietly, target_dir};
use crate::sbom::{Features, Program};
use crate::small;

/// The Cargo profile for board builds.
const PROFILE: &str = "board";

/// Feature set of a board's husk binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flavour {
    /// Runs only precompiled code with a trusted signature.
    RunOnly,
    /// Also compiles modules.
    WithCompiler,
}

/// Builds the binary, checks it against the size budget, and returns its path.
pub(super) fn build(board: &Board, flavour: Flavour) -> Result<PathBuf> {
    let budget = match flavour {
        Flavour::RunOnly => board.budget.run_only,
        Flavour::WithCompiler => board.budget.with_compiler,
    };
    // Use one target directory per target: Cargo locks the whole directory, and boards are built in parallel.
    let build_dir = target_dir().join("boards").join(&board.target);
    let cross = Cross::find(&board.target)?;
    let libc = cross.libc()?;
    // A board has no shared libraries.
    let mut flags = vec!["-Ctarget-feature=+crt-static", "-Crelocation-model=static"];
    flags.extend(libc.rustc.iter().map(String::as_str));
    flags.extend(cross.flags);
    let mut cargo = small::cargo_for("rustc", &board.target, "std,panic_abort", &flags)?;
    cargo.env("TARGET_CC", cross.gcc);
    cargo.env("TARGET_CFLAGS", format!("{} -fno-asynchronous-unwind-tables", libc.gcc));
    cargo.args(["--package", "husk", "--bin", "husk", "--no-default-features", "--features", features(flavour)]);
    cargo.args(["--profile", PROFILE, "--target-dir"]).arg(&build_dir);
    // A copy is stripped below. The original keeps its symbols for debugging.
    cargo.args(["--", "-Cstrip=none", "-Clink-arg=-lgcc"]);
    cargo.arg(small::OUTLINE_ALL).args(small::FINAL_FLAGS).args(cross.final_flags);
    let link_inputs = board.target.starts_with("riscv64").then(|| build_dir.join(format!("link-{flavour:?}.tar")));
    cargo.args(link_inputs.iter().map(|archive| format!("-Clink-arg=--reproduce={}", archive.display())));
    run_quietly(&mut cargo).with_context(|| format!("husk for {}", board.target))?;
    let stripped_path = board.output().join("husk");
    let unstripped_path = build_dir.join(&board.target).join(PROFILE).join("husk");
    let unstripped = match link_inputs {
        Some(inputs) => call_order::relink(cross, &unstripped_path, &inputs)?,
        None => fs::read(unstripped_path)?,
    };
    fs::write(&stripped_path, strip(board, &unstripped)?)?;
    let bytes = fs::metadata(&stripped_path)?.len();
    ensure!(
        bytes <= budget,
        "{}: {bytes} bytes, but the budget.toml of {} allows only {budget}",
        stripped_path.display(),
        board.name
    );
    Ok(stripped_path)
}

/// Returns the package and the features of the binary, for the SBOM.
pub(super) fn program(flavour: Flavour) -> Program<'static> {
    Program { package: "husk", features: Features::Only(features(flavour)) }
}

fn features(flavour: Flavour) -> &'static str {
    // The Cargo feature `terse` compiles out log messages below `info`, to save space. `compile` adds the Wasm compiler.
    match flavour {
        Flavour::RunOnly => "terse,cluster,controllers,network,pull",
        Flavour::WithCompiler => "terse,cluster,controllers,network,compile,pull",
    }
}
