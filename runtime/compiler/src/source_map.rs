//! Finds the source lines of compiled code in the DWARF sections of its module.
//!
//! wasmtime reports positions in the binary that it has compiled, and DWARF describes the one before Husk's rewrites. The
//! rewrites are deterministic, so they are repeated here. They keep the index of each function. The meter records where it
//! moves each instruction. The other rewrites only insert or replace a few instructions, which a diff detects.

use std::collections::HashMap;
use std::convert::Infallible;
use std::ops::Range;

use addr2line::gimli::{Dwarf, EndianSlice, LittleEndian};
use husk_meter::Origins;
use similar::{Algorithm, DiffOp};
use wasmparser::{BinaryReader, FunctionBody, Parser, Payload};

use crate::binary::has_line_numbers;
use crate::names::{demangle, printable};
use crate::settings::Preemption;
use crate::target::Target;

/// Maximum number of inlined functions that are reported for one instruction.
const MAX_INLINED: usize = 32;

type Context<'a> = addr2line::Context<EndianSlice<'a, LittleEndian>>;

/// An instruction of compiled code, as a frame of a backtrace describes it.
#[derive(Clone, Copy, Debug)]
pub struct Instruction {
    /// Position of the function's body in the compiled binary.
    pub body: usize,
    /// Offset of the instruction in the body.
    pub offset: usize,
}

/// A function in the source code, and a line in it.
#[derive(Clone, Debug)]
pub struct SourceFrame {
    /// The demangled name of the function.
    pub function: Option<String>,
    /// `FILE:LINE:COLUMN`, as far as it is known.
    pub location: Option<String>,
}

/// The debug information of a module or component, for the code that this machine compiles from it.
pub struct SourceMap {
    original: Binary,
    /// The binary after all rewrites but metering.
    rewritten: Binary,
    /// The modules of the compiled binary.
    compiled: Vec<Module>,
    /// The meter's changes, if the code counts its own fuel.
    origins: Option<Origins>,
}

struct Binary {
    bytes: Vec<u8>,
    modules: Vec<Module>,
}

/// The positions of the parts of a core module that has code.
#[derive(Default)]
struct Module {
    /// Start of the code section's content, to which DWARF's addresses are relative.
    code: usize,
    bodies: Vec<Range<usize>>,
    debug_sections: HashMap<String, Range<usize>>,
}

impl SourceMap {
    /// Reads a binary that has been compiled with `preemption`. Returns `None` if it has no line numbers.
    pub fn new(binary: Vec<u8>, preemption: Preemption) -> Option<Self> {
        if !has_line_numbers(&binary) {
            return None;
        }

        let lowered = crate::lower_atomics(&binary).ok()?;
        let rewritten = crate::compile::rewrite(&lowered, Target::here()).ok()?.unwrap_or_else(|| lowered.to_vec());
        let (compiled, origins) = match preemption {
            Preemption::HuskFuel => {
                let (metered, origins) = Origins::instrument(&rewritten).ok()?;
                (modules(&metered), Some(origins))
            }
            Preemption::WasmtimeFuel | Preemption::Epochs => (modules(&rewritten), None),
        };
        Some(Self { original: Binary::new(binary), rewritten: Binary::new(rewritten), compiled, origins })
    }

    /// Returns the source frames of each instruction: the inlined functions, innermost first, and then the function that
    /// contains them. The list is empty for an instruction without valid debug information.
    pub fn locate(&self, instructions: impl Iterator<Item = Option<Instruction>>) -> Vec<Vec<SourceFrame>> {
        let mut contexts = HashMap::new();
        let mut locate = |instruction: Instruction| {
            let (index, position) = self.original_position(instruction)?;
            let module = &self.original.modules[index];
            let context = contexts.entry(index).or_insert_with(|| self.context(module)).as_ref()?;
            source_frames(context, (position - module.code) as u64)
        };
        instructions.map(|instruction| instruction.and_then(&mut locate).unwrap_or_default()).collect()
    }

    /// Returns the index of an instruction's module and its position in the original binary, or `None` for a function
    /// that a rewrite has added.
    fn original_position(&self, instruction: Instruction) -> Option<(usize, usize)> {
        let (module, function) = self.compiled.iter().enumerate().find_map(|(index, module)| {
            Some((index, module.bodies.binary_search_by_key(&instruction.body, |body| body.start).ok()?))
        })?;
        let original = self.original.modules.get(module)?.bodies.get(function)?;
        let rewritten = self.rewritten.modules.get(module)?.bodies.get(function)?;

        let position = match &self.origins {
            Some(origins) => origins.position(rewritten.start, instruction.offset)?,
            None => rewritten.start + instruction.offset,
        };

        let (old_positions, old) = self.original.instructions(original)?;
        let (new_positions, new) = self.rewritten.instructions(rewritten)?;
        let index = new_positions.partition_point(|start| *start <= position).saturating_sub(1);
        Some((module, *old_positions.get(index_before_edits(&old, &new, index)?)?))
    }

    fn context(&self, module: &Module) -> Option<Context<'_>> {
        let Ok(dwarf) = Dwarf::load(|section| {
            let range = module.debug_sections.get(section.name()).cloned().unwrap_or_default();
            Ok::<_, Infallible>(EndianSlice::new(&self.original.bytes[range], LittleEndian))
        });
        Context::from_dwarf(dwarf).ok()
    }
}

impl Binary {
    fn new(bytes: Vec<u8>) -> Self {
        Self { modules: modules(&bytes), bytes }
    }

    /// Returns the positions and the encodings of a function's instructions.
    fn instructions(&self, body: &Range<usize>) -> Option<(Vec<usize>, Vec<&[u8]>)> {
        let body = FunctionBody::new(BinaryReader::new(&self.bytes[body.clone()], body.start));
        let mut reader = body.get_operators_reader().ok()?;

        let mut positions = Vec::new();
        let mut encodings = Vec::new();
        while !reader.eof() {
            let (_, start) = reader.read_with_offset().ok()?;
            positions.push(start);
            encodings.push(&self.bytes[start..reader.original_position()]);
        }
        Some((positions, encodings))
    }
}

/// Returns the core modules of a valid binary that have code.
fn modules(binary: &[u8]) -> Vec<Module> {
    let mut modules = Vec::new();
    let mut current = Module::default();
    for payload in Parser::new(0).parse_all(binary).map_while(Result::ok) {
        match payload {
            Payload::Version { .. } => current = Module::default(),
            Payload::CodeSectionStart { range, .. } => current.code = range.start,
            Payload::CodeSectionEntry(body) => current.bodies.push(body.range()),
            Payload::CustomSection(section) if section.name().starts_with(".debug_") => {
                current.debug_sections.insert(section.name().to_owned(), section.data_offset()..section.range().end);
            }
            Payload::End(_) if !current.bodies.is_empty() => modules.push(std::mem::take(&mut current)),
            _ => {}
        }
    }
    modules
}

/// Returns the index in `old` of the instruction that has become `new[index]`. An inserted instruction counts as the next
/// original one.
fn index_before_edits(old: &[&[u8]], new: &[&[u8]], index: usize) -> Option<usize> {
    let edits = similar::capture_diff_slices(Algorithm::Myers, old, new);
    let edit = edits.iter().find(|edit| edit.new_range().contains(&index))?;

    let within = match *edit {
        DiffOp::Equal { new_index, .. } => index - new_index,
        DiffOp::Replace { new_index, old_len, .. } => (index - new_index).min(old_len - 1),
        DiffOp::Insert { .. } | DiffOp::Delete { .. } => 0,
    };
    Some(edit.old_range().start + within)
}

fn source_frames(context: &Context<'_>, address: u64) -> Option<Vec<SourceFrame>> {
    let mut frames = context.find_frames(address).skip_all_loads().ok()?;

    let mut found = Vec::new();
    while let Some(frame) = frames.next().ok()? {
        let function = frame.function.and_then(|function| Some(demangle(&function.raw_name().ok()?)));
        // The containing function comes last, and must stay.
        found.truncate(MAX_INLINED);
        found.push(SourceFrame { function, location: frame.location.as_ref().and_then(format_location) });
    }
    Some(found)
}

fn format_location(location: &addr2line::Location<'_>) -> Option<String> {
    let file = printable(location.file?);
    Some(match (location.line, location.column) {
        (None, _) => file,
        (Some(line), None | Some(0)) => format!("{file}:{line}"),
        (Some(line), Some(column)) => format!("{file}:{line}:{column}"),
    })
}
