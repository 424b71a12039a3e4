//! Determines which locals to save where the counter is checked.
//!
//! A call clobbers all vector registers and most others. If a value is live across the call that reports fuel, the
//! register allocator tends to keep it on the stack in the whole loop. Live locals are therefore moved to globals for
//! the duration of the call.
//!
//! The result affects only speed, because saving and restoring a local never changes it. It may be incomplete.

use wasm_encoder::ValType;

use crate::ir::{Access, Body, FUNCTION, Kind, Op};

/// A set of positions in [`Body::saved_locals`].
pub(crate) type LocalSet = u128;

/// Number of passes over a function. Each one carries the result across one more back edge.
const PASSES: usize = 3;

/// Returns, by label, the locals to save at the start of each loop, and for [`FUNCTION`] those to save on entry.
pub(crate) fn live_locals(body: &Body<'_>) -> Vec<LocalSet> {
    let mut at_target = vec![0; body.labels.len()];
    if body.accesses.is_empty() {
        return at_target;
    }
    let mut at_else = at_target.clone();
    let mut live: LocalSet = 0;
    for _ in 0..PASSES {
        live = 0;
        for op in body.ops.iter().rev() {
            if op.is_terminator() {
                live = 0;
            }
            live = op.targets().iter().fold(live, |live, label| live | at_target[*label]);
            match *op {
                Op::Code { ref accesses, .. } => {
                    for access in body.accesses[accesses.clone()].iter().rev() {
                        match access {
                            Access::Read(position) => live |= 1 << position,
                            Access::Write(position) => live &= !(1 << position),
                        }
                    }
                }
                Op::End(label) if !body.labels[label].kind.is_loop() => {
                    (at_target[label], at_else[label]) = (live, live)
                }
                Op::Else(label) => at_else[label] = std::mem::replace(&mut live, at_target[label]),
                Op::Open(label) if body.labels[label].kind == Kind::If => live |= at_else[label],
                Op::Open(label) if body.labels[label].kind.is_loop() => at_target[label] = live,
                _ => {}
            }
        }
    }
    at_target[FUNCTION] = live;
    omit_unused_integers(body, &mut at_target);
    at_target
}

/// Removes from the set of each loop the integers that the loop does not access. Where those are kept hardly matters,
/// and saving them would add much code.
fn omit_unused_integers(body: &Body<'_>, live: &mut [LocalSet]) {
    let is_vector = |position: &usize| !matches!(body.saved_locals[*position].1, ValType::I32 | ValType::I64);
    let vectors = (0..body.saved_locals.len()).filter(is_vector).fold(0, |set, position| set | 1 << position);
    let (mut accessed, mut outer): (LocalSet, _) = (0, Vec::new());
    for op in &body.ops {
        match *op {
            Op::Code { ref accesses, .. } => {
                for Access::Read(position) | Access::Write(position) in &body.accesses[accesses.clone()] {
                    accessed |= 1 << position;
                }
            }
            Op::Open(label) if body.labels[label].kind.is_loop() => outer.push(std::mem::take(&mut accessed)),
            Op::End(label) if body.labels[label].kind.is_loop() => {
                live[label] &= accessed | vectors;
                accessed |= outer.pop().unwrap_or_default();
            }
            _ => {}
        }
    }
}
