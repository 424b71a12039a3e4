//! Measures the cost of an event and of an idle pod on nodes with few and with many pods: `cargo xtask bench core`.

#[path = "../tests/fleet/mod.rs"]
mod fleet;

use std::time::{Duration, Instant};

use fleet::{EVENTS, Event, Fleet};
use husk_test_support::counting::{Counting, allocations, live_bytes};

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Numbers of idle pods in addition to the busy one.
const SIZES: [usize; 3] = [10, 1000, 10_000];

/// Repetitions of an event per measurement. Kept small, so that some measurements are undisturbed by other processes.
const REPETITIONS: u32 = 20;

/// Number of measurements. The fastest counts, because other load on the machine can only slow one down.
const ROUNDS: usize = 300;

fn main() {
    let mut plain = Vec::new();
    let mut fleets = SIZES.map(|size| {
        let (bytes, fleet) = bytes_per_pod(size, Fleet::new);
        plain.push(bytes);
        fleet
    });
    let sized = SIZES.map(|size| bytes_per_pod(size, Fleet::sized).0);
    println!("husk-core: ns (allocations) for each event, by the number of idle pods");
    println!("  {:<34}{}", "", SIZES.map(|size| format!("{size:>16}")).concat());
    for event in &EVENTS {
        let row = measure(event, &mut fleets);
        println!("  {:<34}{row}", event.name);
    }
    for (name, bytes) in [("bytes for each pod", &*plain), ("… with requests and limits", &sized)] {
        println!("  {name:<34}{}", bytes.iter().map(|bytes| format!("{bytes:>16}")).collect::<String>());
    }
}

fn bytes_per_pod(size: usize, fleet: fn(usize) -> Fleet) -> (i64, Fleet) {
    let before = live_bytes();
    let fleet = fleet(size);
    ((live_bytes() - before) / i64::try_from(size).unwrap_or(i64::MAX), fleet)
}

/// Measures an event for all sizes in interleaved rounds, so that a temporary slowdown affects all of them.
fn measure(event: &Event, fleets: &mut [Fleet]) -> String {
    let mut best = vec![(Duration::MAX, 0); fleets.len()];
    for _ in 0..ROUNDS {
        for (fleet, (time, count)) in fleets.iter_mut().zip(&mut best) {
            (event.run)(fleet);
            let start = Instant::now();
            let (allocated, ()) = allocations(|| (0..REPETITIONS).for_each(|_| (event.run)(fleet)));
            *time = start.elapsed().min(*time);
            *count = allocated / u64::from(REPETITIONS);
        }
    }
    let cell = |(time, count): (Duration, u64)| {
        let cell = format!("{} ({count})", time.as_nanos() / u128::from(REPETITIONS));
        format!("{cell:>16}")
    };
    best.into_iter().map(cell).collect()
}
