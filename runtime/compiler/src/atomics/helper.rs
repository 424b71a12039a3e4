//! The functions that replace atomic instructions.

use wasm_encoder::ValType::{I32, I64};
use wasm_encoder::{BlockType, Encode as _, Function, InstructionSink, MemArg, ValType};
use wasmparser::types::TypesRef;

use super::instruction::{Access, Operation};

const FUNCTION_TYPE: u8 = 0x60;

/// The parameters of a helper.
const ADDRESS: u32 = 0;
const OPERAND: u32 = 1;
const REPLACEMENT: u32 = 2;

/// A memory and the type of its addresses.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Memory {
    index: u32,
    address: ValType,
}

impl Memory {
    pub(super) fn new(module: TypesRef<'_>, index: u32) -> Self {
        Self { index, address: if module.memory_at(index).memory64 { I64 } else { I32 } }
    }
}

/// An added function.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Helper {
    /// Raises the trap for a misaligned address. No ordinary instruction has that trap, so it accesses memory out of
    /// bounds, which has the same exit code.
    Misaligned(Memory),
    /// Performs an instruction. `misaligned` is the index of its memory's [`Helper::Misaligned`].
    Access { access: Access, memory: Memory, misaligned: u32 },
}

impl Helper {
    /// Returns the name that appears in backtraces.
    pub(super) fn name(self) -> String {
        match self {
            Self::Misaligned(_) => crate::MISALIGNED_FUNCTION.into(),
            Self::Access { access, .. } => access.name(),
        }
    }

    /// Returns the encoded function type.
    pub(super) fn signature(self) -> Vec<u8> {
        let (params, result) = match self {
            Self::Misaligned(_) => (Vec::new(), None),
            Self::Access { access, memory, .. } => (params(access, memory), result(access)),
        };

        let mut encoded = vec![FUNCTION_TYPE];
        params.as_slice().encode(&mut encoded);
        result.as_slice().encode(&mut encoded);
        encoded
    }

    pub(super) fn function(self) -> Function {
        match self {
            Self::Misaligned(memory) => {
                let mut function = Function::new([]);
                let mut code = function.instructions();
                constant(&mut code, memory.address, -1);
                code.i32_load(MemArg { offset: 0, align: 0, memory_index: memory.index }).drop().unreachable().end();
                function
            }
            Self::Access { access, memory, misaligned } => {
                let mut function = Function::new([(1, access.shape.ty)]);
                let mut code = function.instructions();
                check_alignment(&mut code, access, memory, misaligned);
                perform(&mut code, access, params(access, memory).len() as u32);
                code.end();
                function
            }
        }
    }
}

fn params(access: Access, memory: Memory) -> Vec<ValType> {
    let ty = access.shape.ty;
    match access.operation {
        Operation::Load => vec![memory.address],
        Operation::Wait => vec![memory.address, ty, I64],
        Operation::CompareExchange => vec![memory.address, ty, ty],
        _ => vec![memory.address, ty],
    }
}

fn result(access: Access) -> Option<ValType> {
    match access.operation {
        Operation::Store => None,
        Operation::Wait => Some(I32),
        _ => Some(access.shape.ty),
    }
}

/// Calls `misaligned` unless the sum of address and offset is a multiple of the size. Only the low bits matter.
fn check_alignment(code: &mut InstructionSink<'_>, access: Access, memory: Memory, misaligned: u32) {
    let mask = access.shape.bytes - 1;
    if mask == 0 {
        return;
    }

    code.local_get(ADDRESS);
    if memory.address == I64 {
        code.i32_wrap_i64();
    }
    code.i32_const((access.offset as u8 & mask).into()).i32_add().i32_const(mask.into()).i32_and();
    code.if_(BlockType::Empty).call(misaligned).end();
}

/// Performs an access at an aligned address. The ordinary loads and stores check the bounds. `old` is a free local.
fn perform(code: &mut InstructionSink<'_>, access: Access, old: u32) {
    let shape = access.shape;
    if access.operation == Operation::Store {
        return store(code.local_get(ADDRESS).local_get(OPERAND), access);
    }

    load(code.local_get(ADDRESS), access);
    match access.operation {
        Operation::Load | Operation::Store => {}
        // No thread can wait on a memory that is not shared.
        Operation::Notify => {
            code.drop().i32_const(0);
        }
        Operation::Wait => {
            code.unreachable();
        }
        Operation::Exchange => store(code.local_get(ADDRESS).local_get(OPERAND), access),
        Operation::CompareExchange => {
            code.local_tee(old).local_get(OPERAND);
            if shape.is_narrow() {
                constant(code, shape.ty, (1 << (shape.bytes * 8)) - 1);
                binary(code, shape.ty, Operation::And);
            }
            match shape.ty {
                I64 => code.i64_eq(),
                _ => code.i32_eq(),
            };

            code.if_(BlockType::Empty);
            store(code.local_get(ADDRESS).local_get(REPLACEMENT), access);
            code.end().local_get(old);
        }
        Operation::Add | Operation::Sub | Operation::And | Operation::Or | Operation::Xor => {
            code.local_tee(old).local_get(ADDRESS).local_get(old).local_get(OPERAND);
            binary(code, shape.ty, access.operation);
            store(code, access);
        }
    }
}

fn constant(code: &mut InstructionSink<'_>, ty: ValType, value: i64) {
    match ty {
        I64 => code.i64_const(value),
        _ => code.i32_const(value as i32),
    };
}

/// Emits the arithmetic of a read-modify-write operation.
fn binary(code: &mut InstructionSink<'_>, ty: ValType, operation: Operation) {
    match (ty, operation) {
        (I64, Operation::Add) => code.i64_add(),
        (I64, Operation::Sub) => code.i64_sub(),
        (I64, Operation::And) => code.i64_and(),
        (I64, Operation::Or) => code.i64_or(),
        (I64, _) => code.i64_xor(),
        (_, Operation::Add) => code.i32_add(),
        (_, Operation::Sub) => code.i32_sub(),
        (_, Operation::And) => code.i32_and(),
        (_, Operation::Or) => code.i32_or(),
        (_, _) => code.i32_xor(),
    };
}

fn load(code: &mut InstructionSink<'_>, access: Access) {
    let place = place(access);
    match (access.shape.ty, access.shape.bytes) {
        (I64, 1) => code.i64_load8_u(place),
        (I64, 2) => code.i64_load16_u(place),
        (I64, 4) => code.i64_load32_u(place),
        (I64, _) => code.i64_load(place),
        (_, 1) => code.i32_load8_u(place),
        (_, 2) => code.i32_load16_u(place),
        (_, _) => code.i32_load(place),
    };
}

fn store(code: &mut InstructionSink<'_>, access: Access) {
    let place = place(access);
    match (access.shape.ty, access.shape.bytes) {
        (I64, 1) => code.i64_store8(place),
        (I64, 2) => code.i64_store16(place),
        (I64, 4) => code.i64_store32(place),
        (I64, _) => code.i64_store(place),
        (_, 1) => code.i32_store8(place),
        (_, 2) => code.i32_store16(place),
        (_, _) => code.i32_store(place),
    };
}

fn place(access: Access) -> MemArg {
    MemArg { offset: access.offset, align: access.shape.bytes.ilog2(), memory_index: access.memory }
}
