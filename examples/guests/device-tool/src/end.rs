//! The commands that terminate or block the program.

use std::hint::black_box;
use std::time::Duration;

use crate::args::Args;

/// Runs a terminating command. Returns `None` if the name is not one of them.
pub(crate) fn run(command: &str, args: &mut Args<'_>) -> Option<Result<u8, String>> {
    match command {
        "exit" => Some(args.number("a code").and_then(|code| u8::try_from(code).map_err(|error| error.to_string()))),
        "panic" => std::process::abort(),
        "out-of-memory" => {
            let mut allocations = Vec::new();
            loop {
                allocations.push(black_box(vec![1_u8; 1 << 20]));
            }
        }
        "loop" => {
            let mut rounds = 0_u64;
            loop {
                rounds = black_box(rounds.wrapping_add(1));
            }
        }
        "forever" => loop {
            std::thread::sleep(Duration::from_secs(3600));
        },
        _ => None,
    }
}
