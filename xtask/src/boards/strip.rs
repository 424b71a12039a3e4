//! Programs and modules without what only a debugger reads.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};

use super::Board;
use crate::run::run;
use crate::toolchain::Cross;

/// What is left of one: of a module for RISC-V a quarter, and the kernel would keep the rest in memory. A module loses Debian's signature
/// by it, which no kernel asks for without Secure Boot.
pub(super) fn strip(board: &Board, content: &[u8]) -> Result<Vec<u8>> {
    let gcc = Cross::find(&board.target).with_context(|| format!("no compiler for {}", board.target))?.gcc;
    let file = board.output().join("stripped");
    fs::write(&file, content)?;
    let mut strip = Command::new(gcc.replace("gcc", "strip"));
    run(strip.args(["--strip-unneeded", "-R", ".BTF", "-R", ".BTF.base", "-R", ".note.gnu.build-id"]).arg(&file))?;
    let left = fs::read(&file)?;
    fs::remove_file(file)?;
    Ok(left)
}
