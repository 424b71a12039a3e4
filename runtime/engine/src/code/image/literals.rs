//! Searches for imports and string literals in a module.
//!
//! A node without a compiler has no decoder for instructions, so the code is searched for the bytes of `i32.const`.
//! The results are evidence and not proof. Each search takes linear time.

use std::collections::BTreeMap;

use husk_compiler::binary::{core_modules, leb128, sections};

const IMPORT_SECTION: u8 = 2;
const CODE_SECTION: u8 = 10;
const DATA_SECTION: u8 = 11;
const I32_CONST: u8 = 0x41;

/// Maximum distance in the code between the address of a string and its length, in bytes.
const MAX_DISTANCE: usize = 16;
/// Maximum number of occurrences of a word that are examined in one core module.
const MAX_OCCURRENCES: usize = 4096;

/// Returns whether a module or component imports a function through which it can examine its arguments.
pub(crate) fn reads_arguments(binary: &[u8]) -> bool {
    let functions = ["args_get", "args_sizes_get", "get-arguments"];
    let imports = |module| functions.iter().any(|name| find(section(module, IMPORT_SECTION), name).next().is_some());
    core_modules(binary).into_iter().any(imports)
}

/// Returns whether the data of a module or component has a path below the relative path `dir`.
pub(crate) fn has_path_below(binary: &[u8], dir: &str) -> bool {
    core_modules(binary).into_iter().flat_map(segments).any(|(_, data)| is_path_below(data, dir))
}

/// Returns whether `text` contains a path below the relative path `dir`.
pub(crate) fn is_path_below(text: &[u8], dir: &str) -> bool {
    let is_whole_name = |at: usize| text[..at].last().is_none_or(|byte| !byte.is_ascii_alphanumeric());
    // The source paths in panic messages have directories of many names.
    let is_nested = |at: usize| matches!(text[..at], [.., b's', b'r', b'c', b'/']);
    find(text, &format!("{dir}/")).any(|at| is_whole_name(at) && !is_nested(at))
}

/// Returns whether a module or component has `word` as a whole string, and not only as part of a longer one.
pub(crate) fn has_literal(binary: &[u8], word: &str) -> bool {
    core_modules(binary).into_iter().any(|module| module_has_literal(module, word))
}

fn module_has_literal(module: &[u8], word: &str) -> bool {
    let is_boundary = |byte: Option<&u8>| byte.is_none_or(|byte| *byte == 0);

    // The addresses of the word, and whether a terminator follows it.
    let mut addresses = BTreeMap::new();
    let occurrences = segments(module).flat_map(|(start, data)| find(data, word).map(move |at| (start, data, at)));
    for (start, data, at) in occurrences.take(MAX_OCCURRENCES) {
        let is_terminated = is_boundary(data.get(at + word.len()));
        if is_terminated && is_boundary(data[..at].last()) {
            return true;
        }
        addresses.insert(start.wrapping_add(at), is_terminated);
    }

    // Compilers replace a comparison with a string of four bytes by one with a number.
    let number = <[u8; 4]>::try_from(word.as_bytes()).ok().map(|bytes| u32::from_le_bytes(bytes) as usize);
    let code = section(module, CODE_SECTION);
    constants(code).any(|(value, rest)| {
        let has_length = || constants(&rest[..rest.len().min(MAX_DISTANCE)]).any(|(length, _)| length == word.len());
        Some(value) == number || addresses.get(&value).is_some_and(|is_terminated| *is_terminated || has_length())
    })
}

/// Returns the operand of everything that looks like `i32.const`, with the code that follows it.
fn constants(code: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let operands = (1..).zip(code).filter(|(_, byte)| **byte == I32_CONST);
    operands.filter_map(|(mut offset, _)| Some((leb128(code, &mut offset)?, &code[offset..])))
}

/// Returns the address and the content of each data segment. An address that is not constant is returned as 0.
fn segments(module: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    const PASSIVE: usize = 1;
    const WITH_MEMORY_INDEX: usize = 2;

    let data = section(module, DATA_SECTION);
    let mut offset = 0;
    let count = leb128(data, &mut offset).unwrap_or(0);
    (0..count).map_while(move |_| {
        let mut next = || leb128(data, &mut offset);
        let kind = next()?;
        if kind == WITH_MEMORY_INDEX {
            next()?;
        }
        let [opcode, operand, _end] = if kind == PASSIVE { [0; 3] } else { [next()?, next()?, next()?] };

        let length = next()?;
        let content = data.get(offset..)?.get(..length)?;
        offset += length;
        Some((if opcode == usize::from(I32_CONST) { operand } else { 0 }, content))
    })
}

fn section(module: &[u8], wanted: u8) -> &[u8] {
    sections(module).find(|(id, _)| *id == wanted).map_or(&[], |(_, content)| content)
}

fn find<'a>(bytes: &'a [u8], text: &'a str) -> impl Iterator<Item = usize> {
    memchr::memmem::find_iter(bytes, text)
}
