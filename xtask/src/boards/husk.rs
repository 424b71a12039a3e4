//! husk for a board: compiled for its processor, static, and without what a board has no use for.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use super::Board;
use super::cross::Cross;
use super::strip::strip;
use crate::run::{run_quietly, target_dir};
use crate::small;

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
    // Cargo locks such a folder as a whole, and boards are built side by side.
    let builds = target_dir().join("boards").join(&board.target);
    let cross = Cross::find(&board.target)?;
    let libc = cross.libc()?;
    // A board has no libraries but what is brought there.
    let mut flags = vec!["-Ctarget-feature=+crt-static", "-Crelocation-model=static"];
    flags.extend(libc.rustc.iter().map(String::as_str));
    flags.extend(cross.flags);
    let mut build = small::cargo_for("rustc", &board.target, "std,panic_abort", &flags)?;
    build.env("TARGET_CC", cross.gcc);
    build.env("TARGET_CFLAGS", format!("{} -fno-asynchronous-unwind-tables", libc.gcc));
    build.args(["--package", "husk", "--bin", "husk", "--no-default-features", "--features", features]);
    build.args(["--profile", PROFILE, "--target-dir"]).arg(&builds);
    // It is stripped below: the one with names stays for who wants to look into it.
    build.args(["--", "-Cstrip=none", "-Clink-arg=-lgcc"]);
    build.args(small::AT_THE_END).args(cross.at_the_end);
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
