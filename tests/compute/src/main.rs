//! Runs one program as native code, and prints its checksum and the CPU time of its fastest run in nanoseconds.

use std::process::ExitCode;

use husk_compute::PROGRAMS;
use rustix::time::{ClockId, clock_gettime};

/// Number of runs. The first one also pays for page faults.
const RUNS: usize = 2;

fn main() -> ExitCode {
    let requested = std::env::args().nth(1).unwrap_or_default();
    let Some((_, program)) = PROGRAMS.iter().find(|(name, _)| *name == requested) else {
        eprintln!("unknown program {requested:?}; pass a name from src/lib.rs");
        return ExitCode::FAILURE;
    };
    let (mut checksum, mut fastest) = (0, i64::MAX);
    for _ in 0..RUNS {
        let started = cpu_nanoseconds();
        checksum = program();
        fastest = fastest.min(cpu_nanoseconds() - started);
    }
    println!("{checksum} {fastest}");
    ExitCode::SUCCESS
}

fn cpu_nanoseconds() -> i64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}
