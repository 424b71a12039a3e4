//! The program behind `cargo xtask bench fleet`.

mod audit;
mod cluster;
mod rollout;
mod scale;
mod traffic;
mod uplink;

use std::env;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [section, husk, manifests, number] = arguments.as_slice() else { return usage() };
    let (husk, manifests) = (Path::new(husk), Path::new(manifests));
    match (section.as_str(), number.parse::<u32>()) {
        ("traffic", Ok(minutes @ 1..)) => traffic::measure(husk, manifests, Duration::from_secs(60) * minutes),
        ("scale", Ok(agents @ 1..)) => scale::measure(husk, manifests, agents),
        _ => return usage(),
    }
    ExitCode::SUCCESS
}

fn usage() -> ExitCode {
    eprintln!(
        "usage: fleet-bench traffic HUSK MANIFESTS MINUTES\n       fleet-bench scale HUSK MANIFESTS AGENTS\n\
         `cargo xtask bench fleet` supplies the arguments"
    );
    ExitCode::FAILURE
}
