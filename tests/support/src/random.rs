//! The seed for tests that make random choices.

use std::env;

/// Returns the value of `HUSK_SEED`, or 1, and prints it for the report of a failed test.
pub fn seed() -> u64 {
    let seed = env::var("HUSK_SEED").map_or(1, |seed| seed.parse().expect("HUSK_SEED is a number"));
    println!("HUSK_SEED={seed}");
    seed
}
