//! Programs that process records with the standard library.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, DefaultHasher};

use crate::data::{Rng, mix};

/// Formats floating-point numbers and parses them again.
pub(crate) fn floats() -> u64 {
    let round_trip = |value: &f64| format!("{value} {value:.3}").split(' ').flat_map(str::parse::<f64>).sum::<f64>();
    Rng::new().floats(15_000).iter().map(round_trip).fold(0, |checksum, sum| mix(checksum, sum.to_bits()))
}

/// Counts the words of a log in a hash table.
pub(crate) fn hashing() -> u64 {
    let log = Rng::new().log(2000);
    let mut counts = HashMap::<String, u64, BuildHasherDefault<DefaultHasher>>::default();
    let mut checksum = 0;
    for word in (0..8).flat_map(|_| log.split_whitespace()) {
        let count = counts.entry(word.to_uppercase()).or_default();
        *count += 1;
        checksum = mix(checksum, *count);
    }
    checksum
}

/// Computes the edit distance of two logs.
pub(crate) fn diff() -> u64 {
    let mut rng = Rng::new();
    let (old, new) = (rng.log(40), rng.log(40));
    let mut distances = Vec::from_iter(0..=new.len() as u64);
    for (row, old_letter) in (1..).zip(old.chars()) {
        let mut diagonal = std::mem::replace(&mut distances[0], row);
        for (column, new_letter) in new.chars().enumerate() {
            let replaced = diagonal + u64::from(old_letter != new_letter);
            diagonal = distances[column + 1];
            distances[column + 1] = replaced.min(diagonal + 1).min(distances[column] + 1);
        }
    }
    distances[new.len()]
}
