//! The compiler of an agent that has none built in. `husk_compiler::job` describes its interface.

#![forbid(unsafe_code)]

use std::process::ExitCode;

use husk_compiler::job::{CACHE_KEY_FLAG, FAILED, Job};
use husk_compiler::{ENGINE_VERSION, Target};

const USAGE: &str = "\
husk-compiler compiles modules for a `husk agent` that has no compiler of its own. Install it in the same directory as
`husk`. To compile a module yourself, use `husk compile` or `husk bundle build`.";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();

    match arguments[..] {
        ["--help" | "-h"] => println!("{USAGE}"),
        ["--version" | "-V"] => {
            println!("husk-compiler {} (engine {ENGINE_VERSION}, {})", env!("CARGO_PKG_VERSION"), Target::here());
        }
        [CACHE_KEY_FLAG, job] if let Some(job) = Job::from_arg(job) => println!("{}", job.code.cache_key()),
        [job] if Job::from_arg(job).is_some() => return husk_compiler::run_compile_worker(job),
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(FAILED);
        }
    }
    ExitCode::SUCCESS
}
