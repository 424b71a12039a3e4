//! husk for a board: compiled for its processor, static, and without what a board has no use for.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::Board;
use super::strip::strip;
use crate::run::{output, run_quietly, target_dir};
use crate::toolchain::Toolchain;

/// The profile of the workspace that it is compiled with.
const PROFILE: &str = "board";

/// What a board's husk can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flavour {
    /// It runs code that comes in signed bundles.
    RunOnly,
    /// It compiles modules too, and pulls images.
    WithCompiler,
}

/// Compiles it, holds it to its budget, and says where it is.
pub(super) fn build(board: &Board, flavour: Flavour) -> Result<PathBuf> {
    let (features, budget) = match flavour {
        Flavour::RunOnly => ("terse", board.budget.run_only),
        Flavour::WithCompiler => ("terse,compile,pull", board.budget.with_compiler),
    };
    let builds = target_dir().join("boards/build");
    let mut build = Toolchain::require(&board.target)?.cargo(&board.target);
    build.args([
        "rustc",
        "--bin",
        "husk",
        "--profile",
        PROFILE,
        "--package",
        "husk",
        "--no-default-features",
        "--features",
        features,
    ]);
    build.args(["--target", &board.target, "--target-dir"]).arg(&builds);
    // It is stripped below: the one with names stays for who wants to look into it.
    build.args(["--", "-Cstrip=none"]);
    // What repeats itself in the machine code is looked for more than once.
    build.arg("-Cllvm-args=-machine-outliner-reruns=2");
    // Rust's own linker makes one of functions that are the same.
    let linkers = output(Command::new("rustc").args(["--print", "target-libdir"]))?;
    for word in [&format!("-B{linkers}/../bin/gcc-ld"), "-fuse-ld=lld", "-Wl,--icf=all,-O2,--build-id=none"] {
        build.arg(format!("-Clink-arg={word}"));
    }
    run_quietly(&mut build).with_context(|| format!("husk for {}", board.target))?;
    let program = board.output().join("husk");
    let built = builds.join(&board.target).join(PROFILE).join("husk");
    fs::write(&program, strip(board, &fs::read(built)?)?)?;
    let bytes = fs::metadata(&program)?.len();
    ensure!(
        bytes <= budget,
        "{}: {bytes} bytes, and the budget.toml of {} allows {budget}",
        program.display(),
        board.name
    );
    Ok(program)
}
