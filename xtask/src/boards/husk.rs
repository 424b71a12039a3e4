//! Builds husk for a board: cross-compiled, static, and without the features that a board does not need.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use super::Board;
use super::cross::Cross;
use super::strip::strip;
use crate::run::{run_quietly, target_dir};
use crate::small;

/// The Cargo profile for board builds.
const PROFILE: &str = "board";

/// Feature set of a board's husk binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flavour {
    /// Runs only precompiled code from signed bundles.
    RunOnly,
    /// Also compiles modules and pulls images.
    WithCompiler,
}

/// Builds the binary, checks it against the size budget, and returns its path.
pub(super) fn build(board: &Board, flavour: Flavour) -> Result<PathBuf> {
    // The Cargo feature `terse` compiles out log messages below `info`, to save space. `compile` adds the Wasm compiler
    // and `pull` the registry client.
    let (features, budget) = match flavour {
        Flavour::RunOnly => ("terse", board.budget.run_only),
        Flavour::WithCompiler => ("terse,compile,pull", board.budget.with_compiler),
    };
    // Use one target directory per target: Cargo locks the whole directory, and boards are built in parallel.
    let builds = target_dir().join("boards").join(&board.target);
    let cross = Cross::find(&board.target)?;
    let libc = cross.libc()?;
    // A board has no shared libraries.
    let mut flags = vec!["-Ctarget-feature=+crt-static", "-Crelocation-model=static"];
    flags.extend(libc.rustc.iter().map(String::as_str));
    flags.extend(cross.flags);
    let mut build = small::cargo_for("rustc", &board.target, "std,panic_abort", &flags)?;
    build.env("TARGET_CC", cross.gcc);
    build.env("TARGET_CFLAGS", format!("{} -fno-asynchronous-unwind-tables", libc.gcc));
    build.args(["--package", "husk", "--bin", "husk", "--no-default-features", "--features", features]);
    build.args(["--profile", PROFILE, "--target-dir"]).arg(&builds);
    // A copy is stripped below. The original keeps its symbols for debugging.
    build.args(["--", "-Cstrip=none", "-Clink-arg=-lgcc"]);
    build.args(small::FINAL_FLAGS).args(cross.final_flags);
    run_quietly(&mut build).with_context(|| format!("husk for {}", board.target))?;
    let program = board.output().join("husk");
    let built = builds.join(&board.target).join(PROFILE).join("husk");
    fs::write(&program, strip(board, &fs::read(built)?)?)?;
    let bytes = fs::metadata(&program)?.len();
    ensure!(
        bytes <= budget,
        "{}: {bytes} bytes, but the budget.toml of {} allows only {budget}",
        program.display(),
        board.name
    );
    Ok(program)
}
