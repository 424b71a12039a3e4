//! Corrects `poll` on UDP sockets in the wasi-libc that Rust 1.95 links into components.
//!
//! That library creates the streams of a socket at its first send or receive. Until then, `poll` reports the socket as
//! readable without calling the host, and a server that then receives blocks. The patch makes `poll` create the streams,
//! as later versions of the library do. It applies only to exactly that code, so not after `wasm-opt`.

use std::ops::Range;

use wasm_encoder::{BlockType, Encode as _, InstructionSink, MemArg, SectionId};
use wasmparser::{FunctionBody, Operator, Parser, Payload, TypeRef};

use crate::binary::{is_component, push_section, sections};

/// The [`fingerprint`] of `udp_connect`.
const CONNECT: u64 = 0xf7e0_98b5_726f_b846;
/// The [`fingerprint`] of `udp_poll_register`, whose first parameter is the socket.
const POLL_REGISTER: u64 = 0x716f_14ab_77aa_8fd8;
/// The sizes of function bodies that can be either of them, in bytes.
const BODY_SIZES: Range<usize> = 128..512;

/// Offset of the word with a socket's state.
const STATE: u64 = 12;
/// The state of a socket that is bound and has no streams.
const BOUND_WITHOUT_STREAMS: i32 = 1;
/// Offset of the upper half of the state, which is zero and can therefore serve as the address family `AF_UNSPEC`.
const UNSPECIFIED_ADDRESS: i32 = 14;
/// Size of a `sockaddr`.
const ADDRESS_SIZE: i32 = 16;

/// The sections of a component that contain code.
const CORE_MODULE: u8 = 1;
const COMPONENT: u8 = 4;
/// Maximum nesting depth of components that is searched.
const MAX_NESTING: usize = 8;

/// Returns the patched component, or `None` if a binary needs no patch.
pub(crate) fn apply(binary: &[u8]) -> Option<Vec<u8>> {
    is_component(binary).then(|| patch_component(binary, MAX_NESTING))?
}

fn patch_component(binary: &[u8], depth: usize) -> Option<Vec<u8>> {
    replace_sections(binary, |id, content| match id {
        CORE_MODULE => patch_module(content),
        COMPONENT => patch_component(content, depth.checked_sub(1)?),
        _ => None,
    })
}

fn patch_module(binary: &[u8]) -> Option<Vec<u8>> {
    let mut imported_functions = 0;
    let mut bodies = Vec::new();
    for payload in Parser::new(0).parse_all(binary) {
        match payload.ok()? {
            Payload::ImportSection(imports) => {
                let types = imports.into_imports().map_while(Result::ok).map(|import| import.ty);
                imported_functions = types.filter(|ty| matches!(ty, TypeRef::Func(_) | TypeRef::FuncExact(_))).count();
            }
            Payload::CodeSectionEntry(body) => bodies.push(body),
            _ => {}
        }
    }

    let find = |wanted| bodies.iter().position(|body| fingerprint(binary, body) == Some(wanted));
    let poll_register = find(POLL_REGISTER)?;
    let connect = u32::try_from(imported_functions + find(CONNECT)?).ok()?;

    let mut code = Vec::new();
    bodies.len().encode(&mut code);
    for (index, body) in bodies.iter().enumerate() {
        let first_instruction = body.get_operators_reader().ok()?.original_position();
        let mut bytes = binary[body.range().start..first_instruction].to_vec();
        if index == poll_register {
            create_streams(&mut InstructionSink::new(&mut bytes), connect);
        }
        bytes.extend(&binary[first_instruction..body.range().end]);
        bytes.as_slice().encode(&mut code);
    }

    let mut code = Some(code);
    replace_sections(binary, |id, _| code.take_if(|_| id == SectionId::Code as u8))
}

/// Emits the code that connects a socket without streams to `AF_UNSPEC`, which only creates them.
fn create_streams(code: &mut InstructionSink<'_>, connect: u32) {
    code.local_get(0).i32_load(MemArg { offset: STATE, align: 2, memory_index: 0 });
    code.i32_const(BOUND_WITHOUT_STREAMS).i32_eq().if_(BlockType::Empty);
    code.local_get(0).local_get(0).i32_const(UNSPECIFIED_ADDRESS).i32_add().i32_const(ADDRESS_SIZE);
    code.call(connect).drop().end();
}

/// Returns the FNV-1a hash of a function's instructions, without the indices that the linker assigns.
fn fingerprint(binary: &[u8], body: &FunctionBody<'_>) -> Option<u64> {
    let mut operators = BODY_SIZES.contains(&body.range().len()).then(|| body.get_operators_reader())?.ok()?;
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    while !operators.eof() {
        let (operator, start) = operators.read_with_offset().ok()?;
        let end = match operator {
            Operator::Call { .. } | Operator::GlobalGet { .. } | Operator::GlobalSet { .. } => start + 1,
            _ => operators.original_position(),
        };
        hash =
            binary[start..end].iter().fold(hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3));
    }
    Some(hash)
}

/// Returns a binary with the sections that `replace` returns, or `None` if there is none or the binary is malformed.
fn replace_sections(binary: &[u8], mut replace: impl FnMut(u8, &[u8]) -> Option<Vec<u8>>) -> Option<Vec<u8>> {
    let replacements = sections(binary).enumerate().filter_map(|(index, (id, old))| Some((index, replace(id, old)?)));
    let mut replacements = Vec::from_iter(replacements).into_iter().peekable();
    replacements.peek()?;
    sections(binary).last().filter(|(_, last)| last.as_ptr_range().end == binary.as_ptr_range().end)?;

    let mut patched = binary.get(..8)?.to_vec();
    for (index, (id, old)) in sections(binary).enumerate() {
        let new = replacements.next_if(|(replaced, _)| *replaced == index);
        push_section(&mut patched, id, new.as_ref().map_or(old, |(_, new)| new));
    }
    Some(patched)
}
