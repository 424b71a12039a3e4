//! The instructions of the threads proposal.

use wasm_encoder::ValType;
use wasmparser::BinaryReader;

/// First byte of every atomic instruction.
pub(super) const PREFIX: u8 = 0xfe;

/// Opcode of the first load. From there, each operation has one opcode for each of the [`SHAPES`].
const FIRST_LOAD: u32 = 0x10;
const OPERATIONS: [Operation; 9] = [
    Operation::Load,
    Operation::Store,
    Operation::Add,
    Operation::Sub,
    Operation::And,
    Operation::Or,
    Operation::Xor,
    Operation::Exchange,
    Operation::CompareExchange,
];
const SHAPES: [Shape; 7] = [
    Shape { ty: ValType::I32, bytes: 4 },
    Shape { ty: ValType::I64, bytes: 8 },
    Shape { ty: ValType::I32, bytes: 1 },
    Shape { ty: ValType::I32, bytes: 2 },
    Shape { ty: ValType::I64, bytes: 1 },
    Shape { ty: ValType::I64, bytes: 2 },
    Shape { ty: ValType::I64, bytes: 4 },
];

/// The bit in the alignment field that announces a memory index.
const HAS_MEMORY_INDEX: u32 = 1 << 6;

/// An atomic instruction.
#[derive(Clone, Copy)]
pub(super) enum Atomic {
    Fence,
    Access(Access),
}

/// An atomic instruction that takes an address.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Access {
    pub(super) operation: Operation,
    pub(super) shape: Shape,
    pub(super) memory: u32,
    pub(super) offset: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Operation {
    Notify,
    Wait,
    Load,
    Store,
    Add,
    Sub,
    And,
    Or,
    Xor,
    Exchange,
    CompareExchange,
}

/// The type of an instruction's operands, and the number of bytes that it accesses.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Shape {
    pub(super) ty: ValType,
    pub(super) bytes: u8,
}

impl Shape {
    /// Returns whether the access covers only the low bytes of its operand.
    pub(super) fn is_narrow(self) -> bool {
        !matches!((self.ty, self.bytes), (ValType::I32, 4) | (ValType::I64, 8))
    }
}

impl Atomic {
    /// Decodes one instruction. Returns `None` if it does not belong to the threads proposal.
    pub(super) fn decode(instruction: &[u8]) -> Option<Self> {
        let mut reader = BinaryReader::new(instruction.strip_prefix(&[PREFIX])?, 0);
        let (operation, shape) = match reader.read_var_u32().ok()? {
            0 => (Operation::Notify, SHAPES[0]),
            1 => (Operation::Wait, SHAPES[0]),
            2 => (Operation::Wait, SHAPES[1]),
            3 => return Some(Self::Fence),
            opcode => {
                let index = opcode.checked_sub(FIRST_LOAD)? as usize;
                (*OPERATIONS.get(index / SHAPES.len())?, SHAPES[index % SHAPES.len()])
            }
        };

        let has_index = reader.read_var_u32().ok()? & HAS_MEMORY_INDEX != 0;
        let memory = if has_index { reader.read_var_u32().ok()? } else { 0 };
        let offset = reader.read_var_u64().ok()?;
        Some(Self::Access(Access { operation, shape, memory, offset }))
    }
}

impl Access {
    /// Returns the name in the text format.
    pub(super) fn name(self) -> String {
        let ty = if self.shape.ty == ValType::I64 { "i64" } else { "i32" };
        let bits = self.shape.bytes * 8;
        let (width, unsigned) = if self.shape.is_narrow() { (bits.to_string(), "_u") } else { (String::new(), "") };

        let modification = match self.operation {
            Operation::Notify => return "memory.atomic.notify".into(),
            Operation::Wait => return format!("memory.atomic.wait{bits}"),
            Operation::Load => return format!("{ty}.atomic.load{width}{unsigned}"),
            Operation::Store => return format!("{ty}.atomic.store{width}"),
            Operation::Add => "add",
            Operation::Sub => "sub",
            Operation::And => "and",
            Operation::Or => "or",
            Operation::Xor => "xor",
            Operation::Exchange => "xchg",
            Operation::CompareExchange => "cmpxchg",
        };
        format!("{ty}.atomic.rmw{width}.{modification}{unsigned}")
    }
}
