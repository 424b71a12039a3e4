//! Runs every program several times, and prints a line with its name, its checksum and its fastest time in nanoseconds.

#![forbid(unsafe_code)]

use std::hint::black_box;
use std::time::{Duration, Instant};

use husk_compute::PROGRAMS;

/// Number of runs. The first one also pays for page faults.
const RUNS: usize = 3;

fn main() {
    for (name, program) in PROGRAMS {
        let (mut checksum, mut fastest) = (0, Duration::MAX);
        for _ in 0..RUNS {
            let started = Instant::now();
            checksum = black_box(program)();
            fastest = fastest.min(started.elapsed());
        }
        println!("{name} {checksum} {}", fastest.as_nanos());
    }
}
