//! Strips debug information from binaries and kernel modules.

use std::fs;

use anyhow::Result;

use super::Board;
use super::cross::Cross;
use crate::run::run;

/// Returns the stripped file. A RISC-V module shrinks to a quarter, and the kernel would keep the rest in memory.
/// Stripping also removes Debian's module signature, which only Secure Boot requires.
pub(super) fn strip(board: &Board, content: &[u8]) -> Result<Vec<u8>> {
    let file = board.output().join("stripped");
    fs::write(&file, content)?;
    let mut strip = Cross::find(&board.target)?.tool("strip");
    run(strip.args(["--strip-unneeded", "-R", ".BTF", "-R", ".BTF.base", "-R", ".note.gnu.build-id"]).arg(&file))?;
    let stripped = fs::read(&file)?;
    fs::remove_file(file)?;
    Ok(stripped)
}
