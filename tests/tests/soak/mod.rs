//! The soak test: real agents go through overlapping faults, and must then recover with no other action.
//!
//! `cargo xtask soak` sets `HUSK_SEEDS`, `HUSK_SOAK_JOBS`, `HUSK_SOAK_SPEED` and `HUSK_SOAK_BINARY`. Without them, a few
//! seeds run.

mod adapter;
mod api;
mod binary;
mod boot;
mod bridge;
mod checks;
mod clock;
pub(crate) mod disk;
mod faults;
mod filler;
pub(crate) mod fuse;
mod init;
mod ledger;
mod node;
mod replacement;
mod run;
mod schedule;
pub(crate) mod site;
mod workloads;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::time::Duration;
use std::{env, thread};

use crate::soak::schedule::Schedule;
use crate::soak::site::{Cluster, Site};

/// Delay between the starts of two jobs, so that their agents do not all join at once.
const STAGGER: Duration = Duration::from_secs(2);

#[test]
fn nodes_recover_from_overlapping_faults() {
    let Some(cluster) = Cluster::start() else { return };
    let speed = setting("HUSK_SOAK_SPEED").unwrap_or(20);
    let total = seeds().len();
    let jobs = (1..=setting("HUSK_SOAK_JOBS").unwrap_or(4)).take(total);
    binary::compile_guests();

    let remaining = Mutex::new(seeds().into_iter());
    let next_seed = || remaining.lock().expect("no panic").next();
    let job = |number: u8| -> Vec<u64> {
        thread::sleep(STAGGER * u32::from(number - 1));
        let site = Site::new(number);
        std::iter::from_fn(next_seed).filter(|seed| !passes(*seed, speed, &site, &cluster)).collect()
    };
    let failed: Vec<u64> = thread::scope(|scope| {
        let threads: Vec<_> = jobs.map(|number| scope.spawn(move || job(number))).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("a site")).collect()
    });

    println!("{} of {total} seeds passed", total - failed.len());
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
}

/// Runs one seed and prints its result.
fn passes(seed: u64, speed: u32, site: &Site, cluster: &Cluster) -> bool {
    let schedule = Schedule::draw(seed);
    let result = catch_unwind(AssertUnwindSafe(|| run::run(&schedule, speed, site, cluster)));

    match &result {
        Ok(figures) => println!("seed {seed} passed: {figures}"),
        Err(panic) => {
            let cause =
                panic.downcast_ref::<String>().and_then(|message| message.lines().next()).unwrap_or("see above");
            let husk = env::var(binary::VARIABLE).map(|path| format!(" --husk {path}")).unwrap_or_default();
            println!(
                "seed {seed} FAILED: {cause}\n{schedule}log:     {}\nrepeat:  cargo xtask soak --seed {seed} --speed {speed}{husk}",
                node::saved_log(seed).display()
            );
        }
    }
    result.is_ok()
}

fn seeds() -> Vec<u64> {
    let parse = |range: &str| {
        let (first, end) = range.split_once("..").expect("HUSK_SEEDS is a list of FIRST..END");
        first.parse::<u64>().expect("a first seed")..end.parse().expect("an end")
    };
    env::var("HUSK_SEEDS").unwrap_or("0..4".into()).split(',').flat_map(parse).collect()
}

fn setting<T: std::str::FromStr>(name: &str) -> Option<T> {
    Some(env::var(name).ok()?.parse().unwrap_or_else(|_| panic!("{name} is not a valid number")))
}
