//! Keeps a download from filling the queue in front of a slow link.
//!
//! A sender that slows down only at a loss fills a modem's whole buffer, which at 64 kbit/s delays every other packet by
//! many seconds. A receive window that follows the download's own rate limits that delay, and keeps the link busy.

#[cfg(target_os = "linux")]
mod socket;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Time that data may spend in queues.
const QUEUE_DELAY: Duration = Duration::from_millis(1500);
/// Longest round trip that is ascribed to the path, and not to a queue.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(3);
/// Minimum time over which the rate is measured. A shorter download is never limited.
const SAMPLE_TIME: Duration = Duration::from_secs(1);
/// Limits of the window in bytes. TCP needs four segments to repair a loss without a timeout.
const MIN_WINDOW: u64 = 6000;
const MAX_WINDOW: u64 = 1 << 30;

/// Limits the receive window of one TCP connection of this process. It has an effect only on Linux.
#[derive(Debug)]
#[cfg_attr(not(target_os = "linux"), allow(dead_code))]
pub struct ReceiveWindow {
    /// The local and the remote address, until the socket has been looked up.
    ends: Option<(SocketAddr, SocketAddr)>,
    #[cfg(target_os = "linux")]
    socket: Option<socket::Socket>,
    estimate: Estimate,
}

impl ReceiveWindow {
    /// Starts to measure a download on the connection with these local and remote addresses, if they are known.
    pub fn new(ends: Option<(SocketAddr, SocketAddr)>) -> Self {
        Self {
            ends,
            #[cfg(target_os = "linux")]
            socket: None,
            estimate: Estimate { since: Instant::now(), bytes: 0, rate: None },
        }
    }

    /// Records received bytes, and adjusts the window.
    pub fn record(&mut self, bytes: usize) {
        self.estimate.record(bytes as u64, Instant::now());

        #[cfg(target_os = "linux")]
        if let Some(rate) = self.estimate.rate {
            if let Some((local, remote)) = self.ends.take() {
                self.socket = socket::Socket::find(local, remote);
            }
            // The kernel's own tuning overwrites the limit, so it is set again each time.
            if let Some(socket) = &self.socket {
                socket.clamp_window(window(rate, socket.round_trip));
            }
        }
    }
}

/// The rate of a download. The caller passes in the time.
#[derive(Debug)]
struct Estimate {
    since: Instant,
    bytes: u64,
    /// A moving average, in bytes per second.
    rate: Option<u64>,
}

impl Estimate {
    fn record(&mut self, bytes: u64, now: Instant) {
        self.bytes += bytes;
        let elapsed = now - self.since;
        if elapsed >= SAMPLE_TIME {
            let sample = self.bytes * 1000 / elapsed.as_millis() as u64;
            *self = Self { since: now, bytes: 0, rate: Some(self.rate.map_or(sample, |rate| rate.midpoint(sample))) };
        }
    }
}

/// Returns the window for a rate. While the window is the bottleneck, the result exceeds it, so it grows with the link.
#[cfg_attr(not(target_os = "linux"), allow(dead_code))]
fn window(rate: u64, round_trip: Duration) -> u64 {
    let time = QUEUE_DELAY + round_trip.min(MAX_ROUND_TRIP);
    (rate * time.as_millis() as u64 / 1000).clamp(MIN_WINDOW, MAX_WINDOW)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_follows_the_link_in_both_directions() {
        for round_trip_millis in [20, 600, 2000] {
            let mut estimate = Estimate { since: Instant::now(), bytes: 0, rate: None };
            let mut size = 65_535;

            for capacity in [8000, 1_000_000, 8000] {
                for _ in 0..30 {
                    estimate.record(u64::min(capacity, size * 1000 / round_trip_millis), estimate.since + SAMPLE_TIME);
                    size = window(estimate.rate.expect("a rate"), Duration::from_millis(round_trip_millis));
                }

                let in_flight = capacity * round_trip_millis / 1000;
                assert!((in_flight..in_flight + 2 * capacity).contains(&size), "{size} bytes at {capacity} bytes/s");
            }
        }
    }
}
