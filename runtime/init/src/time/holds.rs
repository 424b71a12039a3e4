//! Keeps track of the addresses that have sent a kiss-o'-death packet (RFC 4330, section 8).

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use husk_util::Backoff;

use super::sntp::Kiss;

/// Time for which an address is not polled after its first `RATE`. It doubles with each further one.
const MIN_HOLD: Duration = Duration::from_secs(64);
/// Time for which an address is not polled after `DENY` or `RSTR`, and the maximum after `RATE`.
const MAX_HOLD: Duration = Duration::from_secs(3600);

/// The addresses that must not be polled for a while. The other addresses of their names stay usable.
#[derive(Default)]
pub(super) struct Holds(Vec<Hold>);

struct Hold {
    address: SocketAddr,
    kiss: Kiss,
    until: Instant,
    backoff: Backoff,
}

impl Holds {
    /// Returns the packet because of which an address must not be polled now.
    pub(super) fn get(&self, address: SocketAddr, now: Instant) -> Option<Kiss> {
        self.0.iter().find(|hold| hold.address == address && now < hold.until).map(|hold| hold.kiss)
    }

    /// Records a kiss-o'-death packet.
    pub(super) fn add(&mut self, address: SocketAddr, kiss: Kiss, now: Instant) {
        let earlier = self.0.iter().find(|hold| hold.address == address);
        let mut backoff = earlier.map_or(Backoff::new(MIN_HOLD, MAX_HOLD), |hold| hold.backoff);
        let delay = match kiss {
            Kiss::RateLimited => backoff.next_delay(),
            Kiss::Denied => MAX_HOLD,
        };

        // A pool returns ever new addresses, so old ones are forgotten.
        self.0.retain(|hold| hold.address != address && now < hold.until + MAX_HOLD);
        self.0.push(Hold { address, kiss, until: now + delay, backoff });
    }

    /// Ends the backoff of an address that has returned the time.
    pub(super) fn remove(&mut self, address: SocketAddr) {
        self.0.retain(|hold| hold.address != address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limits_back_off_until_a_reply() {
        let address = SocketAddr::from(([192, 0, 2, 1], 123));
        let now = Instant::now();
        let mut holds = Holds::default();
        let held_seconds = |holds: &mut Holds, kiss| {
            holds.add(address, kiss, now);
            (0..5000).take_while(|&seconds| holds.get(address, now + Duration::from_secs(seconds)).is_some()).count()
        };

        let delays = [(); 8].map(|()| held_seconds(&mut holds, Kiss::RateLimited));
        assert_eq!(delays, [64, 128, 256, 512, 1024, 2048, 3600, 3600]);

        holds.remove(address);
        assert_eq!(held_seconds(&mut holds, Kiss::RateLimited), 64);
        assert_eq!(held_seconds(&mut holds, Kiss::Denied), 3600);
    }
}
