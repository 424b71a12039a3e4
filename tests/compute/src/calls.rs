//! Programs whose time goes into calls: indirect, recursive, and from a library to a callback.

use std::cmp::Ordering;
use std::hint::black_box;

use crate::data::{Rng, mix};

type Expression = Box<dyn Fn(&[u32]) -> u32>;

/// Evaluates an expression that was compiled to a tree of closures.
pub(crate) fn closures() -> u64 {
    let mut rng = Rng::new();
    let expression = random_expression(&mut rng, 7);
    (0..4000).map(|_| expression(&[rng.next(), rng.next(), rng.next(), rng.next()]).into()).fold(0, mix)
}

fn random_expression(rng: &mut Rng, depth: u32) -> Expression {
    let choice = rng.next();
    if depth == 0 {
        let index = (choice >> 8) as usize % 4;
        return match choice % 3 {
            0 => Box::new(move |_| choice),
            _ => Box::new(move |variables| variables[index]),
        };
    }
    let (left, right) = (random_expression(rng, depth - 1), random_expression(rng, depth - 1));
    match choice % 4 {
        0 => Box::new(move |variables| left(variables).wrapping_add(right(variables))),
        1 => Box::new(move |variables| left(variables).wrapping_mul(right(variables) | 1)),
        2 => Box::new(move |variables| left(variables) ^ right(variables)),
        _ => Box::new(move |variables| left(variables).min(right(variables))),
    }
}

/// Counts the solutions of the ten queens problem by recursion.
pub(crate) fn queens() -> u64 {
    fn place(free: u32, left: u32, right: u32) -> u64 {
        let (mut candidates, mut solutions) = (free & !(left | right), u64::from(free == 0));
        while candidates != 0 {
            let column = candidates.isolate_lowest_one();
            candidates ^= column;
            solutions += place(free ^ column, (left | column) << 1, (right | column) >> 1);
        }
        solutions
    }
    (0..8).map(|_| place(black_box((1 << 10) - 1), 0, 0)).sum()
}

/// Sorts records with a comparison that is called through a pointer, as C's `qsort` does.
pub(crate) fn sort() -> u64 {
    type Record = (u32, u32);
    let mut rng = Rng::new();
    let mut records: Vec<Record> = (0..40_000).map(|index| (rng.next() % 10_000, index)).collect();
    let compare: fn(&Record, &Record) -> Ordering = black_box(|a, b| a.0.cmp(&b.0));
    records.sort_by(compare);
    records.iter().map(|record| record.1.into()).fold(0, mix)
}
