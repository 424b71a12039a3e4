//! The control-flow graph of a function, with the cost and the estimated frequency of each edge.

use crate::ir::{Body, Callee, Exit, FUNCTION, Kind, Label, Op};

/// The node that has no credit. It stands for the caller, and for every point that an exception can reach.
pub(super) const OUTSIDE: usize = FUNCTION;

/// Assumed number of iterations of a loop.
const ITERATIONS: f64 = 8.0;
/// Assumed probability of a branch to code that ends in a trap.
const TRAP_PROBABILITY: f64 = 1e-6;
/// Factor by which a charge on a taken branch is more expensive than another, because it needs an extra jump.
const BRANCH_PENALTY: f64 = 2.0;
/// Upper limit of a frequency, which keeps it finite in deeply nested loops.
const MAX_FREQUENCY: f64 = 1e100;

/// The position at which an edge can be charged.
#[derive(Clone, Copy)]
pub(super) enum Place {
    Entry,
    /// Before the operation with this index.
    Before(usize),
    /// On the branch of the operation with this index.
    OnBranch(usize),
}

#[derive(Clone, Copy)]
pub(super) struct Edge {
    pub(super) from: usize,
    pub(super) to: usize,
    /// Fuel that the instructions on the edge consume.
    pub(super) cost: i64,
    /// Estimated run time that a charge on this edge would add.
    pub(super) weight: f64,
    pub(super) place: Place,
    /// Whether every path from the end of the edge reaches `unreachable`.
    pub(super) ends_in_trap: bool,
}

/// A graph whose nodes are labels, branches and checks. If no charge can be placed on a branch, such as that of a
/// `br_table`, its two ends are one node, so that they have the same credit.
pub(super) struct Graph {
    pub(super) nodes: usize,
    pub(super) edges: Vec<Edge>,
}

impl Graph {
    pub(super) fn new(body: &Body<'_>, prices: &[i64]) -> Self {
        let labels = body.labels.len();
        let mut builder = Builder {
            body,
            traps: Traps::new(body),
            edges: Vec::new(),
            // The first nodes are those of the labels.
            merged_with: (0..labels).map(|label| if body.labels[label].is_handler { OUTSIDE } else { label }).collect(),
            blocks: vec![Block::default(); labels],
            loop_depth: 0,
            path: Some(Path { from: OUTSIDE, cost: 0, frequency: 1.0, place: Place::Entry }),
        };
        for (index, op) in body.ops.iter().enumerate() {
            if let Some(path) = &mut builder.path {
                path.cost += match (op, op.callee()) {
                    (Op::Code { cost, .. }, _) => i64::from(*cost),
                    (_, Some(Callee::Defined(callee))) => prices[callee],
                    _ => 0,
                };
            }
            builder.push(index, op);
        }
        let mut edges = std::mem::take(&mut builder.edges);
        for edge in &mut edges {
            (edge.from, edge.to) = (builder.find(edge.from), builder.find(edge.to));
        }
        Self { nodes: builder.merged_with.len(), edges }
    }
}

/// The points from which every path reaches `unreachable` without a back edge.
struct Traps {
    at_label: Vec<bool>,
    /// The value before each operation, and after the last one.
    before: Vec<bool>,
}

impl Traps {
    fn new(body: &Body<'_>) -> Self {
        let (mut at_label, mut before) = (vec![false; body.labels.len()], vec![false; body.ops.len() + 1]);
        let mut at_else = at_label.clone();
        for (index, op) in body.ops.iter().enumerate().rev() {
            let after = before[index + 1];
            before[index] = match *op {
                Op::Exit { kind, .. } => matches!(kind, Exit::Trap),
                Op::End(label) if !body.labels[label].kind.is_loop() => {
                    (at_label[label], at_else[label]) = (after, after);
                    after
                }
                Op::Else(label) => {
                    at_else[label] = after;
                    at_label[label]
                }
                Op::Open(label) if body.labels[label].kind == Kind::If => after && at_else[label],
                _ => (after || op.is_terminator()) && op.targets().iter().all(|label| at_label[*label]),
            };
        }
        Self { at_label, before }
    }
}

/// An edge whose end has not been reached yet.
#[derive(Clone, Copy)]
struct Path {
    from: usize,
    cost: i64,
    /// Estimated number of executions per call of the function.
    frequency: f64,
    place: Place,
}

/// The state of a block during construction.
#[derive(Clone, Copy, Default)]
struct Block {
    /// Frequency at the start.
    entered: f64,
    /// Total frequency of the edges to the label.
    arrivals: f64,
    /// Number of loops around the label's target.
    loop_depth: usize,
    is_target: bool,
    /// For an `if` whose `else` has not been reached, the node of its branch and the frequency of a false condition.
    pending_else: Option<(usize, f64)>,
}

struct Builder<'b, 'a> {
    body: &'b Body<'a>,
    traps: Traps,
    edges: Vec<Edge>,
    /// The parent of each node in a union-find forest.
    merged_with: Vec<usize>,
    blocks: Vec<Block>,
    loop_depth: usize,
    /// The current edge, or `None` after an unconditional branch.
    path: Option<Path>,
}

impl Builder<'_, '_> {
    fn push(&mut self, index: usize, op: &Op<'_>) {
        match *op {
            Op::Code { .. } | Op::Call { .. } | Op::ChargeLength { .. } => {}
            // A check would have no effect if all the code after it had been paid for.
            Op::Check => {
                let (node, frequency) = self.branch(index);
                self.start(node, frequency, index);
            }
            Op::Exit { .. } => _ = self.finish(OUTSIDE, index),
            Op::Open(label) | Op::Try(label, _) => self.open(label, index),
            Op::Else(label) => {
                self.jump(label, index);
                if let Some((node, frequency)) = self.blocks[label].pending_else.take() {
                    self.start(node, frequency, index);
                }
            }
            Op::End(label) => self.end(label, index),
            Op::Br(label) | Op::Latch(label) => self.jump(label, index),
            Op::BrIf(label) | Op::BrOn { label, .. } => {
                let (node, frequency) = self.branch(index);
                let taken = frequency * self.probability(label, index);
                // A charge on a branch is wrapped in an `if`, which has no access to the branch's operands.
                if matches!(op, Op::BrIf(_)) && !self.body.labels[label].takes_values {
                    self.branch_edge(node, label, taken, index);
                } else {
                    self.merge(node, label, taken);
                }
                self.start(node, frequency - taken, index);
            }
            Op::BrTable(ref labels) => {
                let (node, frequency) = self.branch(index);
                labels.iter().for_each(|label| self.merge(node, *label, frequency / labels.len() as f64));
            }
        }
    }

    fn open(&mut self, label: Label, index: usize) {
        let kind = self.body.labels[label].kind;
        let entered = self.path.map_or(0.0, |path| path.frequency);
        self.loop_depth += usize::from(kind.is_loop());
        self.blocks[label] = Block { entered, loop_depth: self.loop_depth, ..Block::default() };
        if kind.is_loop() {
            self.finish(label, index);
            self.start(label, (entered * ITERATIONS).min(MAX_FREQUENCY), index);
        } else if kind == Kind::If {
            let (node, _) = self.branch(index);
            let taken = entered * if self.traps.before[index + 1] { TRAP_PROBABILITY } else { 0.5 };
            self.blocks[label].pending_else = Some((node, entered - taken));
            self.start(node, taken, index);
        }
    }

    fn end(&mut self, label: Label, index: usize) {
        let info = self.body.labels[label];
        if let Some((node, frequency)) = self.blocks[label].pending_else.take() {
            self.branch_edge(node, label, frequency, index);
        }
        if label == FUNCTION {
            self.finish(OUTSIDE, index);
        } else if info.kind.is_loop() {
            self.loop_depth -= 1;
            if self.path.is_none() {
                // The code after the loop is unreachable, but it still needs an edge.
                let node = self.add_node();
                self.start(node, 0.0, index);
            }
        } else if self.blocks[label].is_target || info.is_handler || self.path.is_none() {
            self.jump(label, index);
            let Block { entered, arrivals, .. } = self.blocks[label];
            self.start(label, arrivals.min(entered), index);
        }
    }

    /// Estimates the probability that the conditional branch at `index` is taken.
    fn probability(&self, label: Label, index: usize) -> f64 {
        if self.traps.at_label[label] {
            TRAP_PROBABILITY
        } else if self.traps.before[index + 1] {
            1.0 - TRAP_PROBABILITY
        } else if self.blocks[label].loop_depth < self.loop_depth {
            1.0 / ITERATIONS
        } else {
            0.5
        }
    }

    /// Starts an edge after the operation at `index`.
    fn start(&mut self, from: usize, frequency: f64, index: usize) {
        self.path = Some(Path { from, cost: 0, frequency, place: Place::Before(index + 1) });
    }

    /// Ends the current edge at the operation at `index`, and returns its frequency.
    fn finish(&mut self, to: usize, index: usize) -> f64 {
        let Some(Path { from, cost, frequency, place }) = self.path.take() else { return 0.0 };
        // The charge on entry is needed in any case, and often the caller pays it.
        let weight = if matches!(place, Place::Entry) { 0.0 } else { frequency };
        self.edges.push(Edge { from, to, cost, weight, place, ends_in_trap: self.traps.before[index] });
        frequency
    }

    fn jump(&mut self, label: Label, index: usize) {
        let frequency = self.finish(label, index);
        self.arrive(label, frequency);
    }

    /// Ends the current edge at a new node. Returns the node and its frequency.
    fn branch(&mut self, index: usize) -> (usize, f64) {
        let node = self.add_node();
        (node, self.finish(node, index))
    }

    fn branch_edge(&mut self, from: usize, label: Label, frequency: f64, index: usize) {
        let (weight, ends_in_trap) = (frequency * BRANCH_PENALTY, self.traps.at_label[label]);
        self.edges.push(Edge { from, to: label, cost: 0, weight, place: Place::OnBranch(index), ends_in_trap });
        self.arrive(label, frequency);
    }

    fn arrive(&mut self, label: Label, frequency: f64) {
        self.blocks[label].arrivals += frequency;
        self.blocks[label].is_target = true;
    }

    fn add_node(&mut self) -> usize {
        self.merged_with.push(self.merged_with.len());
        self.merged_with.len() - 1
    }

    /// Adds a branch that cannot be charged. The lower node represents both, so [`OUTSIDE`] keeps its number.
    fn merge(&mut self, node: usize, label: Label, frequency: f64) {
        let (a, b) = (self.find(node), self.find(label));
        self.merged_with[a.max(b)] = a.min(b);
        self.arrive(label, frequency);
    }

    fn find(&mut self, mut node: usize) -> usize {
        while self.merged_with[node] != node {
            self.merged_with[node] = self.merged_with[self.merged_with[node]];
            node = self.merged_with[node];
        }
        node
    }
}
