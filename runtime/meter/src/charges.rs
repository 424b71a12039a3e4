//! Decides where a function updates the counter, and by how much.
//!
//! Each point of the control-flow graph has a fixed *credit*: fuel that has been charged but not yet consumed whenever
//! execution is there. An edge is charged its cost plus the change in credit. The credits cancel along any path, so the
//! count is exact however they are chosen. They are chosen so that the charge is zero on a spanning tree of the edges
//! that are expected to run most often. A typical call or iteration then updates the counter once, and other branches
//! charge or refund the difference.
//!
//! No credit is negative, and an edge is charged at its start. A function has therefore always paid for the code that
//! it has run, and an exception that unwinds it cannot make it escape a charge.

mod graph;

use std::collections::BinaryHeap;

use self::graph::{Edge, Graph, OUTSIDE, Place};
use crate::ir::Body;

/// Maximum credit, which limits the fuel that a function loses if it ends early.
const MAX_CREDIT: i64 = 1000;

/// The updates of the counter in a function. A negative amount is a refund.
pub(crate) struct Charges {
    /// The amount to charge on entry. It is never negative.
    pub(crate) entry: i64,
    /// The amount to charge before each operation.
    pub(crate) before: Vec<i64>,
    /// For each `br_if`, the amount to charge if it branches. For the end of an `if` without `else`, the amount to
    /// charge if the condition is false.
    pub(crate) on_branch: Vec<i64>,
}

/// Places the charges of a function. `prices` has the fuel that a caller pays on behalf of each function.
pub(crate) fn place(body: &Body<'_>, prices: &[i64]) -> Charges {
    let graph = Graph::new(body, prices);
    let credits = assign_credits(&graph);
    let mut charges = Charges { entry: 0, before: vec![0; body.ops.len()], on_branch: vec![0; body.ops.len()] };
    for edge in &graph.edges {
        let amount = edge.cost + credits[edge.to] - credits[edge.from];
        // Compiled code has many branches to a panic. Omitting their refunds keeps it small.
        let amount = if edge.ends_in_trap { amount.max(0) } else { amount };
        match edge.place {
            Place::Entry => charges.entry = amount,
            Place::Before(index) => charges.before[index] += amount,
            Place::OnBranch(index) => charges.on_branch[index] = amount,
        }
    }
    charges
}

/// Returns the credit of each node. Grows a maximum spanning tree with Prim's algorithm, and leaves out the edges that
/// would put a credit out of range.
fn assign_credits(graph: &Graph) -> Vec<i64> {
    let mut incident = vec![Vec::new(); graph.nodes];
    for (index, edge) in graph.edges.iter().enumerate() {
        incident[edge.from].push(index);
        incident[edge.to].push(index);
    }
    let mut credits = vec![None; graph.nodes];
    // The bits of non-negative floats have the same order as their values.
    let candidates = |node: usize| incident[node].iter().map(|&index| (graph.edges[index].weight.to_bits(), index));
    for root in std::iter::once(OUTSIDE).chain((0..graph.nodes).rev()) {
        if credits[root].is_some() {
            continue;
        }
        credits[root] = Some(0);
        let mut heap: BinaryHeap<_> = candidates(root).collect();
        while let Some((_, index)) = heap.pop() {
            let Edge { from, to, cost, .. } = graph.edges[index];
            let (node, credit) = match (credits[from], credits[to]) {
                (Some(credit), None) => (to, credit - cost),
                (None, Some(credit)) => (from, credit + cost),
                _ => continue,
            };
            if (0..=MAX_CREDIT).contains(&credit) {
                credits[node] = Some(credit);
                heap.extend(candidates(node));
            }
        }
    }
    credits.into_iter().map(Option::unwrap_or_default).collect()
}
