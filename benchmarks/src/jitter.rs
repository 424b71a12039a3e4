//! The jitter of a periodic poll in a guest and in a native thread, on an idle node and beside busy pods.

#[path = "../../tests/guests/net-bench/src/poll.rs"]
mod poll;

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use anyhow::{Context, Result};

use super::network::{PORT, print_header, start_agent, start_pod};
use super::running_agent::{PODS, pod};

/// Number of times that each side is measured. The sides alternate.
const ROUNDS: usize = 15;
/// Number of wake-ups in one round.
const WAKE_UPS: usize = 100;
const BUSY_PODS: usize = 2;

/// Runs the benchmark and prints its table.
pub(super) fn measure(husk: &Path) -> Result<()> {
    let agent = start_agent(husk)?;
    let guest = start_pod(&agent, &pod("poller", &["net-bench", "client", &format!("0.0.0.0:{PORT}")]))?;

    println!("\nLateness of {} wake-ups at intervals of {:?}", ROUNDS * WAKE_UPS, poll::PERIOD);
    print_header(&["Load", "Poller", "Median, µs", "p99, µs", "Maximum, µs"]);
    compare("None", guest)?;

    for index in 0..BUSY_PODS {
        agent.request("POST", PODS, Some(&pod(&format!("busy-{index}"), &["crasher", "loop"])))?;
    }
    agent.wait_for_running_containers(BUSY_PODS + 1)?;
    let excess = compare(&format!("{BUSY_PODS} busy pods"), guest)?;

    println!("\nBeside the busy pods, the guest's p99 is {excess:+} µs from the native one. The target is 1000 µs.");
    Ok(())
}

/// Prints the rows of one load. Returns the guest's p99 minus the native one, in microseconds.
fn compare(load: &str, guest: SocketAddr) -> Result<i64> {
    let mut native_times = Vec::new();
    let mut guest_times = Vec::new();
    for _ in 0..ROUNDS {
        native_times.extend(poll::lateness(WAKE_UPS));
        guest_times.extend(lateness_in_guest(guest)?);
    }

    let [native, guest] = [("Native", native_times), ("Guest", guest_times)].map(|(name, mut times)| {
        times.sort_unstable();
        let percentile = |percent: usize| times[(times.len() * percent).div_ceil(100) - 1];
        println!("| {load} | {name} | {} | {} | {} |", percentile(50), percentile(99), percentile(100));
        percentile(99).cast_signed()
    });
    Ok(guest - native)
}

fn lateness_in_guest(guest: SocketAddr) -> Result<Vec<u64>> {
    let mut control = TcpStream::connect(guest)?;
    control.set_read_timeout(Some(poll::PERIOD * 100 * WAKE_UPS as u32))?;
    control.write_all(format!("poll {WAKE_UPS}\n").as_bytes())?;

    let mut response = String::new();
    BufReader::new(control).read_line(&mut response)?;
    serde_json::from_str(&response).with_context(|| format!("the guest reported {:?}", response.trim()))
}
