//! Splits bulk memory and table instructions into chunks, so that they can be preempted (TERM-04).
//!
//! A guest is preempted only at loops, calls and function entries. `memory.fill` and similar are single instructions
//! regardless of length, and can take seconds for gigabytes. Modules are therefore rewritten before compilation: an
//! instruction that may move more than [`CHUNK`] becomes a call to an added function that loops over chunks.
//!
//! Semantics are preserved. An out-of-bounds range traps before anything is written, and overlapping ranges are copied
//! correctly.

mod bulk;
mod mover;
mod spaces;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::ops::Range;

use wasm_encoder::{Encode, RawSection, ValType};
use wasmparser::{BinaryReader, CodeSectionReader, Operator, Validator, WasmFeatures};

use self::bulk::Bulk;
use self::mover::HelperGenerator;
use self::spaces::IndexSpaces;
use crate::binary::is_component;
use crate::target::Target;

/// Chunk size in bytes or table elements: small enough to add no latency, and large enough that the loop overhead is
/// negligible.
const CHUNK: u32 = 64 * 1024;

/// Maximum nesting depth of components, far above what toolchains emit.
const MAX_NESTING: usize = 100;

/// Maximum number of sections in a module or component, far above what toolchains emit.
const MAX_SECTIONS: usize = 1 << 20;

/// Parameters of the rewrite.
#[derive(Clone, Copy)]
struct SplitConfig {
    /// Chunk size.
    chunk: u32,
    /// Instructions whose length is known not to exceed this are left unchanged.
    threshold: u32,
}

/// Error returned when a binary cannot be rewritten.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SplitError {
    #[error(transparent)]
    Unreadable(#[from] wasmparser::BinaryReaderError),
    #[error("too many sections, types or functions")]
    TooLarge,
    #[error("components are nested more than {MAX_NESTING} deep")]
    TooDeep,
}

type Result<T, E = SplitError> = std::result::Result<T, E>;

/// Rewrites a module or component, or returns `None` if there is nothing to split. Every valid binary can be rewritten.
pub(crate) fn split(binary: &[u8], target: Target) -> Result<Option<Vec<u8>>> {
    // wasmtime 48 uses vector instructions for copies with a known length of 16 to 128 bytes, and Cranelift panics on
    // them for RV64GC, which has none. In the added functions the length is never known.
    let threshold = if target == Target::Riscv64 { 0 } else { CHUNK };
    let rewritten = split_by(binary, SplitConfig { chunk: CHUNK, threshold }, 0)?;
    if rewritten.is_some() {
        // Validate the original, because an invalid module could refer to the added functions and become valid. The
        // compiler decides which features are allowed.
        Validator::new_with_features(WasmFeatures::all()).validate_all(binary)?;
    }
    Ok(rewritten)
}

fn split_by(binary: &[u8], config: SplitConfig, depth: usize) -> Result<Option<Vec<u8>>> {
    if depth > MAX_NESTING {
        return Err(SplitError::TooDeep);
    }
    let mut reader = BinaryReader::new(binary, 0);
    let header = reader.read_bytes(8)?;
    let mut sections = Vec::new();
    while !reader.eof() {
        let id = reader.read_u8()?;
        let content = reader.read_reader()?.range();
        sections.push(Section { id, content: &binary[content], new: None });
        if sections.len() > MAX_SECTIONS {
            return Err(SplitError::TooLarge);
        }
    }
    match is_component(header) {
        true => split_component(&mut sections, config, depth)?,
        false => split_module(&mut sections, config)?,
    }
    if sections.iter().all(|section| section.new.is_none()) {
        return Ok(None);
    }
    let mut out = header.to_vec();
    for section in &sections {
        out.push(section.id);
        let data = section.new.as_deref().unwrap_or(section.content);
        RawSection { id: section.id, data }.encode(&mut out);
    }
    Ok(Some(out))
}

/// A section of a module or component.
struct Section<'b> {
    id: u8,
    content: &'b [u8],
    /// Replacement content, if the section was rewritten.
    new: Option<Vec<u8>>,
}

impl Section<'_> {
    const CORE_MODULE: u8 = 1;
    const COMPONENT: u8 = 4;

    const CUSTOM: u8 = 0;
    const TYPES: u8 = 1;
    const IMPORTS: u8 = 2;
    const FUNCTIONS: u8 = 3;
    const TABLES: u8 = 4;
    const MEMORIES: u8 = 5;
    const ELEMENTS: u8 = 9;
    const CODE: u8 = 10;
    const DATA: u8 = 11;
}

fn split_component(sections: &mut [Section<'_>], config: SplitConfig, depth: usize) -> Result<()> {
    for section in sections {
        if matches!(section.id, Section::CORE_MODULE | Section::COMPONENT) {
            section.new = split_by(section.content, config, depth + 1)?;
        }
    }
    Ok(())
}

fn split_module(sections: &mut [Section<'_>], config: SplitConfig) -> Result<()> {
    let mut spaces = IndexSpaces::default();
    for section in sections.iter() {
        spaces.read(section.id, section.content)?;
    }
    let mut helpers = Helpers::default();
    for section in sections.iter_mut().filter(|section| section.id == Section::CODE) {
        section.new = split_code(section.content, &spaces, &mut helpers, config)?;
    }
    if helpers.all.is_empty() {
        return Ok(());
    }
    let (mut types, mut functions, mut names) = (Vec::new(), Vec::new(), Vec::new());
    for (number, (bulk, params)) in helpers.all.iter().enumerate() {
        types.extend([FUNCTION_TYPE, params.len() as u8]);
        params.iter().for_each(|param| param.encode(&mut types));
        types.push(0);
        sum(spaces.types, number)?.encode(&mut functions);
        sum(spaces.functions, number)?.encode(&mut names);
        bulk.name().encode(&mut names);
    }
    let count = helpers.all.len();
    let mut is_named = false;
    for section in sections {
        match section.id {
            Section::TYPES => section.new = Some(appended(section.content, count, &types)?),
            Section::FUNCTIONS => section.new = Some(appended(section.content, count, &functions)?),
            // Names are only for debugging, so a malformed name section is ignored.
            Section::CUSTOM if !is_named => {
                section.new = with_function_names(section.content, count, &names).unwrap_or_default();
                is_named = section.new.is_some();
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns a section's content with `count` items appended.
pub(crate) fn appended(content: &[u8], count: usize, items: &[u8]) -> Result<Vec<u8>> {
    let mut reader = BinaryReader::new(content, 0);
    let before = reader.read_var_u32()?;
    let mut out = Vec::with_capacity(content.len() + items.len() + 5);
    sum(before, count)?.encode(&mut out);
    out.extend(&content[reader.original_position()..]);
    out.extend(items);
    Ok(out)
}

/// Returns the name section with function names appended, or `None` for any other custom section.
pub(crate) fn with_function_names(content: &[u8], count: usize, names: &[u8]) -> Result<Option<Vec<u8>>> {
    const FUNCTION_NAMES: u8 = 1;
    let mut reader = BinaryReader::new(content, 0);
    if reader.read_string()? != "name" {
        return Ok(None);
    }
    let mut out = content[..reader.original_position()].to_vec();
    while !reader.eof() {
        let id = reader.read_u8()?;
        let part = &content[reader.read_reader()?.range()];
        out.push(id);
        match id {
            FUNCTION_NAMES => appended(part, count, names)?.as_slice().encode(&mut out),
            _ => part.encode(&mut out),
        }
    }
    Ok(Some(out))
}

/// Returns the code section with bulk instructions replaced by calls and the helper functions appended, or `None` if
/// nothing was replaced.
fn split_code(
    content: &[u8],
    spaces: &IndexSpaces,
    helpers: &mut Helpers,
    config: SplitConfig,
) -> Result<Option<Vec<u8>>> {
    let reader = CodeSectionReader::new(BinaryReader::new(content, 0))?;
    let (count, mut at) = (reader.count(), reader.original_position());
    let mut bodies = Vec::new();
    // Offset up to which the input has been copied to `bodies`.
    let mut copied = at;
    for function in reader {
        let function = function?;
        let start = at;
        at = function.range().end;
        if let Some(body) = split_body(content, &function, spaces, helpers, config)? {
            bodies.extend(&content[copied..start]);
            body.as_slice().encode(&mut bodies);
            copied = at;
        }
    }
    if helpers.all.is_empty() {
        return Ok(None);
    }
    bodies.extend(&content[copied..]);
    for (bulk, params) in &helpers.all {
        HelperGenerator { bulk: *bulk, params: *params, chunk: config.chunk }.function().encode(&mut bodies);
    }
    let mut out = Vec::with_capacity(bodies.len() + 5);
    sum(count, helpers.all.len())?.encode(&mut out);
    out.extend(bodies);
    Ok(Some(out))
}

/// Returns a function body with bulk instructions replaced by calls, or `None` if nothing was replaced.
fn split_body(
    content: &[u8],
    function: &wasmparser::FunctionBody<'_>,
    spaces: &IndexSpaces,
    helpers: &mut Helpers,
    config: SplitConfig,
) -> Result<Option<Vec<u8>>> {
    let Range { start, end } = function.range();
    let (mut out, mut copied) = (Vec::new(), start);
    let mut operators = function.get_operators_reader()?;
    // A known length is a constant directly before the instruction. A branch target would put another operator in
    // between.
    let mut is_small = false;
    while !operators.eof() {
        let (operator, at) = operators.read_with_offset()?;
        if !is_small
            && let Some(bulk) = Bulk::from_operator(&operator)
            && let Some(params) = spaces.params(bulk, config.threshold)
        {
            out.extend(&content[copied..at]);
            out.push(CALL);
            sum(spaces.functions, helpers.index_of(bulk, params))?.encode(&mut out);
            copied = operators.original_position();
        }
        is_small = match operator {
            Operator::I32Const { value } => value.cast_unsigned() <= config.threshold,
            Operator::I64Const { value } => value.cast_unsigned() <= u64::from(config.threshold),
            _ => false,
        };
    }
    if copied == start {
        return Ok(None);
    }
    out.extend(&content[copied..end]);
    Ok(Some(out))
}

fn sum(count: u32, more: usize) -> Result<u32> {
    u32::try_from(more).ok().and_then(|more| count.checked_add(more)).ok_or(SplitError::TooLarge)
}

const CALL: u8 = 0x10;
const FUNCTION_TYPE: u8 = 0x60;

/// The added helper functions in order, with their parameter types.
#[derive(Default)]
struct Helpers {
    all: Vec<(Bulk, [ValType; 3])>,
    numbers: HashMap<Bulk, usize>,
}

impl Helpers {
    fn index_of(&mut self, bulk: Bulk, params: [ValType; 3]) -> usize {
        *self.numbers.entry(bulk).or_insert_with(|| {
            self.all.push((bulk, params));
            self.all.len() - 1
        })
    }
}
