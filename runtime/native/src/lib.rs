//! Translates the Pulley bytecode that wasmtime has compiled for a 32-bit machine to native code, through C and clang.
//! `docs/dev/design-decisions.md` explains the design.
//!
//! The result is again compiled code of wasmtime, and needs no change to it or to its interpreter: the bytecode of a
//! translated function calls the native code in the way in which it would call the host.
//!
//! | Module | Step |
//! |---|---|
//! | `artifact`, `decode` | Read the functions, their signatures and their instructions |
//! | `semantics` | Express one instruction in C |
//! | `flow` | Decides whether a function can be translated, and what it needs |
//! | `select` | Choose functions if space is short |
//! | `emit`, `clang` | Write and compile the C |
//! | `glue` | Write the bytecode and the tables that join both sides |

#![forbid(unsafe_code)]

mod artifact;
mod clang;
mod decode;
mod emit;
mod flow;
mod glue;
mod registers;
mod select;
mod semantics;

use std::collections::{BTreeMap, BTreeSet};

use self::artifact::Artifact;
use self::flow::Plan;
use self::glue::Glue;

/// The last bytes of the text of a translated module.
pub const MARK: [u8; 8] = *b"HUSKNAT1";

/// The processor that runs the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cpu {
    /// Armv7-A with VFPv3-D16, under Linux.
    Armv7,
    /// Cortex-M4F and its successors, which compute in single precision.
    CortexM,
    /// RV32IMAC.
    Riscv32,
}

/// The reason why nothing was translated.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A program is not installed.
    #[error(
        "--native needs clang and ld.lld 14 or newer, but `{0}` is missing: install both, or build without --native"
    )]
    Missing(&'static str),
    /// A program has failed.
    #[error("`{program}` cannot build the native code; it must be version 14 or newer, with Arm and RISC-V: {output}")]
    Failed {
        /// Its name.
        program: &'static str,
        /// The start of its messages.
        output: String,
    },
    /// A temporary file cannot be used.
    #[error("cannot write the native code to a temporary directory: {0}")]
    Io(#[from] std::io::Error),
    /// The input is not what this version of wasmtime writes.
    #[error("cannot translate the compiled code: {0}")]
    Unexpected(&'static str),
}

/// The result of a translation.
pub struct Translation {
    /// The compiled module or component.
    pub code: Vec<u8>,
    /// The number of its functions that are native.
    pub native: usize,
    /// The number of those that the interpreter runs, by the reason.
    pub interpreted: BTreeMap<&'static str, usize>,
}

/// Returns whether compiled code has functions that [`translate`] has made native.
pub fn is_translated(code: &[u8]) -> bool {
    artifact::section(code, ".text").is_ok_and(|text| text.ends_with(&MARK))
}

/// Translates the output of wasmtime for `pulley32`. It grows by at most `room` bytes.
pub fn translate(code: &[u8], cpu: Cpu, room: usize) -> Result<Translation, Error> {
    let artifact = Artifact::parse(code)?;
    let mut interpreted = BTreeMap::new();
    let mut plans = BTreeMap::new();
    for function in artifact.functions.values().filter(|function| function.is_wasm()) {
        match Plan::new(&artifact, function, cpu) {
            Ok(plan) => drop(plans.insert(function.start, plan)),
            Err(reason) => *interpreted.entry(reason).or_default() += 1,
        }
    }

    // Each round takes fewer functions than the last.
    let mut chosen: BTreeSet<u32> = plans.keys().copied().collect();
    let mut result = code.to_vec();
    while !chosen.is_empty() {
        let selection: BTreeMap<_, _> = chosen.iter().map(|start| (*start, &plans[start])).collect();
        let glue = Glue::new(&artifact, &selection);
        let built = clang::build(cpu, &glue, &emit::units(&selection))?;

        if !built.oversized.is_empty() {
            plans.retain(|start, _| !built.oversized.contains(start));
            chosen.retain(|start| plans.contains_key(start));
            *interpreted.entry("it needs too much of the native stack").or_default() += built.oversized.len();
            continue;
        }

        let translated = glue.finish(cpu, &built)?;
        let growth = translated.len().saturating_sub(code.len());
        if growth <= room {
            result = translated;
            break;
        }
        chosen = select::most_valuable(&selection, &built.sizes, growth - room);
    }

    interpreted.extend(Some(("there is no room", plans.len() - chosen.len())).filter(|(_, count)| *count > 0));
    Ok(Translation { code: result, native: chosen.len(), interpreted })
}

impl std::fmt::Display for Translation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} of {} functions are native",
            self.native,
            self.native + self.interpreted.values().sum::<usize>()
        )?;
        self.interpreted.iter().try_for_each(|(reason, count)| write!(f, "; {count} not, because {reason}"))
    }
}
