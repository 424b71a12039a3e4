//! Generates the helper functions that perform a bulk instruction in chunks.

use wasm_encoder::{BlockType, Function, InstructionSink, MemArg, ValType};

use super::bulk::Bulk;

/// Generator of the helper function for one bulk instruction.
pub(super) struct HelperGenerator {
    pub(super) bulk: Bulk,
    pub(super) params: [ValType; 3],
    pub(super) chunk: u32,
}

/// Indices of the helper function's parameters.
const TO: u32 = 0;
const FROM: u32 = 1;
const COUNT: u32 = 2;

impl HelperGenerator {
    pub(super) fn function(&self) -> Function {
        let mut function = Function::new([]);
        let mut code = function.instructions();
        // A length of at most one chunk needs no loop.
        code.local_get(COUNT);
        self.constant(&mut code, COUNT, self.chunk);
        self.compare_unsigned(&mut code, COUNT, Compare::LessOrEqual);
        self.original_and_return_if(&mut code);
        self.trap_if_out_of_bounds(&mut code);
        if self.may_overlap() {
            code.local_get(TO).local_get(FROM);
            self.compare_unsigned(&mut code, TO, Compare::Greater);
            code.if_(BlockType::Empty);
            self.downwards(&mut code);
            code.else_();
            self.upwards(&mut code);
            code.end();
        } else {
            self.upwards(&mut code);
        }
        self.original_instruction(&mut code);
        code.end();
        function
    }

    /// Returns whether source and destination may overlap, in which case the copy direction matters. They can overlap
    /// under different indices too, because the same memory or table can be imported twice.
    fn may_overlap(&self) -> bool {
        matches!(self.bulk, Bulk::MemoryCopy { .. } | Bulk::TableCopy { .. }) && self.type_of(TO) == self.type_of(FROM)
    }

    /// Emits code that traps before anything is written if the last element is out of bounds.
    fn trap_if_out_of_bounds(&self, code: &mut InstructionSink<'_>) {
        self.trap_on_overflow(code, TO);
        if self.bulk.has_source() {
            self.trap_on_overflow(code, FROM);
        }
        self.last_offset(code, TO);
        match self.bulk {
            Bulk::MemoryCopy { to, from } => {
                let at = |memory_index| MemArg { offset: 0, align: 0, memory_index };
                code.i32_load8_u(at(to)).drop();
                self.last_offset(code, FROM);
                code.i32_load8_u(at(from)).drop();
            }
            Bulk::TableCopy { to, from } => {
                code.table_get(to).drop();
                self.last_offset(code, FROM);
                code.table_get(from).drop();
            }
            // The source is immutable, so writing the last element first is safe and serves as the bounds check.
            Bulk::MemoryInit { .. } | Bulk::TableInit { .. } => {
                self.last_offset(code, FROM);
                self.constant(code, COUNT, 1);
                self.bulk.encode(code);
            }
            Bulk::MemoryFill { .. } | Bulk::TableFill { .. } => {
                code.local_get(FROM);
                self.constant(code, COUNT, 1);
                self.bulk.encode(code);
            }
        }
    }

    /// Emits a loop that moves chunks from the start until at most one chunk remains.
    fn upwards(&self, code: &mut InstructionSink<'_>) {
        code.loop_(BlockType::Empty);
        code.local_get(TO).local_get(FROM);
        self.constant(code, COUNT, self.chunk);
        self.bulk.encode(code);
        let offsets = if self.bulk.has_source() { &[TO, FROM][..] } else { &[TO] };
        for offset in offsets {
            code.local_get(*offset);
            self.constant(code, *offset, self.chunk);
            self.add(code, *offset);
            code.local_set(*offset);
        }
        self.decrement_count(code);
        self.loop_if_over_one_chunk(code);
        code.end();
    }

    /// Emits a loop that moves chunks from the end until at most one chunk remains.
    fn downwards(&self, code: &mut InstructionSink<'_>) {
        code.loop_(BlockType::Empty);
        self.decrement_count(code);
        for offset in [TO, FROM] {
            code.local_get(offset);
            self.count_as(code, offset);
            self.add(code, offset);
        }
        self.constant(code, COUNT, self.chunk);
        self.bulk.encode(code);
        self.loop_if_over_one_chunk(code);
        code.end();
    }

    fn decrement_count(&self, code: &mut InstructionSink<'_>) {
        code.local_get(COUNT);
        self.constant(code, COUNT, self.chunk);
        self.subtract(code, COUNT);
        code.local_set(COUNT);
    }

    fn loop_if_over_one_chunk(&self, code: &mut InstructionSink<'_>) {
        code.local_get(COUNT);
        self.constant(code, COUNT, self.chunk);
        self.compare_unsigned(code, COUNT, Compare::Greater);
        code.br_if(0);
    }

    /// Emits code that runs the original instruction, which then traps, if the end of the range overflows.
    fn trap_on_overflow(&self, code: &mut InstructionSink<'_>, offset: u32) {
        self.last_offset(code, offset);
        code.local_get(offset);
        self.compare_unsigned(code, offset, Compare::Less);
        self.original_and_return_if(code);
    }

    /// Emits code that, if the condition on the stack is true, runs the original instruction and returns.
    fn original_and_return_if(&self, code: &mut InstructionSink<'_>) {
        code.if_(BlockType::Empty);
        self.original_instruction(code);
        code.return_().end();
    }

    /// Emits the original instruction for the whole remaining range.
    fn original_instruction(&self, code: &mut InstructionSink<'_>) {
        code.local_get(TO).local_get(FROM).local_get(COUNT);
        self.bulk.encode(code);
    }

    /// Emits the count, extended to the type of the given offset, which is never narrower.
    fn count_as(&self, code: &mut InstructionSink<'_>, offset: u32) {
        code.local_get(COUNT);
        if (self.type_of(offset), self.type_of(COUNT)) == (ValType::I64, ValType::I32) {
            code.i64_extend_i32_u();
        }
    }

    /// Emits the offset of the last element.
    fn last_offset(&self, code: &mut InstructionSink<'_>, offset: u32) {
        code.local_get(offset);
        self.count_as(code, offset);
        self.add(code, offset);
        self.constant(code, offset, 1);
        self.subtract(code, offset);
    }

    fn type_of(&self, local: u32) -> ValType {
        self.params[local as usize]
    }

    /// Emits a constant with the type of the parameter `like`.
    fn constant(&self, code: &mut InstructionSink<'_>, like: u32, value: u32) {
        match self.type_of(like) {
            ValType::I64 => code.i64_const(i64::from(value)),
            _ => code.i32_const(value.cast_signed()),
        };
    }

    fn add(&self, code: &mut InstructionSink<'_>, like: u32) {
        match self.type_of(like) {
            ValType::I64 => code.i64_add(),
            _ => code.i32_add(),
        };
    }

    fn subtract(&self, code: &mut InstructionSink<'_>, like: u32) {
        match self.type_of(like) {
            ValType::I64 => code.i64_sub(),
            _ => code.i32_sub(),
        };
    }

    fn compare_unsigned(&self, code: &mut InstructionSink<'_>, like: u32, compare: Compare) {
        match (self.type_of(like), compare) {
            (ValType::I64, Compare::Less) => code.i64_lt_u(),
            (ValType::I64, Compare::LessOrEqual) => code.i64_le_u(),
            (ValType::I64, Compare::Greater) => code.i64_gt_u(),
            (_, Compare::Less) => code.i32_lt_u(),
            (_, Compare::LessOrEqual) => code.i32_le_u(),
            (_, Compare::Greater) => code.i32_gt_u(),
        };
    }
}

#[derive(Clone, Copy)]
enum Compare {
    Less,
    LessOrEqual,
    Greater,
}
