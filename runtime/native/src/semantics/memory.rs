//! Loads and stores.

use wasmtime_environ::Trap;

use super::{Cause, Name, Writer};
use crate::decode::{Address, Bound, Operand};
use crate::registers::{Part, Reg};

impl Writer<'_> {
    pub(super) fn memory(&mut self, Name { stem, bits, suffix }: Name) -> Option<()> {
        let (address, value) = match stem {
            _ if suffix.starts_with("be") => return None,
            "xload" | "fload" => (1, 0),
            "xstore" | "fstore" => (0, 1),
            _ => return None,
        };
        let (Operand::Address(address), reg) = (self.operand(address)?, self.reg(value)?) else { return None };

        let place = self.locate(address, bits)?;
        let is_load = stem.ends_with("load");
        if bits == 64 && matches!(address, Address::Host { base: Reg::SP, .. }) {
            return if is_load { self.reload(reg, &place) } else { self.spill(reg, &place) };
        }

        let access = if self.is_aligned(address, bits) { "aligned_" } else { "" };
        if !is_load {
            let value = self.read(reg, bits);
            let value = if reg.is_float() { format!("f{bits}_bits({value})") } else { value };
            self.step.code += &format!("{access}store{bits}({place},{value});");
            return Some(());
        }

        if let Address::Host { base, .. } | Address::Nullable { base, .. } = address {
            // The stack also holds addresses within a memory.
            self.step.loaded_through = Some(base).filter(|base| *base != Reg::SP && bits == 32 && !reg.is_float());
        }
        let loaded = format!("{access}load{bits}({place})");
        match (reg.is_float(), suffix.contains("_s32")) {
            (true, _) => self.put(bits, &format!("f{bits}_of({loaded})")),
            (false, true) => self.put(32, &format!("(i{bits}){loaded}")),
            (false, false) => self.put(bits, &loaded),
        }
    }

    /// Moves a vector, as Cranelift does for short copies and fills. Its halves are the variables `vN` and `wN`, which
    /// no call preserves or passes on.
    pub(super) fn vector(&mut self, Name { stem, bits, suffix }: Name) -> Option<()> {
        let code = match (stem, self.operand(0)?, self.operand(1)?) {
            _ if suffix.starts_with("be") => return None,
            ("vmov", Operand::Vector(to), Operand::Vector(from)) => format!("v{to}=v{from};w{to}=w{from};"),
            ("vconst", Operand::Vector(to), Operand::VectorConstant(value)) => {
                format!("v{to}={}ull;w{to}={}ull;", value as u64, value >> 64)
            }
            ("vload", Operand::Vector(to), Operand::Address(address)) if bits == 128 => {
                let place = self.locate(address, bits)?;
                format!("v{to}=load64({place});w{to}=load64({place}+8);")
            }
            ("vstore", Operand::Address(address), Operand::Vector(from)) => {
                let place = self.locate(address, bits)?;
                format!("store64({place},v{from});store64({place}+8,w{from});")
            }
            _ => return None,
        };
        self.step.code += &code;
        Some(())
    }

    /// Writes the checks of an access, and returns its address.
    fn locate(&mut self, address: Address, bits: u8) -> Option<String> {
        Some(match address {
            Address::Host { base, offset } => format!("{}+{}u", self.read(base, 32), offset.cast_unsigned()),
            Address::Nullable { base, offset } => {
                let base = self.read(base, 32);
                self.trap_if(&format!("!{base}"), Cause::Listed);
                format!("{base}+{}u", offset.cast_unsigned())
            }
            Address::Guest { base, bound, index, offset } => {
                let bound = match bound {
                    Bound::In(reg) => self.read(reg, 32),
                    Bound::At(reg, at) => format!("aligned_load32({}+{at})", self.read(reg, 32)),
                };
                // As in the interpreter. Cranelift uses this form only if the memory is never smaller than `end`.
                let (index, end) = (self.read(index, 32), u32::from(offset) + u32::from(bits / 8));
                self.trap_if(&format!("{index}>{bound}-{end}u"), Cause::Known(Trap::MemoryOutOfBounds));
                format!("{}+{index}+{offset}u", self.read(base, 32))
            }
        })
    }

    fn is_aligned(&self, address: Address, bits: u8) -> bool {
        let (Address::Host { base, offset } | Address::Nullable { base, offset }) = address else { return false };
        self.facts.aligned.has(base.narrow()) && offset % i32::from(bits / 8).min(4) == 0
    }

    /// Stores a register on the stack. Cranelift spills all 64 bits, whatever the type of the value is.
    fn spill(&mut self, reg: Reg, place: &str) -> Option<()> {
        let has_wide = self.facts.defined.has(reg.wide());
        self.step.reads |= reg.value(if has_wide { 64 } else { 32 });

        for part in (self.step.reads & reg.both()).iter() {
            self.step.code += &format!("{}={part};", slot(place, part));
        }
        Some(())
    }

    fn reload(&mut self, reg: Reg, place: &str) -> Option<()> {
        (self.step.defines, self.step.overwrites) = (reg.both(), reg.both());
        self.step.code.extend(reg.both().iter().map(|part| format!("{part}={};", slot(place, part))));
        Some(())
    }
}

fn slot(place: &str, part: Part) -> String {
    format!("SLOT({place}).{}", part.member())
}
