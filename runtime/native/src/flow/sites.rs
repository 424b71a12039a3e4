//! Chooses the bytes of a translated function that the interpreter still executes. wasmtime finds backtraces, stack
//! maps and traps by their offsets, so each stays where it was.

use std::collections::BTreeMap;
use std::ops::Range;

use pulley_interpreter::encode::Encode as _;
use pulley_interpreter::{Call, PushFrame, PushFrameSave, Trap};
use wasmtime_environ::CompiledTrap;

use super::{Node, Plan, Reason};
use crate::Cpu;
use crate::artifact::Artifact;
use crate::registers::Parts;
use crate::semantics::{Cause, Flow};

const CROWDED: Reason = "its calls or traps are too close to each other";

#[derive(Default)]
pub(crate) struct Sites {
    /// Whether the start of the function enters the native code. Otherwise only native callers use that.
    pub(crate) is_entered: bool,
    /// The return addresses that enter the native code.
    pub(crate) resumptions: Vec<u32>,
    /// The offset that raises each trap, by the offset of its instruction and its index there.
    pub(crate) slots: BTreeMap<(u32, usize), u32>,
    /// The code of the trap at each of those offsets.
    pub(crate) traps: BTreeMap<u32, u8>,
}

impl Sites {
    pub(crate) fn new(artifact: &Artifact<'_>, plan: &Plan, cpu: Cpu) -> Result<Self, Reason> {
        let mut sites = Self::default();
        let mut space = Space { start: plan.start, is_taken: vec![false; (plan.end - plan.start) as usize] };

        // Entering costs more than interpreting a function that has neither a loop nor a way out.
        let has_exit = plan.reachable().any(|(_, node)| node.suspends() || !node.step.traps.is_empty());
        sites.is_entered = has_exit || plan.frame > 0 || plan.loops().next().is_some();
        if !sites.is_entered {
            return Ok(sites);
        }
        let prologue = if plan.frame == 0 { PushFrame::WIDTH } else { PushFrameSave::WIDTH };
        space.take(plan.start, prologue + Call::WIDTH).ok_or(CROWDED)?;

        for (index, _) in plan.reachable().filter(|(_, node)| node.suspends()) {
            let rest = &plan.nodes[index + 1..];
            let at = rest[0].instruction.at;
            if let Some(ending) = short_ending(rest) {
                space.take(at, (ending.instruction.end - at) as u8).ok_or(CROWDED)?;
                if let Some(code) = artifact.traps.get(&ending.instruction.at).filter(|_| !ending.step.traps.is_empty())
                {
                    sites.traps.insert(ending.instruction.at, *code);
                }
            } else {
                space.take(at, Call::WIDTH).ok_or(CROWDED)?;
                sites.resumptions.push(at);
            }
        }

        for (_, node) in plan.reachable() {
            for (index, cause) in node.step.traps.iter().enumerate() {
                let at = node.instruction.at;
                let code = match cause {
                    Cause::Known(trap) => CompiledTrap::Normal(*trap).as_u8(),
                    Cause::Listed => *artifact.traps.get(&at).ok_or("it has a trap without a code")?,
                };
                let slot = sites.find_slot(&mut space, at, code, cpu).ok_or(CROWDED)?;
                sites.slots.insert((at, index), slot);
            }
        }
        Ok(sites)
    }

    /// Returns an offset for a trap, as near to its instruction as possible.
    fn find_slot(&mut self, space: &mut Space, at: u32, code: u8, cpu: Cpu) -> Option<u32> {
        let shared = |traps: &BTreeMap<u32, u8>| traps.iter().find(|(_, known)| **known == code).map(|(at, _)| *at);

        // A microcontroller has no backtraces, and little flash.
        let known = if cpu == Cpu::Armv7 {
            Some(at).filter(|at| self.traps.get(at) == Some(&code))
        } else {
            shared(&self.traps)
        };
        known.or_else(|| {
            let length = space.is_taken.len() as u32;
            let mut nearby = (0..length).flat_map(|distance| [at + distance, at.wrapping_sub(distance)]);
            let free = nearby.find(|at| space.take(*at, Trap::WIDTH).is_some());
            self.traps.extend(free.map(|at| (at, code)));
            free.or_else(|| shared(&self.traps))
        })
    }
}

/// Returns the last instruction, if the function ends within a few bytes that the interpreter can execute as they are.
fn short_ending(rest: &[Node]) -> Option<&Node> {
    for node in rest.iter().take_while(|node| node.instruction.at - rest[0].instruction.at < Call::WIDTH.into()) {
        let is_plain = match node.step.flow {
            Flow::Return => return Some(node),
            Flow::Branch(_) if node.instruction.name == "trap" => return Some(node),
            Flow::Leave => node.instruction.name == "pop_frame",
            Flow::Next => node.step.traps.is_empty(),
            Flow::Copy(_, from) => !Parts::SAVED.overlaps(from.both()),
            Flow::Branch(_) | Flow::Call(..) => false,
        };
        // The interpreter's saved registers belong to an earlier function.
        if !is_plain || Parts::SAVED.overlaps(node.step.reads | node.step.overwrites) {
            break;
        }
    }
    None
}

/// The bytes of a function.
struct Space {
    start: u32,
    is_taken: Vec<bool>,
}

impl Space {
    /// Takes some bytes, if they are free.
    fn take(&mut self, at: u32, length: u8) -> Option<()> {
        let offset = at.checked_sub(self.start)? as usize;
        let bytes = self.is_taken.get_mut(Range { start: offset, end: offset + usize::from(length) })?;
        (!bytes.contains(&true)).then(|| bytes.fill(true))
    }
}
