//! Adds zero to the operands of the instructions that the firmware's interpreter would otherwise get wrong.
//!
//! - wasmtime expands a bulk copy of a short constant length into vector instructions, which the interpreter lacks.
//! - The software routine for `f64.promote_f32` leaves a signalling NaN, which an addition makes quiet.

use anyhow::Result;
use wasmparser::{FunctionBody, Operator, Parser, Payload};

const CODE_SECTION: u8 = 10;
/// `i32.const 0` and `i32.add`.
const ADD_ZERO: &[u8] = &[0x41, 0, 0x6a];
/// `f32.const -0` and `f32.add`. A positive zero would change the sign of a negative one.
const ADD_FLOAT_ZERO: &[u8] = &[0x43, 0, 0, 0, 0x80, 0x92];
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
        use Operator::{F64PromoteF32, MemoryCopy, MemoryInit, TableCopy, TableInit};

        let (operator, at) = operator?;
        let addition = match operator {
            MemoryCopy { .. } | MemoryInit { .. } | TableCopy { .. } | TableInit { .. } => ADD_ZERO,
            F64PromoteF32 => ADD_FLOAT_ZERO,
            _ => continue,
        };

        result.extend(&binary[std::mem::replace(&mut copied, at)..at]);
        result.extend(addition);
    }
    result.extend(&binary[copied..body.range().end]);
    Ok(result)
}
