//! Decodes instructions into a name and a list of operands.

use pulley_interpreter::decode::{Decoder, SafeBytecodeStream};
use pulley_interpreter::{
    AddrG32, AddrG32Bne, AddrO32, AddrZ, BinaryOperands, ExtendedOp, FReg, MaterializeOpsVisitor, Op, PcRelOffset,
    Reg as _, U6, UpperRegSet, VReg, XReg,
};

use crate::registers::Reg;

pub(crate) struct Instruction {
    /// Its offset in the text.
    pub(crate) at: u32,
    /// The offset that follows it.
    pub(crate) end: u32,
    pub(crate) name: &'static str,
    pub(crate) operands: Vec<Operand>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Operand {
    Reg(Reg),
    /// An immediate, extended by its own signedness.
    Int(i64),
    /// An offset in the text.
    Target(u32),
    Address(Address),
    /// The number of a vector register.
    Vector(u8),
    VectorConstant(u128),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Address {
    /// An unchecked pointer.
    Host { base: Reg, offset: i32 },
    /// A pointer that traps if it is null.
    Nullable { base: Reg, offset: i32 },
    /// An index into a memory, which traps beyond the bound.
    Guest { base: Reg, bound: Bound, index: Reg, offset: u16 },
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Bound {
    In(Reg),
    At(Reg, u8),
}

impl Instruction {
    /// Returns the numbers of its vector registers.
    pub(crate) fn vectors(&self) -> impl Iterator<Item = u8> {
        self.operands.iter().filter_map(|it| if let Operand::Vector(number) = it { Some(*number) } else { None })
    }
}

/// Decodes the function whose bytes begin at the offset `start`.
pub(crate) fn function(bytes: &[u8], start: u32) -> Option<Vec<Instruction>> {
    let mut instructions = Vec::new();
    let mut position = 0;

    while position < bytes.len() {
        let mut visitor = MaterializeOpsVisitor::new(SafeBytecodeStream::new(&bytes[position..]));
        let op = Decoder::new().decode_one(&mut visitor).ok()?;
        let mut instruction = Instruction { at: start + position as u32, end: 0, name: "", operands: Vec::new() };
        describe(op, &mut instruction);
        position += usize::from(op.width());

        // The table follows the instruction, and each entry is relative to itself.
        if let Op::BrTable32(table) = op {
            instruction.operands.pop();
            for _ in 0..table.amt {
                let offset = i32::from_le_bytes(*bytes.get(position..)?.first_chunk()?);
                instruction.operands.push(Operand::Target((start + position as u32).wrapping_add_signed(offset)));
                position += size_of_val(&offset);
            }
        }

        instruction.end = start + position as u32;
        instructions.push(instruction);
    }
    Some(instructions)
}

macro_rules! define_describe {
    ($( $(#[$doc:meta])* $snake:ident = $name:ident $({ $($field:ident : $kind:ty),* })? ; )*) => {
        #[expect(unused_variables, reason = "some instructions have no operand")]
        fn describe(op: Op, out: &mut Instruction) {
            match op {
                $( Op::$name(op) => {
                    out.name = stringify!($snake);
                    $($( op.$field.add_to(out); )*)?
                } )*
                Op::ExtendedOp(op) => describe_extended(op, out),
            }
        }
    };
}
pulley_interpreter::for_each_op!(define_describe);

macro_rules! define_describe_extended {
    ($( $(#[$doc:meta])* $snake:ident = $name:ident $({ $($field:ident : $kind:ty),* })? ; )*) => {
        #[expect(unused_variables, reason = "some instructions have no operand")]
        fn describe_extended(op: ExtendedOp, out: &mut Instruction) {
            match op {
                $( ExtendedOp::$name(op) => {
                    out.name = stringify!($snake);
                    $($( op.$field.add_to(out); )*)?
                } )*
            }
        }
    };
}
pulley_interpreter::for_each_extended_op!(define_describe_extended);

/// A field of an instruction.
trait Field: Sized {
    fn add_to(self, instruction: &mut Instruction);
}

/// Implements [`Field`] for types that are one operand.
macro_rules! single {
    ($( $($kind:ty),+ : |$value:pat_param, $at:pat_param| $operand:expr ; )*) => {$($(
        impl Field for $kind {
            fn add_to(self, instruction: &mut Instruction) {
                let ($value, $at) = (self, instruction.at);
                instruction.operands.push($operand);
            }
        }
    )+)*};
}

single! {
    u8, i8, u16, i16, u32, i32: |value, _| Operand::Int(value.into());
    i64: |value, _| Operand::Int(value);
    u64: |value, _| Operand::Int(value.cast_signed());
    U6: |value, _| Operand::Int(u8::from(value).into());
    VReg: |reg, _| Operand::Vector(reg.to_u8());
    u128: |value, _| Operand::VectorConstant(value);
    XReg: |reg, _| Operand::Reg(x(reg));
    FReg: |reg, _| Operand::Reg(Reg::f(reg.to_u8()));
    PcRelOffset: |offset, at| Operand::Target(at.wrapping_add_signed(offset.into()));
    AddrO32: |it, _| Operand::Address(Address::Host { base: x(it.addr), offset: it.offset });
    AddrZ: |it, _| Operand::Address(Address::Nullable { base: x(it.addr), offset: it.offset });
    AddrG32: |it, _| guest(it.host_heap_base, Bound::In(x(it.host_heap_bound)), it.wasm_addr, it.offset);
    AddrG32Bne: |it, _| {
        let bound = Bound::At(x(it.host_heap_bound_addr), it.host_heap_bound_offset);
        guest(it.host_heap_base, bound, it.wasm_addr, it.offset.into())
    };
}

impl<D: Field, A: Field, B: Field> Field for BinaryOperands<D, A, B> {
    fn add_to(self, instruction: &mut Instruction) {
        self.dst.add_to(instruction);
        self.src1.add_to(instruction);
        self.src2.add_to(instruction);
    }
}

impl Field for UpperRegSet<XReg> {
    fn add_to(self, instruction: &mut Instruction) {
        self.into_iter().for_each(|reg| reg.add_to(instruction));
    }
}

fn x(reg: XReg) -> Reg {
    Reg::x(reg.to_u8())
}

fn guest(base: XReg, bound: Bound, index: XReg, offset: u16) -> Operand {
    Operand::Address(Address::Guest { base: x(base), bound, index: x(index), offset })
}
