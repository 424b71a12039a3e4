//! The meaning of each instruction, as C. The names of the macros are those of `runtime.h`.

mod float;
mod integer;
mod memory;

use std::fmt::Write as _;

use wasmtime_environ::Trap;

use crate::decode::{Instruction, Operand};
use crate::registers::{Parts, Reg};

/// What is known before an instruction, on every path to it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Facts {
    /// The variables that hold a value.
    pub(crate) defined: Parts,
    /// Those that hold a pointer from the runtime, which is aligned to a word.
    pub(crate) aligned: Parts,
}

/// The effect of an instruction.
#[derive(Default)]
pub(crate) struct Step {
    pub(crate) code: String,
    pub(crate) reads: Parts,
    /// The variables that get a value, and all those of the same registers.
    pub(crate) defines: Parts,
    pub(crate) overwrites: Parts,
    /// The register through which a word is loaded, which is aligned if that is.
    pub(crate) loaded_through: Option<Reg>,
    /// The causes for which the code jumps to the label `tAT_INDEX`.
    pub(crate) traps: Vec<Cause>,
    pub(crate) flow: Flow,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The instruction itself implies it.
    Known(Trap),
    /// The table of traps has it.
    Listed,
}

#[derive(Default)]
pub(crate) enum Flow {
    #[default]
    Next,
    /// Copies the second register to the first, with whichever parts it has.
    Copy(Reg, Reg),
    /// Goes to one of these offsets.
    Branch(Vec<u32>),
    /// Calls a function, after copying these registers to the first arguments.
    Call(Callee, Vec<Reg>),
    /// Removes the frame, which only a return may follow.
    Leave,
    Return,
}

#[derive(Clone, Copy)]
pub(crate) enum Callee {
    Direct(u32),
    Indirect(Reg),
}

/// The parts of a name such as `xshr32_s_u6`.
#[derive(Clone, Copy)]
struct Name {
    stem: &'static str,
    bits: u8,
    suffix: &'static str,
}

impl Name {
    fn new(name: &'static str) -> Self {
        let (stem, rest) = name.split_at(name.find(|it: char| it.is_ascii_digit()).unwrap_or(name.len()));
        let (bits, suffix) = rest.split_at(rest.find(|it: char| !it.is_ascii_digit()).unwrap_or(rest.len()));
        Self { stem, bits: bits.parse().unwrap_or(0), suffix }
    }
}

/// Returns the effect of an instruction after the first of its function, or `None` if it has no translation.
pub(crate) fn step(instruction: &Instruction, facts: Facts) -> Option<Step> {
    let name = Name::new(instruction.name);
    let families: &[fn(&mut _, Name) -> Option<()>] = match instruction.vectors().next() {
        Some(_) => &[Writer::vector],
        None => &[Writer::control, Writer::memory, Writer::integer, Writer::float],
    };
    let step = families.iter().find_map(|family| {
        let mut writer = Writer { instruction, facts, step: Step::default() };
        family(&mut writer, name).map(|()| writer.step)
    })?;
    (!step.overwrites.overlaps(Reg::SP.both())).then_some(step)
}

/// Writes the code of one instruction, and records what that reads and writes. `None` rejects the instruction.
struct Writer<'a> {
    instruction: &'a Instruction,
    facts: Facts,
    step: Step,
}

impl Writer<'_> {
    fn operand(&self, index: usize) -> Option<Operand> {
        self.instruction.operands.get(index).copied()
    }

    fn reg(&self, index: usize) -> Option<Reg> {
        if let Operand::Reg(reg) = self.operand(index)? { Some(reg) } else { None }
    }

    fn target(&self, index: usize) -> Option<u32> {
        if let Operand::Target(at) = self.operand(index)? { Some(at) } else { None }
    }

    /// Returns a register's value of this many bits, as an unsigned integer or as a float.
    fn read(&mut self, reg: Reg, bits: u8) -> String {
        self.step.reads |= reg.value(bits);
        match bits {
            64 if reg.is_float() => reg.wide().to_string(),
            64 => format!("JOIN({},{})", reg.narrow(), reg.wide()),
            _ => reg.narrow().to_string(),
        }
    }

    /// Does the same for an operand, which may be an immediate.
    fn get(&mut self, index: usize, bits: u8) -> Option<String> {
        match self.operand(index)? {
            Operand::Reg(reg) => Some(self.read(reg, bits)),
            Operand::Int(value) if bits == 64 => Some(format!("{}ull", value.cast_unsigned())),
            Operand::Int(value) => Some(format!("{}u", value as u32)),
            _ => None,
        }
    }

    fn get_signed(&mut self, index: usize, bits: u8) -> Option<String> {
        Some(format!("(i{bits}){}", self.get(index, bits)?))
    }

    /// Assigns a value of this many bits to the first operand.
    fn put(&mut self, bits: u8, value: &str) -> Option<()> {
        let reg = self.reg(0)?;
        self.step.defines |= reg.value(bits);
        self.step.overwrites |= reg.both();

        match bits {
            64 if reg.is_float() => write!(self.step.code, "{}={value};", reg.wide()),
            64 => write!(self.step.code, "SPLIT({},{},{value});", reg.narrow(), reg.wide()),
            _ => write!(self.step.code, "{}={value};", reg.narrow()),
        }
        .ok()
    }

    fn trap_if(&mut self, condition: &str, cause: Cause) {
        let label = format!("t{}_{}", self.instruction.at, self.step.traps.len());
        self.step.code += &format!("if(RARE({condition}))goto {label};");
        self.step.traps.push(cause);
    }

    fn control(&mut self, name: Name) -> Option<()> {
        let count = self.instruction.operands.len();
        self.step.flow = match name.stem {
            "nop" => Flow::Next,
            "ret" => Flow::Return,
            "pop_frame" | "pop_frame_restore" => Flow::Leave,
            "xmov" | "fmov" => {
                self.step.overwrites = self.reg(0)?.both();
                Flow::Copy(self.reg(0)?, self.reg(1)?)
            }
            "trap" => {
                self.trap_if("1", Cause::Listed);
                Flow::Branch(Vec::new())
            }
            "call" => {
                let arguments = (0..count - 1).map(|index| self.reg(index)).collect::<Option<_>>()?;
                Flow::Call(Callee::Direct(self.target(count - 1)?), arguments)
            }
            "call_indirect" => {
                self.step.reads = self.reg(0)?.value(32);
                Flow::Call(Callee::Indirect(self.reg(0)?), Vec::new())
            }
            "jump" => {
                self.step.code = format!("goto l{};", self.target(0)?);
                Flow::Branch(vec![self.target(0)?])
            }
            "br_table" => self.table()?,
            _ => {
                let condition = match name.stem.strip_prefix("br_if")? {
                    "" => self.get(0, 32)?,
                    "_not" => format!("!{}", self.get(0, 32)?),
                    relation => self.compare(relation.strip_prefix("_x")?, name.bits, 0)?,
                };
                self.step.code = format!("if({condition})goto l{};", self.target(count - 1)?);
                Flow::Branch(vec![self.target(count - 1)?, self.instruction.end])
            }
        };
        Some(())
    }

    fn table(&mut self) -> Option<Flow> {
        let targets: Vec<_> =
            (1..self.instruction.operands.len()).map(|index| self.target(index)).collect::<Option<_>>()?;
        let (default, cases) = targets.split_last()?;

        let cases = cases.iter().enumerate().filter(|(_, target)| *target != default);
        let cases: String = cases.map(|(index, target)| format!("case {index}:goto l{target};")).collect();
        self.step.code = format!("switch({}){{{cases}default:goto l{default};}}", self.get(0, 32)?);
        Some(Flow::Branch(targets))
    }
}

#[cfg(test)]
mod tests {
    use pulley_interpreter::{ExtendedOpcode, Opcode};

    use super::*;

    /// Fails if a new version of Pulley has an instruction that would silently leave functions to the interpreter.
    #[test]
    fn only_known_instructions_have_no_translation() {
        let plain = (0..Opcode::ExtendedOp as u8).map(|code| vec![code]);
        let extended = (0..)
            .map_while(ExtendedOpcode::new)
            .map(|code| [&[Opcode::ExtendedOp as u8][..], &(code as u16).to_le_bytes()].concat());

        let mut missing = Vec::new();
        for opcode in plain.chain(extended) {
            // The operands are 0, apart from the size of a table. Further zeros are `nop`.
            let mut bytes = [&opcode[..], &[0; 32]].concat();
            bytes[2] |= u8::from(opcode == [Opcode::BrTable32 as u8]);
            let instruction = crate::decode::function(&bytes, 0).expect("an instruction").remove(0);

            let has_vector = instruction.vectors().next().is_some();
            let is_big_endian = instruction.name.contains("be_");
            if step(&instruction, Facts { defined: Parts::ALL, aligned: Parts::ALL }).is_none()
                && !has_vector
                && !is_big_endian
            {
                missing.push(instruction.name);
            }
        }

        let frames =
            "xjump push_frame push_frame_save stack_alloc32 stack_free32 call_indirect_host xpcadd xmov_fp xmov_lr";
        assert_eq!(missing.join(" "), format!("{frames} xadd128 xsub128 xwidemul64_s xwidemul64_u"));
    }
}
