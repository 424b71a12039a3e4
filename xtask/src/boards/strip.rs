//! Programs and modules without what only a debugger reads.

use std::fs;

use anyhow::Result;

use super::Board;
use super::cross::Cross;
use crate::run::run;

/// What is left of one: of a module for RISC-V a quarter, and the kernel would keep the rest in memory. A module loses Debian's signature
/// by it, which no kernel asks for without Secure Boot.
pub(super) fn strip(board: &Board, content: &[u8]) -> Result<Vec<u8>> {
    let file = board.output().join("stripped");
    fs::write(&file, content)?;
    let mut strip = Cross::find(&board.target)?.tool("strip");
    run(strip.args(["--strip-unneeded", "-R", ".BTF", "-R", ".BTF.base", "-R", ".note.gnu.build-id"]).arg(&file))?;
    let left = fs::read(&file)?;
    fs::remove_file(file)?;
    Ok(left)
}
