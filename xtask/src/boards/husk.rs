//! Builds Husk's programs for a board: cross-compiled, static, and without the features that a board does not need.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use super::board::Optimization;
use super::cross::Cross;
use super::strip::strip;
use super::{Board, call_order, linker_lto, p256};
use crate::run::{run_quietly, target_dir};
use crate::sbom::{self, Features};
use crate::small;

/// The programs that an image contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flavour {
    /// Only `husk`, which then runs only precompiled code with a trusted signature.
    RunOnly,
    /// Also `husk-compiler`.
    WithCompiler,
}

/// A program of a board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Program {
    Husk,
    Compiler,
}

impl Flavour {
    pub(super) fn programs(self) -> &'static [Program] {
        match self {
            Self::RunOnly => &[Program::Husk],
            Self::WithCompiler => &[Program::Husk, Program::Compiler],
        }
    }
}

impl Program {
    /// Returns the name of the package and of its binary.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Husk => "husk",
            Self::Compiler => "husk-compiler",
        }
    }

    fn features(self, board: &Board) -> &'static str {
        match self {
            // `terse` compiles out log messages below `info`, to save space.
            Self::Husk if board.with_p3 => "terse,cluster,controllers,microcontrollers,network,pull,wasi-p3-runtime",
            Self::Husk => "terse,cluster,controllers,microcontrollers,network,pull",
            Self::Compiler if board.with_p3 => "wasi-p3",
            Self::Compiler => "compile",
        }
    }

    /// Returns the package and the features, for the SBOM.
    pub(super) fn for_sbom(self, board: &Board) -> sbom::Program<'static> {
        sbom::Program { package: self.name(), features: Features::Only(self.features(board)) }
    }

    /// Returns the path of the built program.
    pub(super) fn path(self, board: &Board) -> PathBuf {
        board.output().join(self.name())
    }

    /// Builds the program, and checks a fully optimised one without options against its size budget.
    pub(super) fn build(self, board: &Board) -> Result<()> {
        let path = self.path(board);
        let binary = strip(board, &self.link(board).with_context(|| format!("{} for {}", self.name(), board.target))?)?;
        fs::write(&path, &binary).with_context(|| format!("{}", path.display()))?;

        let budget = match self {
            Self::Husk => board.budget.run_only,
            Self::Compiler => board.budget.compiler,
        };
        ensure!(
            binary.len() as u64 <= budget || board.with_p3 || board.optimization == Optimization::Quick,
            "{}: {} bytes, but the budget.toml of {} allows only {budget}",
            path.display(),
            binary.len(),
            board.name
        );
        Ok(())
    }

    /// Returns the binary with its symbols. It also stays in the build directory, for debugging.
    fn link(self, board: &Board) -> Result<Vec<u8>> {
        // Use one target directory per target: Cargo locks the whole directory, and boards are built in parallel.
        let build_dir = target_dir().join("boards").join(&board.target);
        let profile = match board.optimization {
            Optimization::Full => "board",
            Optimization::Quick => "board-quick",
        };
        let cross = Cross::find(&board.target)?;
        let libc = cross.libc()?;

        // A board has no shared libraries.
        let mut flags = vec!["-Ctarget-feature=+crt-static", "-Crelocation-model=static"];
        flags.extend(libc.rustc.iter().map(String::as_str));
        flags.extend(cross.flags);
        if board.target.starts_with("armv7") && board.optimization == Optimization::Quick {
            // On 32-bit Arm, LLD merges functions of different objects although they refer to different constants.
            flags.push("-Clink-arg=--icf=none");
        }
        let mut cargo = small::cargo_for("rustc", &board.target, "std,panic_abort", &flags)?;
        cargo.env("TARGET_CC", cross.gcc);
        cargo.env("TARGET_CFLAGS", format!("{} -fno-asynchronous-unwind-tables", libc.gcc));
        cargo.args(["--package", self.name(), "--bin", self.name(), "--no-default-features"]);
        cargo.args(["--features", self.features(board), "--profile", profile, "--target-dir"]).arg(&build_dir);
        if self == Self::Husk && board.uefi().is_some() {
            cargo.args(["--features", "uefi"]);
        }
        if board.target.starts_with("armv7") {
            cargo.args(small::tail_calls(profile));
        }
        cargo.args(["--", "-Cstrip=none", "-Clink-arg=-lgcc"]).args(cross.link_flags);

        // These flags trade speed for size. The compiler is not kept in RAM, and pods wait for it.
        let is_shrunk = self == Self::Husk && board.optimization == Optimization::Full;
        if is_shrunk && linker_lto::is_used_for(&board.target) {
            cargo.args(linker_lto::flags()).args(p256::flags(cross.gcc, &build_dir)?);
        } else if is_shrunk {
            // Outlining everything would slow the interpreter of a 32-bit board down by 18 %.
            cargo.args((!board.target.starts_with("armv7")).then_some(small::OUTLINE_ALL));
            cargo.args(small::FINAL_FLAGS);
        }
        let link_inputs = (is_shrunk && board.target.starts_with("riscv64")).then(|| build_dir.join("link.tar"));
        cargo.args(link_inputs.iter().map(|archive| format!("-Clink-arg=--reproduce={}", archive.display())));
        run_quietly(&mut cargo)?;

        let linked = build_dir.join(&board.target).join(profile).join(self.name());
        match link_inputs {
            Some(inputs) => call_order::relink(cross, &linked, &inputs),
            None => Ok(fs::read(linked)?),
        }
    }
}
