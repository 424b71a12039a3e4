//! Hides the length of each bulk copy from wasmtime. It expands a short constant one into vector instructions, which the
//! firmware's interpreter lacks.

use anyhow::Result;
use wasmparser::{FunctionBody, Operator, Parser, Payload};

const CODE_SECTION: u8 = 10;
/// `i32.const 0` and `i32.add`.
const ADD_ZERO: [u8; 3] = [0x41, 0, 0x6a];
/// Length of the magic number and the version, in bytes.
const HEADER: usize = 8;

/// Rewrites a valid core module.
pub(crate) fn hide_lengths(binary: &[u8]) -> Result<Vec<u8>> {
    let mut sections = Vec::new();
    let mut bodies = Vec::new();
    for payload in Parser::new(0).parse_all(binary) {
        match payload? {
            Payload::CodeSectionEntry(body) => bodies.push(rewrite(binary, &body)?),
            other => sections.extend(other.as_section()),
        }
    }

    // Like WebAssembly, postcard writes a list after its length in LEB128.
    let code = postcard::to_allocvec(&bodies)?;
    let mut result = binary[..HEADER].to_vec();
    for (id, range) in sections {
        result.extend(postcard::to_allocvec(&(id, if id == CODE_SECTION { &code } else { &binary[range] }))?);
    }
    Ok(result)
}

fn rewrite(binary: &[u8], body: &FunctionBody<'_>) -> Result<Vec<u8>> {
    let mut result = Vec::new();
    let mut copied = body.range().start;

    for operator in body.get_operators_reader()?.into_iter_with_offsets() {
        use Operator::{MemoryCopy, MemoryInit, TableCopy, TableInit};
        if let (MemoryCopy { .. } | MemoryInit { .. } | TableCopy { .. } | TableInit { .. }, at) = operator? {
            result.extend(&binary[std::mem::replace(&mut copied, at)..at]);
            result.extend(ADD_ZERO);
        }
    }
    result.extend(&binary[copied..body.range().end]);
    Ok(result)
}
