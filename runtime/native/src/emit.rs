//! Writes functions as C. `runtime.h` describes their convention.

use std::collections::{BTreeMap, BTreeSet};

use crate::artifact::Kind;
use crate::flow::{Node, Plan};
use crate::registers::{Part, Parts, Reg};
use crate::semantics::{Callee, Flow};

/// Number of instructions after which a new file begins, so that several processes of clang can work.
const UNIT_INSTRUCTIONS: usize = 10_000;

/// Returns the name of the C function for the one at this offset.
pub(crate) fn symbol(start: u32) -> String {
    format!("f{start}_")
}

/// Returns the files with these functions.
pub(crate) fn units(plans: &BTreeMap<u32, &Plan>) -> Vec<String> {
    let mut units = Vec::new();
    let mut size = UNIT_INSTRUCTIONS;

    for plan in plans.values() {
        if size >= UNIT_INSTRUCTIONS {
            units.push(String::from("#include \"runtime.h\"\n"));
            size = 0;
        }
        size += plan.nodes.len();
        units.last_mut().into_iter().for_each(|unit| Function { plan, native: plans, out: unit }.write());
    }
    units
}

struct Function<'a> {
    plan: &'a Plan,
    /// All functions that are translated.
    native: &'a BTreeMap<u32, &'a Plan>,
    out: &'a mut String,
}

impl Function<'_> {
    fn write(&mut self) {
        let plan = self.plan;
        for callee in BTreeSet::from_iter(plan.callees().filter(|callee| self.native.contains_key(callee))) {
            *self.out += &format!("FUNCTION({});\n", symbol(callee));
        }

        *self.out += &format!("FUNCTION({}){{\n", symbol(plan.start));
        self.declare();
        self.enter();
        for (index, node) in plan.reachable() {
            *self.out += &format!("l{}:", node.instruction.at);
            self.instruction(index, node);
            self.out.push('\n');
        }

        let mut labels = BTreeMap::<u32, String>::new();
        for ((at, index), slot) in &plan.sites.slots {
            *labels.entry(*slot).or_default() += &format!("t{at}_{index}:");
        }
        self.out.extend(labels.iter().map(|(slot, labels)| format!("{labels}return trap(s,top,x30,{slot});\n")));
        *self.out += "}\n";
    }

    fn declare(&mut self) {
        let mentioned =
            self.plan.reachable().fold(Parts::default(), |all, (_, node)| all | node.live | node.step.overwrites);
        self.out.extend(mentioned.iter().map(|part| format!("{} {part}=0;", part.c_type())));
        let vectors = BTreeSet::from_iter(self.plan.reachable().flat_map(|(_, node)| node.instruction.vectors()));
        self.out.extend(vectors.iter().map(|number| format!("u64 v{number}=0,w{number}=0;")));
        *self.out += &format!("\nconst u32 x30=top-LINK-{};\n", self.plan.frame);
    }

    /// Writes the way to the first instruction, and to the one after each call.
    fn enter(&mut self) {
        let plan = self.plan;
        let calls = Vec::from_iter(plan.reachable().filter(|(_, node)| node.suspends()));
        if !calls.is_empty() {
            *self.out += "if(RARE(entry))switch(entry){default:__builtin_trap();\n";
            for (index, node) in &calls {
                let next = &plan.nodes[index + 1];
                let kept: String = self.kept(next).map(|(part, slot)| format!("{part}={slot};")).collect();
                *self.out += &format!("case {}:{kept}goto r{};\n", next.instruction.at, node.instruction.at);
            }
            *self.out += "}\n";
        }

        if plan.sites.is_entered {
            *self.out += &format!("if(RARE(x30<s->limit))return defer(s,top,{},EXIT_CALL);\n", plan.start);
        }
        if calls.iter().any(|(_, node)| self.callee(node).is_some()) {
            *self.out += &format!("if(RARE(native_sp<s->floor))return defer(s,top,{},EXIT_DEEP);\n", plan.start);
        }
        self.load(plan.nodes[0].live & plan.signature.arguments);
    }

    /// Returns the variables that a call must preserve for the next instruction, each with its slot in the frame.
    fn kept(&self, next: &Node) -> impl Iterator<Item = (Part, String)> {
        let slots = self.plan.saved.iter().zip(1..);
        let parts = slots.flat_map(|(reg, position)| (next.live & reg.both()).iter().map(move |part| (part, position)));
        parts.map(|(part, position)| (part, format!("SLOT(top-LINK-{}).{}", 8 * position, part.member())))
    }

    fn load(&mut self, parts: Parts) {
        self.out.extend(parts.iter().map(|part| format!("{part}={};", part.in_state())));
    }

    fn store(&mut self, node: &Node) {
        let values = node.outgoing(self.plan.signature);
        self.out.extend(values.map(|(part, source)| format!("{}={source};", part.in_state())));
    }

    fn instruction(&mut self, index: usize, node: &Node) {
        match node.step.flow {
            Flow::Call(..) if node.suspends() => self.call(node, &self.plan.nodes[index + 1]),
            Flow::Call(..) => {
                let is_copy = node.call.is_some_and(|call| call.kind == Kind::MemoryCopy);
                let arguments = Vec::from_iter(node.outgoing(self.plan.signature).map(|(_, it)| it.to_string()));
                *self.out +=
                    &format!("{}({});", if is_copy { "copy_memory" } else { "fill_memory" }, arguments.join(","));
            }
            Flow::Copy(to, from) => {
                let live = self.plan.nodes[index + 1].live & to.both();
                // Only the low word of the stack pointer is a value.
                let parts = live.iter().filter(|part| part.of(from) != Reg::SP.wide());
                self.out.extend(parts.map(|part| format!("{part}={};", part.of(from))));
                self.out.push(';');
            }
            Flow::Return => {
                self.store(node);
                *self.out += "return 0;";
            }
            Flow::Next | Flow::Branch(_) | Flow::Leave => *self.out += &format!("{};", node.step.code),
        }
    }

    /// Returns the C expression for a call that may stay in native code.
    fn callee(&self, node: &Node) -> Option<String> {
        match node.step.flow {
            Flow::Call(Callee::Direct(at), _) => {
                self.native.contains_key(&at).then(|| format!("{}(s,x30,0)", symbol(at)))
            }
            Flow::Call(Callee::Indirect(reg), _) => Some(format!("call_indirect(s,x30,{})", reg.narrow())),
            _ => None,
        }
    }

    fn call(&mut self, node: &Node, next: &Node) {
        self.store(node);
        let kept: String = self.kept(next).map(|(part, slot)| format!("{slot}={part};")).collect();
        let suspend = format!("{kept}return suspend(s,top,x30,{});", next.instruction.at);

        *self.out += &match (self.callee(node), &node.step.flow) {
            (Some(call), _) => format!("if(RARE({call})){{{suspend}}}"),
            (None, Flow::Call(Callee::Direct(at), _)) => format!("s->top=x30;s->pc={at};{suspend}"),
            (None, _) => String::new(),
        };
        *self.out += &format!("r{}:;", node.instruction.at);
        self.load(next.live & node.call.map(|call| call.signature.results).unwrap_or_default());
    }
}
