//! Decides where the counter is checked, apart from the checks that loops have by default.
//!
//! A check may call the host, which makes a small function much more expensive. A function therefore checks on entry
//! only if it is needed to limit the work between two checks:
//!
//! - Every cycle of direct calls or tail calls contains a function that checks.
//! - A function that is called indirectly checks unless it is short and reaches no indirect call without a check.
//! - A function that is visible outside the module checks, because its caller may use another counter or none.
//! - Long paths, including the functions that they call, are divided by further checks.
//!
//! As with wasmtime's fuel, a return is not checked, so the frames of a deep recursion can each finish one such path.

use crate::ir::{Body, Callee, Kind, Op};
use crate::layout::Visibility;

/// Fuel after which a path through a function gets another check.
const MAX_PATH: u64 = 10_000;
/// Limit on the work of a function without an entry check that is only called directly.
const MAX_DIRECT: u64 = 2000;
/// Limit on the work of a function without an entry check that is called indirectly. An indirect call is assumed to do
/// this much work, so it cannot be part of such a function.
const MAX_INDIRECT: u64 = 200;

/// The result for a module.
pub(crate) struct Checks {
    /// Whether each function checks the counter on entry.
    pub(crate) on_entry: Vec<bool>,
    /// The functions, each after those of its direct callees that do not check on entry.
    pub(crate) order: Vec<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Visit {
    Pending,
    Active,
    Done,
}

/// Selects the functions that check on entry, and inserts checks into long paths.
pub(crate) fn place(bodies: &mut [Body<'_>], visibility: &[Visibility]) -> Checks {
    let mut checks = order_and_break_cycles(bodies);
    // Maximum work of each function that its caller has to account for.
    let mut unchecked_work = vec![0; bodies.len()];
    for &function in &checks.order {
        let work = divide_paths(&mut bodies[function], &unchecked_work);
        checks.on_entry[function] |= match visibility[function] {
            Visibility::Direct => work >= MAX_DIRECT,
            Visibility::Indirect => work >= MAX_INDIRECT,
            Visibility::External => true,
        };
        if !checks.on_entry[function] {
            unchecked_work[function] = work;
        }
    }
    bodies.iter_mut().for_each(|body| remove_redundant_latches(body, &checks.on_entry));
    checks
}

/// Searches the graph of direct calls depth-first. The target of every call that closes a cycle checks on entry.
fn order_and_break_cycles(bodies: &[Body<'_>]) -> Checks {
    let mut checks = Checks { on_entry: vec![false; bodies.len()], order: Vec::with_capacity(bodies.len()) };
    let mut visits = vec![Visit::Pending; bodies.len()];
    for root in 0..bodies.len() {
        if visits[root] != Visit::Pending {
            continue;
        }
        visits[root] = Visit::Active;
        let mut stack = vec![(root, bodies[root].ops.iter())];
        while let Some((function, ops)) = stack.last_mut() {
            let Some(op) = ops.next() else {
                visits[*function] = Visit::Done;
                checks.order.push(*function);
                stack.pop();
                continue;
            };
            let Some(Callee::Defined(callee)) = op.callee() else { continue };
            match visits[callee] {
                Visit::Pending => {
                    visits[callee] = Visit::Active;
                    stack.push((callee, bodies[callee].ops.iter()));
                }
                Visit::Active => checks.on_entry[callee] = true,
                Visit::Done => {}
            }
        }
    }
    checks
}

/// Inserts checks into long paths. Returns the work of the longest path that has no back edge and no inserted check.
fn divide_paths(body: &mut Body<'_>, unchecked_work: &[u64]) -> u64 {
    // Maximum work on arrival at the end of each block.
    let mut at_end = vec![0; body.labels.len()];
    // Work at the start of each `if` whose `else` has not been reached.
    let mut at_if = vec![0; body.labels.len()];
    let (mut work, mut longest) = (0, 0);
    for op in std::mem::take(&mut body.ops) {
        let added = match (&op, op.callee()) {
            (Op::Code { cost, .. }, _) => u64::from(*cost),
            (_, Some(Callee::Defined(callee))) => unchecked_work[callee],
            (_, Some(Callee::Indirect)) => MAX_INDIRECT,
            _ => 0,
        };
        if added > 0 && work > MAX_PATH {
            body.ops.push(Op::Check);
            work = 0;
        }
        work += added;
        longest = longest.max(work);
        op.targets().iter().for_each(|label| at_end[*label] = work.max(at_end[*label]));
        match op {
            Op::Open(label) if body.labels[label].kind == Kind::If => at_if[label] = work,
            Op::Else(label) => {
                at_end[label] = work.max(at_end[label]);
                work = std::mem::take(&mut at_if[label]);
            }
            Op::End(label) if body.labels[label].kind.is_loop() => {}
            // An exception can arrive from any earlier point.
            Op::End(label) if body.labels[label].is_handler => work = longest,
            Op::End(label) => work = work.max(at_end[label]).max(at_if[label]),
            _ if op.is_terminator() => work = 0,
            _ => {}
        }
        body.ops.push(op);
    }
    longest
}

/// Removes the check from the back edge of each loop in which every iteration calls a function that checks on entry.
fn remove_redundant_latches(body: &mut Body<'_>, checks_on_entry: &[bool]) {
    const UNREACHABLE: usize = usize::MAX;
    // Every path to the current operation makes such a call at this index or later. 0 stands for no call.
    let mut last_call = 0;
    let mut at_end: Vec<_> = body.labels.iter().map(|info| if info.is_handler { 0 } else { UNREACHABLE }).collect();
    let (mut at_if, mut opened_at) = (vec![UNREACHABLE; at_end.len()], vec![0; at_end.len()]);
    for (index, op) in body.ops.iter_mut().enumerate() {
        op.targets().iter().for_each(|label| at_end[*label] = last_call.min(at_end[*label]));
        match *op {
            Op::Call { callee: Callee::Defined(callee), .. } if checks_on_entry[callee] => last_call = index,
            Op::Open(label) if body.labels[label].kind == Kind::If => at_if[label] = last_call,
            Op::Open(label) => opened_at[label] = index,
            Op::Else(label) => {
                at_end[label] = last_call.min(at_end[label]);
                last_call = std::mem::replace(&mut at_if[label], UNREACHABLE);
            }
            Op::End(label) if !body.labels[label].kind.is_loop() => {
                last_call = last_call.min(at_end[label]).min(at_if[label]);
            }
            Op::Latch(label) if last_call > opened_at[label] => *op = Op::Br(label),
            _ => {}
        }
        if op.is_terminator() {
            last_call = UNREACHABLE;
        }
    }
}
