//! Parses mutant names and draws a deterministic sample.

use std::collections::BTreeMap;
use std::hash::Hasher as _;

use fnv::FnvHasher;

/// One mutation of one source location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mutant {
    /// Name in cargo-mutants' format: `FILE:LINE:COLUMN: description`.
    pub(super) name: String,
    pub(super) file: String,
    description: String,
    /// One-based index among the file's mutants with the same description.
    nth: usize,
}

impl Mutant {
    /// Parses a list of names, one per line.
    pub(super) fn parse_all(names: &str) -> Vec<Self> {
        let mut seen: BTreeMap<(String, String), usize> = BTreeMap::new();
        let parse = |name: &str| {
            let (place, description) = name.split_once(": ")?;
            let (file, _) = place.split_once(':')?;
            let nth = seen.entry((file.to_owned(), description.to_owned())).or_default();
            *nth += 1;
            Some(Self { name: name.to_owned(), file: file.to_owned(), description: description.to_owned(), nth: *nth })
        };
        names.lines().filter_map(parse).collect()
    }

    /// Returns a stable ID without line and column, which change whenever code is added above.
    pub(super) fn id(&self) -> String {
        match self.nth {
            1 => format!("{}: {}", self.file, self.description),
            nth => format!("{}: {} ({nth})", self.file, self.description),
        }
    }
}

/// Samples `size` mutants, preserving their order. A mutant's rank depends only on the seed and its ID, so the sample
/// is stable when other code changes.
pub(super) fn sample(all: &[Mutant], seed: u64, size: usize) -> Vec<Mutant> {
    let mut ranks: Vec<(u64, usize)> =
        all.iter().enumerate().map(|(at, mutant)| (rank(seed, &mutant.id()), at)).collect();
    ranks.sort_unstable();
    ranks.truncate(size);
    let mut drawn: Vec<usize> = ranks.into_iter().map(|(_, at)| at).collect();
    drawn.sort_unstable();
    drawn.into_iter().map(|at| all[at].clone()).collect()
}

/// FNV-1a with a final mixing step, so that the last bytes also affect the high bits.
fn rank(seed: u64, text: &str) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(&seed.to_le_bytes());
    hasher.write(text.as_bytes());
    let hash = hasher.finish();
    let mixed = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ (mixed >> 29)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: &str =
        "a.rs:1:2: replace f -> bool with true\na.rs:3:4: replace == with != in f\na.rs:3:9: replace == with != in f";

    fn ids(mutants: Vec<Mutant>) -> Vec<String> {
        mutants.iter().map(Mutant::id).collect()
    }

    #[test]
    fn id_omits_line_and_numbers_duplicates() {
        let ids = ids(Mutant::parse_all(NAMES));
        assert_eq!(ids[1..], ["a.rs: replace == with != in f", "a.rs: replace == with != in f (2)"]);
    }

    #[test]
    fn samples_are_deterministic_and_nested() {
        let all = || Mutant::parse_all(NAMES);
        for seed in 0..20 {
            let (one, two) = (ids(sample(&all(), seed, 1)), ids(sample(&all(), seed, 2)));
            assert_eq!((one.len(), two.len()), (1, 2));
            assert!(two.contains(&one[0]));
            assert_eq!(one, ids(sample(&all(), seed, 1)));
        }
        assert_eq!(ids(sample(&all(), 1, 9)), ids(all()));
    }
}
