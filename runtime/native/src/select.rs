//! Chooses the functions to translate when not all fit.

use std::collections::{BTreeMap, BTreeSet};

use crate::flow::Plan;

/// Assumed number of iterations of a loop, and the depth beyond which nesting no longer counts.
const ITERATIONS: u64 = 8;
const MAX_DEPTH: u32 = 3;

/// Returns fewer functions, whose native code is at least `excess` bytes smaller.
///
/// A function comes with all that it calls, because a call into the interpreter is slower than one within it.
pub(crate) fn most_valuable(
    plans: &BTreeMap<u32, &Plan>,
    sizes: &BTreeMap<u32, usize>,
    excess: usize,
) -> BTreeSet<u32> {
    let size = |functions: &BTreeSet<u32>| functions.iter().filter_map(|start| sizes.get(start)).sum::<usize>();
    let room = size(&plans.keys().copied().collect()).saturating_sub(excess);

    let mut candidates = Vec::new();
    for plan in plans.values().filter(|plan| repetitions(plan) > 0) {
        let group = with_callees(plans, plan.start);
        candidates.push((repetitions(plan) * 1024 / size(&group).max(1) as u64, group));
    }
    candidates.sort_by_key(|(value, _)| std::cmp::Reverse(*value));

    let mut chosen = BTreeSet::new();
    for (_, group) in candidates {
        let larger = &chosen | &group;
        if size(&larger) <= room && larger.len() < plans.len() {
            chosen = larger;
        }
    }
    chosen
}

/// Estimates how many instructions one call repeats in loops or by recursion.
fn repetitions(plan: &Plan) -> u64 {
    // Of the jumps to one instruction, the last has the whole loop.
    let loops = BTreeMap::from_iter(plan.loops());
    let recursion = u32::from(plan.callees().any(|callee| callee == plan.start));

    let depth = |index: usize| loops.range(..=index).filter(|(_, last)| **last >= index).count() as u32 + recursion;
    plan.reachable().map(|(index, _)| ITERATIONS.pow(depth(index).min(MAX_DEPTH)) - 1).sum()
}

fn with_callees(plans: &BTreeMap<u32, &Plan>, root: u32) -> BTreeSet<u32> {
    let mut group = BTreeSet::new();
    let mut work = vec![root];
    while let Some(start) = work.pop() {
        if let Some(plan) = plans.get(&start).filter(|_| !group.contains(&start)) {
            group.insert(start);
            work.extend(plan.callees());
        }
    }
    group
}
