//! Lays out the new text: the original bytecode with its entries redirected, the stubs through which the interpreter
//! enters and leaves the native code, the tables of `runtime.c`, and the native code.

use std::collections::{BTreeMap, BTreeSet};

use pulley_interpreter::{AddrO32, FReg, PcRelOffset, Reg as _, UpperRegSet, XReg, encode};
use wasmtime_environ::{BuiltinFunctionIndex, HostCall};

use crate::artifact::{Artifact, Kind};
use crate::flow::Plan;
use crate::registers::Counts;
use crate::{Cpu, Error, MARK};

/// The interpreter calls `x0` with the signature of this host call: `(u32, u64, u32) -> u32`.
const HOST_CALL: u8 = HostCall::Builtin(BuiltinFunctionIndex::memory_grow()).index() as u8;
/// A register that holds no value between instructions.
const SCRATCH: XReg = XReg::spilltmp0;

/// The sizes of `Value`, `Exit` and `Function` in `runtime.c`, and of the link between frames.
const VALUE: i32 = 8;
const EXIT: i32 = 24;
const RECORD: usize = 16;
const LINK: i32 = 8;
const HASH_FACTOR: u32 = 0x9e37_79b1;

pub(crate) struct Glue<'a> {
    artifact: &'a Artifact<'a>,
    plans: &'a BTreeMap<u32, &'a Plan>,
    text: Vec<u8>,
    /// The registers in the state.
    registers: Counts,
    /// The stubs that enter and that leave the native code, by the registers that they transfer.
    entries: BTreeMap<Counts, u32>,
    exits: BTreeMap<Counts, u32>,
    /// The offset of the instruction that yields the address of the native code.
    link: usize,
    /// The offset of the record of each function.
    records: BTreeMap<u32, usize>,
    /// The macros that `runtime.h` expects.
    pub(crate) constants: BTreeMap<&'static str, u32>,
}

impl<'a> Glue<'a> {
    pub(crate) fn new(artifact: &'a Artifact<'a>, plans: &'a BTreeMap<u32, &'a Plan>) -> Self {
        let registers = (artifact.any.arguments | artifact.any.results).counts();
        let (entries, exits, records, constants) = Default::default();
        let text = artifact.text.to_vec();
        let mut glue = Self { artifact, plans, text, registers, entries, exits, link: 0, records, constants };

        glue.write_call();
        plans.values().filter(|plan| plan.sites.is_entered).for_each(|plan| glue.redirect(plan));
        glue.write_tables();
        glue
    }

    /// Returns the offset of the native code.
    pub(crate) fn end(&self) -> u32 {
        self.text.len() as u32
    }

    /// Returns the bytes below a frame through which the stubs pass registers.
    fn area(&self) -> u32 {
        (LINK + EXIT + VALUE * i32::from(self.registers.integers + self.registers.floats)).cast_unsigned()
    }

    fn here(&self, target: u32) -> PcRelOffset {
        target.wrapping_sub(self.end()).cast_signed().into()
    }

    /// Writes the call of `enter`, and the jump to the stub that it selects.
    fn write_call(&mut self) {
        let text = &mut self.text;
        encode::xmov_lr(text, XReg::x1);
        encode::xmov(text, XReg::x2, XReg::sp);
        encode::xmov_fp(text, XReg::x3);
        self.link = text.len();
        encode::xpcadd(text, XReg::x0, 0);
        encode::call_indirect_host(text, HOST_CALL);

        encode::xload64le_o32(text, XReg::sp, AddrO32 { addr: XReg::x0, offset: 0 });
        encode::xload32le_o32(text, SCRATCH, AddrO32 { addr: XReg::x0, offset: 8 });
        encode::xjump(text, SCRATCH);
    }

    /// Returns the stub that passes these registers to the native code.
    fn entry(&mut self, counts: Counts) -> u32 {
        if let Some(known) = self.entries.get(&counts) {
            return *known;
        }
        let (start, area) = (self.end(), self.area());

        encode::stack_alloc32(&mut self.text, area);
        let slot = |index: u8| on_stack(VALUE * i32::from(index));
        integers(counts).for_each(|reg| encode::xstore64le_o32(&mut self.text, slot(reg.to_u8()), reg));
        floats(counts).for_each(|reg| encode::fstore64le_o32(&mut self.text, slot(counts.integers + reg.to_u8()), reg));
        let call = self.here(self.artifact.text.len() as u32);
        encode::jump(&mut self.text, call);

        self.entries.insert(counts, start);
        start
    }

    /// Returns the stub that loads these registers and the link below the stack pointer, and continues at `Exit.target`.
    /// The offset is relative to the end of the original text.
    fn exit(&mut self, counts: Counts) -> u32 {
        if let Some(known) = self.exits.get(&counts) {
            return *known;
        }
        let start = self.end() - self.artifact.text.len() as u32;
        let text = &mut self.text;

        let slot = |index: u8| on_stack(-LINK - EXIT - VALUE * i32::from(counts.integers + counts.floats - index));
        integers(counts).for_each(|reg| encode::xload64le_o32(text, reg, slot(reg.to_u8())));
        floats(counts).for_each(|reg| encode::fload64le_o32(text, reg, slot(counts.integers + reg.to_u8())));

        // Only `pop_frame` sets the frame pointer and the return address, and it reads them at the frame pointer.
        encode::xload64le_o32(text, SCRATCH, on_stack(-LINK));
        encode::push_frame(text);
        encode::xstore64le_o32(text, on_stack(0), SCRATCH);
        encode::pop_frame(text);
        encode::xload32le_o32(text, SCRATCH, on_stack(-LINK - EXIT + 12));
        encode::xjump(text, SCRATCH);

        self.exits.insert(counts, start);
        start
    }

    /// Overwrites the start, the return addresses and the traps of a function.
    fn redirect(&mut self, plan: &Plan) {
        let mut prologue = Vec::new();
        match plan.frame {
            0 => encode::push_frame(&mut prologue),
            size => encode::push_frame_save(&mut prologue, size, UpperRegSet::<XReg>::default()),
        }
        self.overwrite(plan.start, &prologue);
        self.enter_at(plan.start + prologue.len() as u32, plan.signature.arguments.counts());
        plan.sites.resumptions.iter().for_each(|at| self.enter_at(*at, self.artifact.any.results.counts()));

        let mut trap = Vec::new();
        encode::trap(&mut trap);
        plan.sites.traps.keys().for_each(|at| self.overwrite(*at, &trap));
    }

    fn enter_at(&mut self, at: u32, counts: Counts) {
        let mut call = Vec::new();
        encode::call(&mut call, (self.entry(counts) - at).cast_signed());
        self.overwrite(at, &call);
    }

    fn overwrite(&mut self, at: u32, bytes: &[u8]) {
        self.text[at as usize..][..bytes.len()].copy_from_slice(bytes);
    }

    fn write_tables(&mut self) {
        let any = self.artifact.any;
        let mut records = Vec::new();
        for function in self.artifact.functions.values() {
            let (Kind::Wasm(signature) | Kind::Host(signature)) = function.kind else { continue };
            let counts = signature.arguments.counts();
            let transfer = self.exit(counts) | u32::from(counts.integers) << 16 | u32::from(counts.floats) << 24;
            records.push([function.start, function.end, 0, transfer]);
        }

        let (arguments, results) = (any.arguments.counts(), any.results.counts());
        let exits = [arguments, results, Counts::default()].map(|counts| self.exit(counts));
        self.text.resize(self.text.len().next_multiple_of(4), 0);
        let table = self.end();
        for record in &records {
            self.records.insert(record[0], self.text.len());
            self.text.extend(record.iter().flat_map(|word| word.to_le_bytes()));
        }

        // An open-addressed table of the records, which has at least one gap.
        let bits = (records.len() * 3 / 2 + 2).next_power_of_two().ilog2();
        let mut index = vec![0_u32; 1 << bits];
        for (start, record) in &self.records {
            let first = (start.wrapping_mul(HASH_FACTOR) >> (32 - bits)) as usize;
            let free = (first..).map(|at| at % (1 << bits)).find(|at| index[*at] == 0);
            index[free.unwrap_or(first)] = *record as u32;
        }
        let hash = self.end();
        self.text.extend(index.iter().flat_map(|word| word.to_le_bytes()));
        self.text.resize(self.text.len().next_multiple_of(8), 0);

        self.constants = BTreeMap::from([
            ("AREA", self.area()),
            ("POLLS_EPOCH", self.artifact.polls_epoch.into()),
            ("INTEGERS", self.registers.integers.into()),
            ("FLOATS", self.registers.floats.into()),
            ("ARGUMENT_INTEGERS", arguments.integers.into()),
            ("ARGUMENT_FLOATS", arguments.floats.into()),
            ("RESULT_INTEGERS", results.integers.into()),
            ("RESULT_FLOATS", results.floats.into()),
            ("STUBS", self.artifact.text.len() as u32),
            ("STUB_ARGUMENTS", exits[0]),
            ("STUB_RESULTS", exits[1]),
            ("STUB_NOTHING", exits[2]),
            ("TABLE", table),
            ("TABLE_LENGTH", (hash - table) / RECORD as u32),
            ("HASH", hash),
            ("HASH_BITS", bits),
            ("HASH_FACTOR", HASH_FACTOR),
            ("NATIVE", self.end()),
        ]);
    }

    /// Adds the native code, and returns the whole file.
    pub(crate) fn finish(mut self, cpu: Cpu, built: &Built) -> Result<Vec<u8>, Error> {
        let mut link = Vec::new();
        encode::xpcadd(&mut link, XReg::x0, (built.enter - self.link as u32).cast_signed());
        self.overwrite(self.link as u32, &link);

        let mut traps = self.artifact.traps.clone();
        for plan in self.plans.values() {
            let address = built.addresses.get(&plan.start).ok_or(Error::Unexpected("a function was not linked"))?;
            self.overwrite(self.records[&plan.start] as u32 + 8, &address.to_le_bytes());

            if plan.sites.is_entered {
                traps.extract_if(plan.start..plan.end, |_, _| true).for_each(drop);
                traps.extend(&plan.sites.traps);
            }
        }

        self.text.extend(&built.code);
        self.text.extend(MARK);
        self.artifact.rewrite(cpu, &self.text, &traps)
    }
}

fn on_stack(offset: i32) -> AddrO32 {
    AddrO32 { addr: XReg::sp, offset }
}

fn integers(counts: Counts) -> impl Iterator<Item = XReg> {
    (0..counts.integers).filter_map(XReg::new)
}

fn floats(counts: Counts) -> impl Iterator<Item = FReg> {
    (0..counts.floats).filter_map(FReg::new)
}

/// The native code. Functions are named by the offsets of their bytecode.
pub(crate) struct Built {
    pub(crate) code: Vec<u8>,
    /// The offset in the text by which to call `enter`, and each function.
    pub(crate) enter: u32,
    pub(crate) addresses: BTreeMap<u32, u32>,
    pub(crate) sizes: BTreeMap<u32, usize>,
    /// The functions whose native frame is too large. If there are any, the code must not be used.
    pub(crate) oversized: BTreeSet<u32>,
}
