//! The two functions that the patch adds to a module.
//!
//! If the container has a working directory, they add one page to the memory. It holds the directory's path, and two
//! buffers for absolute paths, because `rename` resolves two at once.

use wasm_encoder::{BlockType, Function, InstructionSink, MemArg, ValType};

use super::NAME_LENGTH;
use super::analysis::{Plan, Preopens, Variable};

/// Initial value of the global that holds the page's address. It becomes 0 if there is no working directory.
pub(super) const UNINITIALIZED: i32 = -1;

/// Address of eight bytes that receive the results of imports. Their content is restored afterwards.
const SCRATCH: i32 = 8;
/// Offset of the word that selects the next buffer.
const SELECTOR: u64 = 2048;
/// Size of a buffer, and offset of the first one.
const BUFFER: i32 = 16 * 1024;
/// Maximum number of bytes copied from a path. The host rejects paths of half this length.
const MAX_COPY: i32 = 8 * 1024;
/// Size of an element of the list that `get-directories` returns: a handle and a string.
const DIRECTORY: i32 = 12;
const SLASH: i32 = b'/' as i32;

const fn at(offset: u64) -> MemArg {
    MemArg { offset, align: 0, memory_index: 0 }
}

/// Returns the function `()` → `()` that reads the working directory from the last preopen when it is first called.
pub(super) fn initialize(plan: &Plan, page: u32) -> Function {
    let [source, length, saved] = [0, 1, 2];
    let mut function = Function::new([(2, ValType::I32), (1, ValType::I64)]);
    let code = &mut function.instructions();
    code.global_get(page).i32_const(UNINITIALIZED).i32_ne().br_if(0);
    code.i32_const(0).global_set(page);

    code.i32_const(SCRATCH).i64_load(at(0)).local_set(saved);
    find_last_preopen(code, plan.preopens, source, length);
    code.i32_const(SCRATCH).local_get(saved).i64_store(at(0));
    code.local_get(length).i32_const(NAME_LENGTH as i32).i32_ne().br_if(0);

    // Without the page, relative writes would silently go to the wrong place.
    code.i32_const(1).memory_grow(0).global_set(page);
    code.global_get(page).i32_const(-1).i32_eq().if_(BlockType::Empty).unreachable().end();
    code.global_get(page).i32_const(16).i32_shl().global_set(page);
    match plan.preopens {
        Preopens::Preview1 { name, .. } => code.local_get(source).global_get(page).local_get(length).call(name).drop(),
        Preopens::Preview2 { .. } => code.global_get(page).local_get(source).local_get(length).memory_copy(0, 0),
    };

    // Remove the padding.
    code.loop_(BlockType::Empty);
    code.local_get(length).i32_const(1).i32_sub().local_tee(length).global_get(page).i32_add().local_tee(source);
    code.i32_load8_u(at(0)).i32_const(SLASH).i32_eq().local_get(length).i32_const(0).i32_ne().i32_and();
    code.if_(BlockType::Empty).local_get(source).i32_const(0).i32_store8(at(0)).br(1).end();
    code.end();

    match plan.variable {
        Some(Variable::Constant(address)) => code.i32_const(address).global_get(page).i32_store(at(0)).end(),
        Some(Variable::Global(global)) => code.global_get(global).global_get(page).i32_store(at(0)).end(),
        None => code.end(),
    };
    function
}

/// Sets the local `length` to the length of the last preopen's name. Sets `source` to the preopen's descriptor in
/// preview 1, and to the name's address in preview 2.
fn find_last_preopen(code: &mut InstructionSink<'_>, preopens: Preopens, source: u32, length: u32) {
    match preopens {
        Preopens::Preview1 { get, .. } => {
            code.i32_const(2).local_set(source).loop_(BlockType::Empty);
            code.local_get(source).i32_const(1).i32_add().i32_const(SCRATCH).call(get).i32_eqz().if_(BlockType::Empty);
            code.i32_const(SCRATCH).i32_load(at(4)).local_set(length);
            code.local_get(source).i32_const(1).i32_add().local_set(source).br(1).end().end();
        }
        // The list is never empty, because it has the root.
        Preopens::Preview2 { get_directories } => {
            code.i32_const(SCRATCH).call(get_directories);
            code.i32_const(SCRATCH).i32_load(at(4)).i32_const(1).i32_sub().i32_const(DIRECTORY).i32_mul();
            code.i32_const(SCRATCH).i32_load(at(0)).i32_add().local_tee(source).i32_load(at(8)).local_set(length);
            code.local_get(source).i32_load(at(4)).local_set(source);
        }
    }
}

/// Returns the function `(path)` → `path` that prepends the working directory to a relative C string.
pub(super) fn make_absolute(initialize: u32, page: u32) -> Function {
    let [path, buffer, from, to] = [0, 1, 2, 3];
    let mut function = Function::new([(3, ValType::I32)]);
    let code = &mut function.instructions();
    code.call(initialize).local_get(path);
    code.global_get(page).i32_eqz().local_get(path).i32_load8_u(at(0)).i32_const(SLASH).i32_eq().i32_or().br_if(0);
    code.drop();

    code.global_get(page).global_get(page).i32_load(at(SELECTOR)).i32_const(BUFFER).i32_xor().local_tee(buffer);
    code.i32_store(at(SELECTOR));
    code.local_get(buffer).i32_const(BUFFER).i32_add().global_get(page).i32_add().local_tee(buffer).local_set(to);

    code.global_get(page).local_set(from);
    copy_string(code, buffer, from, to);
    code.local_get(to).i32_const(SLASH).i32_store8(at(0));
    code.local_get(to).i32_const(1).i32_add().local_set(to).local_get(path).local_set(from);
    copy_string(code, buffer, from, to);
    code.local_get(to).i32_const(0).i32_store8(at(0)).local_get(buffer).end();
    function
}

/// Copies a C string without its terminator, and advances the locals `from` and `to`.
fn copy_string(code: &mut InstructionSink<'_>, buffer: u32, from: u32, to: u32) {
    code.block(BlockType::Empty).loop_(BlockType::Empty);
    code.local_get(from).i32_load8_u(at(0)).i32_eqz().br_if(1);
    code.local_get(to).local_get(buffer).i32_sub().i32_const(MAX_COPY).i32_ge_u().br_if(1);
    code.local_get(to).local_get(from).i32_load8_u(at(0)).i32_store8(at(0));
    for local in [from, to] {
        code.local_get(local).i32_const(1).i32_add().local_set(local);
    }
    code.br(0).end().end();
}
