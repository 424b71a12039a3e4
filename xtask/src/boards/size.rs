//! Estimates the size of `husk` on the board with the tightest budget, without compiling it.
//!
//! The estimate scales the last measurement by the amount of source code. Only the board's build and tests are exact.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use serde::Deserialize;

use super::board::{Board, boards_dir, read};
use super::husk::Program;
use crate::sbom::linked_crates;

const BOARD: &str = "virt-aarch64";

/// The last measurement of the board. `measured.toml` documents each value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Measured {
    binary: u64,
    footprint: u64,
    source: u64,
    dependencies: usize,
}

impl Measured {
    /// Returns the footprint that follows from other sources, unless it is unknown or exceeds the budget.
    fn estimate(&self, source: u64, dependencies: usize, budget: u64) -> Result<u64> {
        ensure!(dependencies <= self.dependencies, "husk has new dependencies of unknown size");

        let footprint = self.footprint + self.binary * source / self.source - self.binary;
        ensure!(footprint <= budget, "the estimated footprint of {footprint} bytes exceeds the budget of {budget}");
        Ok(footprint)
    }
}

/// Fails if the board may have outgrown its budget since it was measured.
pub(crate) fn check() -> Result<()> {
    let board = Board::find(BOARD)?;
    let budget =
        board.budget.running.as_ref().and_then(|running| running.footprint).context("budget.toml has no footprint")?;
    let file = boards_dir().join(BOARD).join("measured.toml");
    let measured: Measured = read(&file)?;

    let crates = linked_crates(&board.target, &Program::Husk.for_sbom(&board))?;
    let dependencies = crates.values().filter(|dir| dir.is_none()).count();
    let source = crates.values().flatten().map(|dir| source_bytes(&dir.join("src"))).sum::<Result<u64>>()?;
    eprintln!("size: source = {source}, dependencies = {dependencies}");

    let footprint = measured.estimate(source, dependencies, budget).map_err(|cause| {
        anyhow!("{BOARD}: {cause}; remove code, or measure the board again as {} describes", file.display())
    })?;
    eprintln!("size: {BOARD}: an estimated footprint of {footprint} of {budget} bytes");
    Ok(())
}

/// Returns the amount of Rust code in a file or a directory, without modules named `tests`.
fn source_bytes(path: &Path) -> Result<u64> {
    if path.file_stem().is_some_and(|name| name == "tests") {
        Ok(0)
    } else if path.is_dir() {
        path.read_dir()?.map(|entry| source_bytes(&entry?.path())).sum()
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        Ok(code_bytes(&fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?))
    } else {
        Ok(0)
    }
}

fn code_bytes(text: &str) -> u64 {
    let code = text.split_once("\n#[cfg(test)]\nmod tests {").map_or(text, |(code, _)| code);
    code.lines().map(str::trim).filter(|line| !line.starts_with("//")).map(|line| line.len() as u64).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_beyond_the_budget_and_new_dependencies_fail() {
        let measured = Measured { binary: 1000, footprint: 1200, source: 500, dependencies: 7 };
        assert_eq!(measured.estimate(450, 6, 1300).ok(), Some(1100));
        assert_eq!(measured.estimate(550, 7, 1300).ok(), Some(1300));
        assert!(measured.estimate(551, 7, 1300).is_err());
        assert!(measured.estimate(500, 8, 1300).is_err());
    }

    #[test]
    fn comments_and_tests_do_not_count() {
        assert_eq!(code_bytes("/// Text.\n    mod a;\n\n#[cfg(test)]\nmod tests {\n    fn b() {}\n}\n"), 6);
    }
}
