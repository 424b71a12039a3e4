//! Decodes a valid function, and assigns wasmtime's fuel cost to its instructions.

use wasm_encoder::{AbstractHeapType, BlockType, HeapType, RefType, ValType};
use wasmparser::{BinaryReader, Operator};

use crate::Error;
use crate::ir::{Access, Body, Callee, Catch, Exit, FUNCTION, Kind, Label, LabelInfo, Op};
use crate::layout::Layout;
use crate::liveness::LocalSet;

/// Maximum constant length of a bulk instruction that is charged as part of the surrounding code.
const MAX_STATIC_LENGTH: u32 = 128;

/// Decodes a function of the code section.
pub(crate) fn decode<'a>(layout: &Layout<'a>, defined: usize) -> Result<Body<'a>, Error> {
    let function = &layout.bodies[defined];
    let (bytes, base) = (function.as_bytes(), function.range().start);
    let mut operators = function.get_operators_reader()?;
    let start = operators.original_position() - base;
    let (local_count, saved_locals) = read_locals(layout, defined)?;
    let has_results = !layout.signature(defined).results().is_empty();
    let body = Body {
        declarations: &bytes[..start],
        local_count,
        saved_locals,
        size: bytes.len(),
        ops: Vec::new(),
        labels: vec![LabelInfo::new(Kind::Block, BlockType::Empty, has_results)],
        accesses: Vec::new(),
    };
    // wasmtime charges one unit for entering a function.
    let run = Run { start, cost: 1, first_access: 0 };
    let mut decoder = Decoder { layout, bytes, body, open: vec![FUNCTION], run, skipped: None, constant: None };
    while !operators.eof() {
        let (operator, at) = operators.read_with_offset()?;
        decoder.push(&operator, at - base, operators.original_position() - base)?;
    }
    Ok(decoder.body)
}

/// Returns the number of locals, and those to save around a report. Floats and vectors take precedence over integers.
fn read_locals(layout: &Layout<'_>, defined: usize) -> Result<(u32, Vec<(u32, ValType)>), Error> {
    const CAPACITY: usize = LocalSet::BITS as usize;
    let parameters = layout.signature(defined).params().iter().map(|ty| Ok((1, *ty)));
    let (mut total, mut saved, mut integers) = (0, Vec::new(), Vec::new());
    for group in parameters.chain(layout.bodies[defined].get_locals_reader()?) {
        let (count, ty) = group?;
        let indices = total..total + count;
        total += count;
        if ty.is_reference_type() {
            continue;
        }
        let ty = value_type(ty);
        let list = if matches!(ty, ValType::I32 | ValType::I64) { &mut integers } else { &mut saved };
        list.extend(indices.take(CAPACITY - list.len()).map(|index| (index, ty)));
    }
    saved.extend(integers);
    saved.truncate(CAPACITY);
    saved.sort_unstable_by_key(|(index, _)| *index);
    Ok((total, saved))
}

/// Straight-line code that has not been added to the body yet.
struct Run {
    start: usize,
    cost: u32,
    first_access: usize,
}

struct Decoder<'a, 'l> {
    layout: &'l Layout<'a>,
    bytes: &'a [u8],
    body: Body<'a>,
    /// The enclosing blocks, outermost first.
    open: Vec<Label>,
    run: Run,
    /// In unreachable code, the number of blocks that have been opened there.
    skipped: Option<usize>,
    /// The value of the previous instruction, if it is a constant of at most [`MAX_STATIC_LENGTH`].
    constant: Option<u32>,
}

impl<'a> Decoder<'a, '_> {
    /// Adds the instruction that is encoded between `start` and `end`.
    fn push(&mut self, operator: &Operator<'_>, start: usize, end: usize) -> Result<(), Error> {
        let previous_constant = std::mem::replace(&mut self.constant, small_constant(operator));
        if self.skip(operator) {
            self.run.start = end;
            return Ok(());
        }
        self.run.cost += cost(operator);
        if let Some(op) = self.control(operator, &self.bytes[start..end])? {
            self.end_run(start, end);
            self.skipped = op.is_terminator().then_some(0);
            self.body.ops.push(op);
        } else if let Some(is_64) = self.length_is_64(operator) {
            if let Some(length) = previous_constant {
                self.run.cost += length;
            } else {
                self.end_run(start, start);
                self.body.ops.push(Op::ChargeLength { is_64 });
            }
        } else {
            self.record_access(operator);
        }
        Ok(())
    }

    /// Returns whether an instruction is in unreachable code.
    fn skip(&mut self, operator: &Operator<'_>) -> bool {
        let Some(depth) = &mut self.skipped else { return false };
        match operator {
            Operator::Else | Operator::End if *depth == 0 => return false,
            Operator::End => *depth -= 1,
            Operator::Block { .. } | Operator::Loop { .. } | Operator::If { .. } | Operator::TryTable { .. } => {
                *depth += 1;
            }
            _ => {}
        }
        true
    }

    /// Ends the current run of straight-line code at `end`, and starts the next one at `next`.
    fn end_run(&mut self, end: usize, next: usize) {
        let accesses = self.run.first_access..self.body.accesses.len();
        let run = std::mem::replace(&mut self.run, Run { start: next, cost: 0, first_access: accesses.end });
        if run.start < end || run.cost > 0 {
            self.body.ops.push(Op::Code { bytes: &self.bytes[run.start..end], cost: run.cost, accesses });
        }
    }

    fn record_access(&mut self, operator: &Operator<'_>) {
        let (local, access): (_, fn(u8) -> Access) = match operator {
            Operator::LocalGet { local_index } => (local_index, Access::Read),
            Operator::LocalSet { local_index } | Operator::LocalTee { local_index } => (local_index, Access::Write),
            _ => return,
        };
        if let Ok(position) = self.body.saved_locals.binary_search_by_key(local, |(index, _)| *index) {
            self.body.accesses.push(access(position as u8));
        }
    }

    /// Returns the operation for an instruction that affects control flow.
    fn control(&mut self, operator: &Operator<'_>, bytes: &'a [u8]) -> Result<Option<Op<'a>>, Error> {
        Ok(Some(match operator {
            Operator::Block { blockty } => Op::Open(self.open(Kind::Block, *blockty)),
            Operator::Loop { blockty } => Op::Open(self.open(Kind::Loop, *blockty)),
            Operator::If { blockty } => Op::Open(self.open(Kind::If, *blockty)),
            Operator::TryTable { try_table } => {
                // The labels of the handlers are relative to the enclosing block.
                let catches = try_table.catches.iter().map(|catch| self.catch(*catch)).collect();
                Op::Try(self.open(Kind::Block, try_table.ty), catches)
            }
            Operator::Else => Op::Else(self.label(0)),
            Operator::End => Op::End(self.open.pop().expect("the function is valid")),
            Operator::Br { relative_depth } => Op::Br(self.label(*relative_depth)),
            Operator::BrIf { relative_depth } => Op::BrIf(self.label(*relative_depth)),
            Operator::BrTable { targets } => {
                let depths = targets.targets().chain([Ok(targets.default())]);
                Op::BrTable(depths.map(|depth| Ok(self.label(depth?))).collect::<Result<_, Error>>()?)
            }
            Operator::BrOnNull { relative_depth } | Operator::BrOnNonNull { relative_depth } => {
                Op::BrOn { label: self.label(*relative_depth), prefix: &bytes[..1], suffix: &[] }
            }
            Operator::BrOnCast { .. } | Operator::BrOnCastFail { .. } => {
                // The depth follows the prefix byte, the opcode and the flags.
                let mut reader = BinaryReader::new(bytes, 0);
                let _ = (reader.read_u8()?, reader.read_var_u32()?, reader.read_u8()?);
                let prefix = &bytes[..reader.current_position()];
                let label = self.label(reader.read_var_u32()?);
                Op::BrOn { label, prefix, suffix: &bytes[reader.current_position()..] }
            }
            Operator::Call { function_index } => Op::Call { bytes, callee: self.callee(*function_index) },
            Operator::CallIndirect { .. } | Operator::CallRef { .. } => Op::Call { bytes, callee: Callee::Indirect },
            Operator::ReturnCall { function_index } => {
                Op::Exit { bytes, kind: Exit::TailCall(self.callee(*function_index)) }
            }
            Operator::ReturnCallIndirect { .. } | Operator::ReturnCallRef { .. } => {
                Op::Exit { bytes, kind: Exit::TailCall(Callee::Indirect) }
            }
            Operator::Return | Operator::Throw { .. } | Operator::ThrowRef => {
                Op::Exit { bytes, kind: Exit::ReturnOrThrow }
            }
            Operator::Unreachable => Op::Exit { bytes, kind: Exit::Trap },
            _ => return Ok(None),
        }))
    }

    /// For an instruction that costs one unit per byte or element, returns whether its last operand, the length, is an
    /// `i64`.
    fn length_is_64(&self, operator: &Operator<'_>) -> Option<bool> {
        let memory = |index| self.layout.types().memory_at(index).memory64;
        let table = |index| self.layout.types().table_at(index).table64;
        Some(match *operator {
            Operator::MemoryFill { mem } => memory(mem),
            Operator::MemoryCopy { dst_mem, src_mem } => memory(dst_mem) && memory(src_mem),
            Operator::TableFill { table: index } | Operator::TableGrow { table: index } => table(index),
            Operator::TableCopy { dst_table, src_table } => table(dst_table) && table(src_table),
            Operator::MemoryInit { .. }
            | Operator::TableInit { .. }
            | Operator::ArrayNew { .. }
            | Operator::ArrayNewDefault { .. }
            | Operator::ArrayNewData { .. }
            | Operator::ArrayNewElem { .. }
            | Operator::ArrayFill { .. }
            | Operator::ArrayCopy { .. }
            | Operator::ArrayInitData { .. }
            | Operator::ArrayInitElem { .. } => false,
            _ => return None,
        })
    }

    fn open(&mut self, kind: Kind, ty: wasmparser::BlockType) -> Label {
        let (ty, has_parameters, has_results) = match ty {
            wasmparser::BlockType::Empty => (BlockType::Empty, false, false),
            wasmparser::BlockType::Type(ty) => (BlockType::Result(value_type(ty)), false, true),
            wasmparser::BlockType::FuncType(index) => {
                let ty = self.layout.func_type(index);
                (BlockType::FunctionType(index), !ty.params().is_empty(), !ty.results().is_empty())
            }
        };
        let takes_values = if kind.is_loop() { has_parameters } else { has_results };
        let label = self.body.add_label(LabelInfo::new(kind, ty, takes_values));
        self.open.push(label);
        label
    }

    fn label(&self, depth: u32) -> Label {
        self.open[self.open.len() - 1 - depth as usize]
    }

    fn callee(&self, function: u32) -> Callee {
        function.checked_sub(self.layout.imported).map_or(Callee::Imported, |index| Callee::Defined(index as usize))
    }

    fn catch(&mut self, catch: wasmparser::Catch) -> Catch {
        let (tag, has_ref, depth) = match catch {
            wasmparser::Catch::One { tag, label } => (Some(tag), false, label),
            wasmparser::Catch::OneRef { tag, label } => (Some(tag), true, label),
            wasmparser::Catch::All { label } => (None, false, label),
            wasmparser::Catch::AllRef { label } => (None, true, label),
        };
        let label = self.label(depth);
        self.body.labels[label].is_handler = true;
        Catch { tag, has_ref, label }
    }
}

/// Returns the fixed cost of an instruction in wasmtime's default table.
fn cost(operator: &Operator<'_>) -> u32 {
    use Operator::{Block, Drop, Else, End, Loop, Nop, Return, Unreachable};
    u32::from(!matches!(operator, Nop | Drop | Block { .. } | Loop { .. } | Unreachable | Return | Else | End))
}

fn small_constant(operator: &Operator<'_>) -> Option<u32> {
    let value = match *operator {
        Operator::I32Const { value } => u32::try_from(value).ok(),
        Operator::I64Const { value } => u32::try_from(value).ok(),
        _ => None,
    };
    value.filter(|value| *value <= MAX_STATIC_LENGTH)
}

fn value_type(ty: wasmparser::ValType) -> ValType {
    match ty {
        wasmparser::ValType::I32 => ValType::I32,
        wasmparser::ValType::I64 => ValType::I64,
        wasmparser::ValType::F32 => ValType::F32,
        wasmparser::ValType::F64 => ValType::F64,
        wasmparser::ValType::V128 => ValType::V128,
        wasmparser::ValType::Ref(ty) => {
            ValType::Ref(RefType { nullable: ty.is_nullable(), heap_type: heap_type(ty.heap_type()) })
        }
    }
}

fn heap_type(ty: wasmparser::HeapType) -> HeapType {
    use wasmparser::AbstractHeapType as Parsed;
    let index = |index: wasmparser::UnpackedIndex| index.as_module_index().expect("the parser returns module indices");
    match ty {
        wasmparser::HeapType::Concrete(ty) => HeapType::Concrete(index(ty)),
        wasmparser::HeapType::Exact(ty) => HeapType::Exact(index(ty)),
        wasmparser::HeapType::Abstract { shared, ty } => {
            let ty = match ty {
                Parsed::Func => AbstractHeapType::Func,
                Parsed::Extern => AbstractHeapType::Extern,
                Parsed::Any => AbstractHeapType::Any,
                Parsed::None => AbstractHeapType::None,
                Parsed::NoExtern => AbstractHeapType::NoExtern,
                Parsed::NoFunc => AbstractHeapType::NoFunc,
                Parsed::Eq => AbstractHeapType::Eq,
                Parsed::Struct => AbstractHeapType::Struct,
                Parsed::Array => AbstractHeapType::Array,
                Parsed::I31 => AbstractHeapType::I31,
                Parsed::Exn => AbstractHeapType::Exn,
                Parsed::NoExn => AbstractHeapType::NoExn,
                Parsed::Cont => AbstractHeapType::Cont,
                Parsed::NoCont => AbstractHeapType::NoCont,
            };
            HeapType::Abstract { shared, ty }
        }
    }
}
