//! Follows the values through one function. It accepts the function only if each value that is read has been written in
//! that width, and only in the shapes for which the rest of the translation is correct.

mod sites;

use self::sites::Sites;
use crate::Cpu;
use crate::artifact::{Artifact, Function, Kind, Signature};
use crate::decode::{self, Instruction, Operand};
use crate::registers::{Part, Parts, Reg};
use crate::semantics::{self, Callee, Facts, Flow, Step};

/// The reason why the interpreter keeps a function.
pub(crate) type Reason = &'static str;

const VECTORS: Reason = "it has vector or 128-bit instructions";

/// Maximum number of instructions, because the time of clang grows faster than the size of a function.
const MAX_INSTRUCTIONS: usize = 30_000;

/// A function that can be translated.
pub(crate) struct Plan {
    pub(crate) start: u32,
    pub(crate) end: u32,
    pub(crate) signature: Signature,
    /// Size of the frame below its link, in bytes.
    pub(crate) frame: u16,
    /// The registers that have a slot at the top of the frame.
    pub(crate) saved: Vec<Reg>,
    /// The instructions after the one that creates the frame.
    pub(crate) nodes: Vec<Node>,
    pub(crate) sites: Sites,
}

/// An instruction, with what is known about it.
pub(crate) struct Node {
    pub(crate) instruction: Instruction,
    pub(crate) step: Step,
    pub(crate) call: Option<Call>,
    successors: Vec<usize>,
    /// `None` if no path leads here.
    before: Option<State>,
    /// The variables that are read here or later.
    pub(crate) live: Parts,
}

#[derive(Clone, Copy)]
pub(crate) struct Call {
    pub(crate) kind: Kind,
    /// For [`Kind::Other`], an upper bound.
    pub(crate) signature: Signature,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct State {
    facts: Facts,
    /// The variables that may differ from their place in the state.
    dirty: Parts,
}

impl Plan {
    pub(crate) fn new(artifact: &Artifact<'_>, function: &Function, cpu: Cpu) -> Result<Self, Reason> {
        let Function { start, end, kind: Kind::Wasm(signature) } = *function else { return Err("it is not a guest's") };
        let mut instructions = decode::function(artifact.bytes(start..end), start).ok_or("it cannot be decoded")?;
        if instructions.len() > MAX_INSTRUCTIONS {
            return Err("it is too large");
        }

        let (frame, saved) = frame(&instructions.remove(0)).ok_or("it has an unusual frame")?;
        let nodes = instructions.into_iter().map(|instruction| Node::new(artifact, instruction));
        let nodes = nodes.collect::<Result<_, _>>()?;
        let mut plan = Self { start, end, signature, frame, saved, nodes, sites: Sites::default() };

        plan.connect()?;
        plan.propagate();
        plan.refine()?;
        plan.find_live()?;
        plan.sites = Sites::new(artifact, &plan, cpu)?;
        Ok(plan)
    }

    /// Returns the instructions to which a path leads, with their indices.
    pub(crate) fn reachable(&self) -> impl Iterator<Item = (usize, &Node)> {
        self.nodes.iter().enumerate().filter(|(_, node)| node.before.is_some())
    }

    /// Returns the functions that it calls directly.
    pub(crate) fn callees(&self) -> impl Iterator<Item = u32> {
        self.reachable().filter_map(|(_, node)| match node.step.flow {
            Flow::Call(Callee::Direct(callee), _) => Some(callee),
            _ => None,
        })
    }

    /// Returns the ranges of instructions that a jump repeats.
    pub(crate) fn loops(&self) -> impl Iterator<Item = (usize, usize)> {
        let edges = self.reachable().flat_map(|(from, node)| node.successors.iter().map(move |to| (*to, from)));
        // The call for more fuel is at the end of the function, and jumps back.
        edges.filter(|(to, from)| to <= from && !self.nodes[from.saturating_sub(3)..*from].iter().any(Node::calls_host))
    }

    fn connect(&mut self) -> Result<(), Reason> {
        let offsets = Vec::from_iter(self.nodes.iter().map(|node| node.instruction.at));
        for index in 0..self.nodes.len() {
            let returns_next = self.nodes.get(index + 1).is_some_and(|next| matches!(next.step.flow, Flow::Return));
            let node = &mut self.nodes[index];
            let targets = match &node.step.flow {
                Flow::Leave if !returns_next => return Err("it has a tail call"),
                Flow::Return => &[][..],
                Flow::Branch(targets) => targets,
                _ => &[node.instruction.end],
            };
            let found = targets.iter().map(|target| offsets.binary_search(target).ok()).collect::<Option<_>>();
            node.successors = found.ok_or("it jumps out of itself")?;
        }
        Ok(())
    }

    /// Computes the state before each instruction.
    fn propagate(&mut self) {
        let aligned = [Reg::x(0), Reg::x(1), Reg::SP].map(Reg::narrow).into_iter().collect();
        let facts = Facts { defined: self.signature.arguments | Reg::SP.value(32), aligned };
        let mut work = vec![(0, State { facts, dirty: Parts::default() })];

        while let Some((index, arriving)) = work.pop() {
            let node = &mut self.nodes[index];
            let merged = node.before.map_or(arriving, |known| known.merge(arriving));
            if node.before.replace(merged) != Some(merged) {
                let after = node.after(merged);
                work.extend(node.successors.iter().map(|next| (*next, after)));
            }
        }
    }

    /// Translates each instruction again with its facts, and checks what it reads.
    fn refine(&mut self) -> Result<(), Reason> {
        for node in &mut self.nodes {
            let Some(State { facts, .. }) = node.before else { continue };
            node.step = semantics::step(&node.instruction, facts).ok_or("it has an unusual instruction")?;

            let sources = node.outgoing(self.signature).map(|(_, source)| source).collect();
            if !facts.defined.includes(node.step.reads | sources) {
                return Err("it reads a register in another width than it wrote");
            }
        }
        Ok(())
    }

    fn find_live(&mut self) -> Result<(), Reason> {
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            for index in (0..self.nodes.len()).rev() {
                let node = &self.nodes[index];
                let later = node.successors.iter().fold(Parts::default(), |all, next| all | self.nodes[*next].live);
                let live = node.live_before(later, self.signature);
                has_changed |= std::mem::replace(&mut self.nodes[index].live, live) != live;
            }
        }

        let slots = self.saved.iter().fold(Parts::default(), |all, reg| all | reg.both());
        let mut calls = self.reachable().filter(|(_, node)| node.suspends());
        match calls.all(|(index, _)| slots.includes(self.nodes[index + 1].live & Parts::SAVED)) {
            true => Ok(()),
            false => Err("it keeps a register without a slot"),
        }
    }
}

impl State {
    fn merge(self, other: Self) -> Self {
        let defined = self.facts.defined & other.facts.defined;
        let facts = Facts { defined, aligned: self.facts.aligned & other.facts.aligned };
        Self { facts, dirty: self.dirty | other.dirty }
    }
}

impl Node {
    fn new(artifact: &Artifact<'_>, instruction: Instruction) -> Result<Self, Reason> {
        let unknown = Facts { defined: Parts::ALL, aligned: Parts::default() };
        let step = semantics::step(&instruction, unknown).ok_or(match instruction.name {
            "stack_alloc32" | "stack_free32" => "it has a large frame, or arguments on the stack",
            "xjump" => "it has a tail call",
            _ => VECTORS,
        })?;

        if artifact.passes_vectors && instruction.vectors().next().is_some() {
            return Err(VECTORS);
        }

        let call = match step.flow {
            // A handler expects the saved registers in the frame, as the interpreter leaves them.
            Flow::Call(..) if artifact.has_handler(instruction.end) => return Err("it catches exceptions"),
            Flow::Call(Callee::Direct(callee), _) => {
                Some(artifact.functions.get(&callee).map_or(Kind::Other, |it| it.kind))
            }
            Flow::Call(Callee::Indirect(_), _) => Some(Kind::Other),
            _ => None,
        };
        let call = call.map(|kind| match kind {
            Kind::Wasm(signature) | Kind::Host(signature) => Call { kind, signature },
            Kind::Other => Call { kind, signature: artifact.any },
            Kind::MemoryCopy | Kind::MemoryFill => {
                let arguments = (1..4).map(|number| Reg::x(number).narrow()).collect();
                Call { kind, signature: Signature { arguments, results: Parts::default() } }
            }
        });
        Ok(Self { instruction, step, call, successors: Vec::new(), before: None, live: Parts::default() })
    }

    /// Returns whether the function may have to leave the native stack here, and resume after the instruction.
    pub(crate) fn suspends(&self) -> bool {
        self.call.is_some_and(|call| !matches!(call.kind, Kind::MemoryCopy | Kind::MemoryFill))
    }

    fn calls_host(&self) -> bool {
        self.call.is_some_and(|call| matches!(call.kind, Kind::Host(_)))
    }

    /// Returns the arguments or results that the instruction must hand over, each with the variable that has it.
    pub(crate) fn outgoing(&self, own: Signature) -> impl Iterator<Item = (Part, Part)> {
        let copied = if let Flow::Call(_, copied) = &self.step.flow { &copied[..] } else { &[] };
        let source = move |part: Part| match copied.get(usize::from(part.reg().number())) {
            Some(reg) if !part.reg().is_float() => part.of(*reg),
            _ => part,
        };
        let (defined, dirty) = self.before.map(|it| (it.facts.defined, it.dirty)).unwrap_or_default();

        let needed = match (&self.step.flow, self.call) {
            (Flow::Return, _) => own.results,
            (_, Some(Call { kind: Kind::Other, signature })) => {
                possible_arguments(signature.arguments.iter().filter(|part| defined.has(source(*part))).collect())
            }
            (_, call) => call.map(|call| call.signature.arguments).unwrap_or_default(),
        };

        // The state still has a value that has only passed through.
        let is_inline = self.call.is_some() && !self.suspends();
        let pairs = needed.iter().map(move |part| (part, source(part)));
        pairs.filter(move |(part, source)| is_inline || part != source || dirty.has(*part) || !defined.has(*part))
    }

    fn after(&self, before: State) -> State {
        let Facts { defined, aligned } = before.facts;
        let Step { overwrites, defines, .. } = self.step;
        let kept = Parts::SAVED | Reg::SP.both();

        let (facts, dirty) = match (&self.step.flow, self.call) {
            (_, Some(call)) if self.suspends() => {
                (Facts { defined: defined & kept | call.signature.results, aligned: aligned & kept }, Parts::default())
            }
            (Flow::Copy(to, from), _) => {
                let copy = |set: Parts| (set - overwrites) | (set & from.both()).iter().map(|it| it.of(*to)).collect();
                (Facts { defined: copy(defined), aligned: copy(aligned) }, before.dirty | overwrites)
            }
            _ => {
                let is_pointer = self.step.loaded_through.is_some_and(|base| aligned.has(base.narrow()));
                let aligned = (aligned - overwrites) | if is_pointer { defines } else { Parts::default() };
                (Facts { defined: (defined - overwrites) | defines, aligned }, before.dirty | overwrites)
            }
        };
        State { facts, dirty }
    }

    fn live_before(&self, later: Parts, own: Signature) -> Parts {
        let through = match self.step.flow {
            Flow::Call(..) if self.suspends() => later & Parts::SAVED,
            Flow::Copy(to, from) => (later - to.both()) | (later & to.both()).iter().map(|it| it.of(from)).collect(),
            _ => later - self.step.overwrites,
        };
        (through | self.step.reads | self.outgoing(own).map(|(_, source)| source).collect()) - Reg::SP.both()
    }
}

/// Narrows the defined registers to those that can be arguments, which have no gaps.
fn possible_arguments(defined: Parts) -> Parts {
    let prefix = |kind: fn(u8) -> Reg| (0..16).map(kind).take_while(move |reg| defined.overlaps(reg.both()));

    // A float that has both widths was loaded from memory, where the wide one includes the other.
    let floats = prefix(Reg::f).map(|reg| if defined.has(reg.wide()) { reg.wide() } else { reg.narrow() });
    prefix(Reg::x).flat_map(|reg| (defined & reg.both()).iter()).chain(floats).collect()
}

/// Returns the size of the frame that an instruction creates, and the registers that it saves there.
fn frame(first: &Instruction) -> Option<(u16, Vec<Reg>)> {
    match (first.name, &first.operands[..]) {
        ("push_frame", _) => Some((0, Vec::new())),
        ("push_frame_save", [Operand::Int(size), saved @ ..]) => {
            let reg = |operand: &Operand| if let Operand::Reg(reg) = operand { Some(*reg) } else { None };
            Some(((*size).try_into().ok()?, saved.iter().map(reg).collect::<Option<_>>()?))
        }
        _ => None,
    }
}
