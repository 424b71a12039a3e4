//! Separates the part of a module that is compiled for a board from the facts that stay on its gateway.

use anyhow::{Context as _, Result, anyhow};
use husk_engine::{demangle, lower_atomics};
use wasmparser::{KnownCustom, Name, NameSectionReader, Operator, Parser, Payload};

/// Maximum number of functions of a valid module. The name section is not validated.
const MAX_FUNCTIONS: usize = 1_000_000;

#[derive(Default)]
pub(super) struct Outline {
    /// The module without atomic instructions and custom sections.
    pub(super) stripped: Vec<u8>,
    /// The demangled names of the functions, by their indices. A missing one is empty.
    pub(super) names: Vec<String>,
    /// Whether any function has `memory.grow`.
    pub(super) can_grow: bool,
}

impl Outline {
    pub(super) fn new(binary: &[u8]) -> Result<Self> {
        // Lowering appends functions, which can trap.
        let lowered = lower_atomics(binary).map_err(|error| anyhow!("{error}"))?;
        let mut outline = Self::default();

        for payload in Parser::new(0).parse_all(&lowered) {
            match payload? {
                Payload::Version { range, .. } => outline.stripped.extend(&lowered[range]),
                Payload::CustomSection(section) => {
                    if let KnownCustom::Name(names) = section.as_known() {
                        outline.read_names(names);
                    }
                }
                Payload::CodeSectionEntry(body) => {
                    for operator in body.get_operators_reader()? {
                        outline.can_grow |= matches!(operator?, Operator::MemoryGrow { .. });
                    }
                }
                other => {
                    let Some((id, range)) = other.as_section() else { continue };
                    let content = lowered.get(range).context("it is truncated")?;
                    // postcard writes lengths in LEB128, as WebAssembly does.
                    outline.stripped.extend(postcard::to_allocvec(&(id, content))?);
                }
            }
        }
        Ok(outline)
    }

    /// Reads the names up to the first malformed one.
    fn read_names(&mut self, section: NameSectionReader<'_>) {
        for subsection in section.map_while(Result::ok) {
            let Name::Function(functions) = subsection else { continue };
            for function in functions.into_iter().map_while(Result::ok) {
                let index = function.index as usize;
                if index < MAX_FUNCTIONS {
                    self.names.resize(self.names.len().max(index + 1), String::new());
                    self.names[index] = demangle(function.name);
                }
            }
        }
    }
}
