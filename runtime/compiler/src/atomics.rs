//! Lowers atomic instructions to ordinary ones.
//!
//! A guest has one thread and no shared memory, so nothing can observe an operation halfway. Lowering also serves
//! Pulley, which has no atomic instructions, and leaves the features that compiled code records unchanged.
//!
//! Each instruction becomes a call to an added function, padded to the same length, so that all other instructions keep
//! their offsets in their functions. A shared memory stays as it is, and is rejected afterwards.

mod helper;
mod instruction;

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;

use wasm_encoder::{Encode as _, SectionId};
use wasmparser::types::{Types, TypesRef};
use wasmparser::{BinaryReader, FunctionBody, Parser, Payload, ValidPayload, Validator, WasmFeatures};
use wasmtime::{Result, bail, ensure};

use self::helper::{Helper, Memory};
use self::instruction::{Atomic, PREFIX};
use crate::binary::{is_component, push_section, sections};
use crate::split::{appended, with_function_names};

/// Maximum nesting depth of components, far above what toolchains emit.
const MAX_NESTING: usize = 100;
/// Maximum number of functions in a module, as in the validator. An index below it fits into three bytes.
const MAX_FUNCTIONS: u32 = 1_000_000;
/// Length of the magic number and the version, in bytes.
const HEADER: usize = 8;

/// Start of the content of the custom section with the names.
const NAME_SECTION: &[u8] = b"\x04name";

const CALL: u8 = 0x10;
const NOP: u8 = 0x01;

/// Returns a module or component without atomic instructions. One that has none is returned unchanged.
///
/// # Errors
/// Fails if the binary has atomic instructions and is invalid or too large.
pub fn lower_atomics(binary: &[u8]) -> Result<Cow<'_, [u8]>> {
    if !has_atomics(binary) {
        return Ok(binary.into());
    }

    // An invalid module could refer to the added functions and become valid. The compiler decides which features are
    // allowed.
    Validator::new_with_features(WasmFeatures::all()).validate_all(binary)?;
    lower(binary, 0)
}

/// Returns whether any function has an atomic instruction. Malformed parts are left to the compiler.
fn has_atomics(binary: &[u8]) -> bool {
    Parser::new(0).parse_all(binary).map_while(Result::ok).any(|payload| match payload {
        Payload::CodeSectionEntry(body) => find_atomics(binary, &body).is_ok_and(|found| !found.is_empty()),
        _ => false,
    })
}

/// Returns the atomic instructions of a function, each with its position in `binary`.
fn find_atomics(binary: &[u8], body: &FunctionBody<'_>) -> wasmparser::Result<Vec<(Range<usize>, Atomic)>> {
    let mut found = Vec::new();
    if !binary[body.range()].contains(&PREFIX) {
        return Ok(found);
    }

    let mut operators = body.get_operators_reader()?;
    while !operators.eof() {
        let (_, start) = operators.read_with_offset()?;
        let range = start..operators.original_position();
        found.extend(Atomic::decode(&binary[range.clone()]).map(|atomic| (range, atomic)));
    }
    Ok(found)
}

/// Lowers a valid module or component.
fn lower(binary: &[u8], depth: usize) -> Result<Cow<'_, [u8]>> {
    const CORE_MODULE: u8 = 1;
    const COMPONENT: u8 = 4;

    ensure!(depth <= MAX_NESTING, "components are nested more than {MAX_NESTING} deep");
    if !is_component(binary) {
        return Ok(if has_atomics(binary) { lower_module(binary)?.into() } else { binary.into() });
    }

    let mut lowered = binary[..HEADER].to_vec();
    for (id, content) in sections(binary) {
        match id {
            CORE_MODULE | COMPONENT => push_section(&mut lowered, id, &lower(content, depth + 1)?),
            _ => push_section(&mut lowered, id, content),
        }
    }
    Ok(lowered.into())
}

fn lower_module(module: &[u8]) -> Result<Vec<u8>> {
    let (types, bodies) = parse(module)?;
    let mut helpers = Helpers { module: types.as_ref(), all: Vec::new(), indices: HashMap::new() };

    let mut patched = module.to_vec();
    for body in &bodies {
        for (range, atomic) in find_atomics(module, body)? {
            let bytes = &mut patched[range];
            bytes.fill(NOP);
            if let Atomic::Access(access) = atomic {
                let memory = Memory::new(helpers.module, access.memory);
                let misaligned = helpers.index_of(Helper::Misaligned(memory))?;
                let index = helpers.index_of(Helper::Access { access, memory, misaligned })?;
                // The shortest access has four bytes: the prefix, the opcode, the alignment and the offset.
                bytes[..4].copy_from_slice(&[CALL, index as u8 | 0x80, (index >> 7) as u8 | 0x80, (index >> 14) as u8]);
            }
        }
    }

    helpers.append_to(&patched)
}

/// Returns the index spaces and the function bodies of a core module.
fn parse(module: &[u8]) -> Result<(Types, Vec<FunctionBody<'_>>)> {
    let mut validator = Validator::new_with_features(WasmFeatures::all());
    let mut bodies = Vec::new();
    for payload in Parser::new(0).parse_all(module) {
        match validator.payload(&payload?)? {
            ValidPayload::Func(_, body) => bodies.push(body),
            ValidPayload::End(types) => return Ok((types, bodies)),
            ValidPayload::Ok | ValidPayload::Parser(_) => {}
        }
    }
    bail!("the module is truncated")
}

/// The functions that are added to a module, in order.
struct Helpers<'a> {
    module: TypesRef<'a>,
    all: Vec<Helper>,
    indices: HashMap<Helper, u32>,
}

impl Helpers<'_> {
    /// Returns the function index of a helper, and adds it if it is new.
    fn index_of(&mut self, helper: Helper) -> Result<u32> {
        let next = self.module.function_count() + self.all.len() as u32;
        let index = *self.indices.entry(helper).or_insert_with(|| {
            self.all.push(helper);
            next
        });

        ensure!(index < MAX_FUNCTIONS, "too many functions and distinct atomic instructions");
        Ok(index)
    }

    /// Returns the module with the types, declarations, bodies and names of the helpers.
    fn append_to(&self, module: &[u8]) -> Result<Vec<u8>> {
        let mut signatures: Vec<Vec<u8>> = Vec::new();
        let mut declarations = Vec::new();
        let mut bodies = Vec::new();
        let mut names = Vec::new();
        for (index, helper) in (self.module.function_count()..).zip(&self.all) {
            let signature = helper.signature();
            let position = signatures.iter().position(|known| *known == signature).unwrap_or_else(|| {
                signatures.push(signature);
                signatures.len() - 1
            });
            (self.module.core_type_count_in_module() + position as u32).encode(&mut declarations);
            helper.function().encode(&mut bodies);
            index.encode(&mut names);
            helper.name().as_str().encode(&mut names);
        }

        let count = self.all.len();
        let mut lowered = module[..HEADER].to_vec();
        let mut is_named = false;
        for (id, content) in sections(module) {
            let extended = match id {
                _ if id == SectionId::Type as u8 => Some(appended(content, signatures.len(), &signatures.concat())?),
                _ if id == SectionId::Function as u8 => Some(appended(content, count, &declarations)?),
                _ if id == SectionId::Code as u8 => Some(appended(content, count, &bodies)?),
                _ if id == SectionId::Custom as u8 && content.starts_with(NAME_SECTION) => {
                    is_named = true;
                    // Names are only for debugging, so a malformed name section is ignored.
                    with_names(content, count, &names).unwrap_or_default()
                }
                _ => None,
            };
            push_section(&mut lowered, id, extended.as_deref().unwrap_or(content));
        }

        // Only the name of a helper distinguishes its traps from those of other instructions.
        if !is_named && let Some(section) = with_names(NAME_SECTION, count, &names)? {
            push_section(&mut lowered, SectionId::Custom as u8, &section);
        }
        Ok(lowered)
    }
}

/// Returns a name section with `count` function names appended, even if it has had none.
fn with_names(section: &[u8], count: usize, names: &[u8]) -> Result<Option<Vec<u8>>> {
    const MODULE_NAME: u8 = 0;
    const FUNCTION_NAMES: u8 = 1;

    // The subsections are ordered by their IDs.
    let mut reader = BinaryReader::new(section, 0);
    reader.read_string()?;
    if section.get(reader.original_position()) == Some(&MODULE_NAME) {
        reader.read_u8()?;
        reader.read_reader()?;
    }

    let (before, rest) = section.split_at(reader.original_position());
    let missing: &[u8] = if rest.first() == Some(&FUNCTION_NAMES) { &[] } else { &[FUNCTION_NAMES, 1, 0] };
    Ok(with_function_names(&[before, missing, rest].concat(), count, names)?)
}
