//! Encodes a function with its charges and checks.
//!
//! A function works on a copy of the counter in a local. It loads the copy when it first needs it, and stores it before
//! other code can run: at calls, returns and throws. A trap loses the difference, which is less than one report.
//!
//! The code that makes a report always ends with a branch back to a loop. Cranelift places such a block out of line,
//! whereas it would make the common case jump over the body of a plain `if`.

use wasm_encoder::{BlockType, Encode, InstructionSink, ValType};

use crate::charges::Charges;
use crate::ir::{Body, Catch, FUNCTION, Kind, Label, Op};
use crate::liveness::{LocalSet, live_locals};
use crate::origins::{Origins, Span};
use crate::runtime::{Runtime, push_minimum};
use crate::sections::Items;
use crate::{Error, Limit};

/// Maximum charge for one bulk instruction, which keeps the counter from overflowing. No memory is this large.
const MAX_LENGTH: i64 = 1 << 40;
/// Number of locals that a function of any size may save, summed over its checks.
const MIN_SAVES: usize = 64;

/// Returns the new body of a function.
pub(crate) fn emit(
    body: &Body<'_>,
    charges: &Charges,
    checks_on_entry: bool,
    runtime: &mut Runtime,
    origins: &mut Origins,
) -> Result<Vec<u8>, Error> {
    let mut emitter = Emitter {
        body,
        runtime,
        code: Vec::with_capacity(body.size * 5 / 4),
        spans: Vec::new(),
        levels: vec![0; body.labels.len()],
        level: 0,
        live: live_locals(body),
        saves_left: MIN_SAVES + body.size / 4,
        current: Copies::GLOBAL,
        at_label: body.labels.iter().map(|info| if info.is_handler { Copies::GLOBAL } else { Copies::BOTH }).collect(),
        at_if: vec![None; body.labels.len()],
        added_locals: Vec::new(),
    };
    emitter.at_label[FUNCTION] = Copies::GLOBAL;
    emitter.charge(charges.entry);
    if checks_on_entry {
        emitter.check(emitter.live[FUNCTION]);
    }
    for (index, op) in body.ops.iter().enumerate() {
        emitter.charge(charges.before[index]);
        emitter.push(op, charges.on_branch[index]);
    }
    Limit::Locals.check(body.local_count as usize + emitter.added_locals.len())?;
    let mut declarations = Items::default();
    for local in &emitter.added_locals {
        1_u32.encode(declarations.push());
        local.ty().encode(&mut declarations.bytes);
    }
    let mut function = declarations.appended_to(body.declarations)?;
    origins.record(body, emitter.spans.into_iter().map(|span| span.shifted(function.len())).collect());
    function.extend(emitter.code);
    Limit::FunctionSize.check(function.len())?;
    Ok(function)
}

/// A local that the rewrite adds on first use.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AddedLocal {
    Counter,
    Length32,
    Length64,
}

impl AddedLocal {
    fn ty(self) -> ValType {
        if self == Self::Length32 { ValType::I32 } else { ValType::I64 }
    }
}

/// The copies of the counter that are up to date. At least one always is.
#[derive(Clone, Copy)]
struct Copies {
    local: bool,
    global: bool,
}

impl Copies {
    const LOCAL: Self = Self { local: true, global: false };
    const GLOBAL: Self = Self { local: false, global: true };
    const BOTH: Self = Self { local: true, global: true };
}

struct Emitter<'e, 'a> {
    body: &'e Body<'a>,
    runtime: &'e mut Runtime,
    code: Vec<u8>,
    /// The parts of `code` that are copied from the original.
    spans: Vec<Span>,
    /// The nesting level of each open label in the output.
    levels: Vec<u32>,
    /// The nesting level of the innermost block in the output.
    level: u32,
    live: Vec<LocalSet>,
    /// Number of locals that may still be saved, which keeps the output proportional to the input.
    saves_left: usize,
    current: Copies,
    /// The copies that are up to date on every branch to each label so far.
    at_label: Vec<Copies>,
    /// The copies that are up to date at the start of each `if` whose `else` has not been reached.
    at_if: Vec<Option<Copies>>,
    added_locals: Vec<AddedLocal>,
}

impl Emitter<'_, '_> {
    fn push(&mut self, op: &Op<'_>, on_branch: i64) {
        match *op {
            Op::Code { bytes, .. } => self.copy(bytes),
            Op::Call { bytes, .. } | Op::Exit { bytes, .. } => {
                self.store();
                self.copy(bytes);
                self.current = Copies::GLOBAL;
            }
            Op::ChargeLength { is_64 } => self.charge_length(is_64),
            Op::Check => self.check(0),
            Op::Open(label) => self.open(label),
            Op::Try(label, ref catches) => {
                let catches: Vec<_> = catches.iter().map(|catch| self.catch(*catch)).collect();
                let ty = self.body.labels[label].ty;
                self.sink().try_table(ty, catches);
                self.enter(label);
            }
            Op::Else(label) => self.start_else(label),
            Op::End(label) => self.end(label, on_branch),
            Op::Br(label) => {
                let depth = self.branch_to(label);
                self.sink().br(depth);
            }
            Op::BrIf(label) if on_branch == 0 => {
                let depth = self.branch_to(label);
                self.sink().br_if(depth);
            }
            Op::BrIf(label) => {
                let not_taken = self.current;
                self.sink().if_(BlockType::Empty);
                self.charge(on_branch);
                let depth = self.branch_to(label);
                self.sink().br(depth + 1).end();
                self.current = not_taken;
            }
            Op::BrTable(ref labels) => {
                let mut depths: Vec<_> = labels.iter().map(|label| self.branch_to(*label)).collect();
                let default = depths.pop().expect("a table has a default target");
                self.sink().br_table(depths, default);
            }
            Op::BrOn { label, prefix, suffix } => {
                let depth = self.branch_to(label);
                self.code.extend(prefix);
                depth.encode(&mut self.code);
                self.code.extend(suffix);
            }
            Op::Latch(label) => {
                let depth = self.branch_to(label);
                self.push_counter().i64_const(0).i64_ge_s().br_if(depth);
                self.report(self.live[label]);
                self.sink().br(depth + 1);
            }
        }
        if op.is_terminator() {
            // Unreachable code puts no constraint on the label that follows it.
            self.current = Copies::BOTH;
        }
    }

    fn copy(&mut self, bytes: &[u8]) {
        self.spans.extend(Span::from_copy(self.body, bytes, self.code.len()));
        self.code.extend(bytes);
    }

    /// Opens a block. A loop is wrapped in a second one, through which it is entered again after a report. The inner
    /// loop then has no call, and the values that it does not change remain invariant.
    fn open(&mut self, label: Label) {
        let info = self.body.labels[label];
        match info.kind {
            Kind::Block => _ = self.sink().block(info.ty),
            Kind::If => {
                self.at_if[label] = Some(self.current);
                self.sink().if_(info.ty);
            }
            Kind::Loop | Kind::LatchedLoop => {
                self.at_label[label] = if info.is_handler { Copies::GLOBAL } else { Copies::LOCAL };
                self.arrive(label);
                self.current = self.at_label[label];
                self.sink().loop_(info.ty).loop_(info.ty);
                self.level += 1;
            }
        }
        self.enter(label);
        if info.kind == Kind::Loop && info.takes_values {
            self.check(self.live[label]);
        } else if info.kind == Kind::Loop {
            self.report_if_due(self.live[label], 1);
        }
    }

    fn enter(&mut self, label: Label) {
        self.level += 1;
        self.levels[label] = self.level;
    }

    fn start_else(&mut self, label: Label) {
        self.arrive(label);
        self.sink().else_();
        self.current = self.at_if[label].take().expect("an `else` belongs to an `if`");
    }

    fn end(&mut self, label: Label, on_else: i64) {
        if self.body.labels[label].kind.is_loop() {
            self.sink().end().end();
            self.level -= 2;
            return;
        }
        if self.at_if[label].is_some() {
            self.start_else(label);
            self.charge(on_else);
        }
        self.arrive(label);
        self.current = self.at_label[label];
        self.sink().end();
        self.level = self.level.saturating_sub(1);
    }

    /// Prepares a branch, and returns its depth.
    fn branch_to(&mut self, label: Label) -> u32 {
        self.arrive(label);
        self.depth(label)
    }

    /// Ensures that one copy of the counter is up to date on this and all earlier paths to a label.
    fn arrive(&mut self, label: Label) {
        let earlier = self.at_label[label];
        if !earlier.global {
            self.load();
        } else if !earlier.local {
            self.store();
        }
        self.at_label[label] =
            Copies { local: earlier.local && self.current.local, global: earlier.global && self.current.global };
    }

    fn charge(&mut self, amount: i64) {
        if amount != 0 {
            self.push_counter().i64_const(amount).i64_sub();
            self.pop_counter();
        }
    }

    fn charge_length(&mut self, is_64: bool) {
        let length = self.local(if is_64 { AddedLocal::Length64 } else { AddedLocal::Length32 });
        self.sink().local_tee(length);
        let code = &mut self.push_counter();
        if is_64 {
            push_minimum(code, length, MAX_LENGTH);
        } else {
            code.local_get(length).i64_extend_i32_u();
        }
        code.i64_sub();
        self.pop_counter();
        self.check(0);
    }

    /// Checks the counter and continues with the next instruction.
    fn check(&mut self, live: LocalSet) {
        self.load();
        self.sink().loop_(BlockType::Empty);
        self.report_if_due(live, 0);
        self.sink().end();
    }

    /// If the counter is negative, makes a report and branches to the loop at `depth`.
    fn report_if_due(&mut self, live: LocalSet, depth: u32) {
        self.push_counter().i64_const(0).i64_lt_s().if_(BlockType::Empty);
        let not_due = self.current;
        self.report(live);
        self.sink().br(depth + 1).end();
        self.current = not_due;
    }

    /// Makes a report, during which the `live` locals are kept in globals. Both copies are up to date afterwards.
    fn report(&mut self, live: LocalSet) {
        let locals = self.body.saved_locals.iter().enumerate().filter(|(position, _)| live >> position & 1 == 1);
        let locals: Vec<_> = locals.map(|(_, local)| *local).take(self.saves_left).collect();
        self.saves_left -= locals.len();
        let slots = self.runtime.slots(locals.iter().map(|(_, ty)| *ty));
        let report = self.runtime.report;
        self.store();
        let mut code = self.sink();
        for ((local, _), slot) in locals.iter().zip(&slots) {
            code.local_get(*local).global_set(*slot);
        }
        code.call(report);
        for ((local, _), slot) in locals.iter().zip(&slots) {
            code.global_get(*slot).local_set(*local);
        }
        self.current = Copies::GLOBAL;
        self.load();
    }

    /// Brings the local copy of the counter up to date.
    fn load(&mut self) {
        if !std::mem::replace(&mut self.current.local, true) {
            let (global, local) = (self.runtime.counter, self.local(AddedLocal::Counter));
            self.sink().global_get(global).local_set(local);
        }
    }

    /// Brings the global counter up to date.
    fn store(&mut self) {
        if !std::mem::replace(&mut self.current.global, true) {
            let global = self.runtime.counter;
            self.push_counter().global_set(global);
        }
    }

    fn push_counter(&mut self) -> InstructionSink<'_> {
        self.load();
        let local = self.local(AddedLocal::Counter);
        let mut code = self.sink();
        code.local_get(local);
        code
    }

    fn pop_counter(&mut self) {
        let local = self.local(AddedLocal::Counter);
        self.sink().local_set(local);
        self.current = Copies::LOCAL;
    }

    fn local(&mut self, local: AddedLocal) -> u32 {
        let position = self.added_locals.iter().position(|added| *added == local).unwrap_or_else(|| {
            self.added_locals.push(local);
            self.added_locals.len() - 1
        });
        self.body.local_count + position as u32
    }

    fn catch(&self, catch: Catch) -> wasm_encoder::Catch {
        let label = self.depth(catch.label);
        match (catch.tag, catch.has_ref) {
            (Some(tag), false) => wasm_encoder::Catch::One { tag, label },
            (Some(tag), true) => wasm_encoder::Catch::OneRef { tag, label },
            (None, false) => wasm_encoder::Catch::All { label },
            (None, true) => wasm_encoder::Catch::AllRef { label },
        }
    }

    fn depth(&self, label: Label) -> u32 {
        self.level - self.levels[label]
    }

    fn sink(&mut self) -> InstructionSink<'_> {
        InstructionSink::new(&mut self.code)
    }
}
