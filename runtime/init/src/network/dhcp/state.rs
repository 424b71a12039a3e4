//! The states and timers of a DHCP client (RFC 2131, 4.4), without I/O.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use husk_util::Backoff;

use crate::network::address::{Address, Route};

/// Initial and maximum delay between unanswered attempts to get a lease.
const INITIAL_BACKOFF: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// Minimum delay between unanswered attempts to extend a lease (4.4.5).
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum delay after an address was declined (3.1).
const DECLINE_DELAY: Duration = Duration::from_secs(10);

/// A lease granted by a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) address: Address,
    /// The routes other than that through the gateway of `address`.
    pub(crate) routes: Vec<Route>,
    pub(crate) mtu: Option<u16>,
    pub(crate) nameservers: Vec<Ipv4Addr>,
    pub(crate) searches: Vec<String>,
    pub(crate) time_servers: Vec<Ipv4Addr>,
    /// The leased address, which is also that of `address`.
    pub(super) ip: Ipv4Addr,
    /// The server that granted the lease, if it identified itself.
    pub(super) server: Option<Ipv4Addr>,
    /// The DHCPACK that granted the lease.
    pub(super) ack: Vec<u8>,
    pub(super) times: Times,
}

/// The times at which a lease is renewed (T1), is rebound (T2) and expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Times {
    renew: Instant,
    rebind: Instant,
    pub(super) expire: Instant,
}

impl Times {
    /// Computes the times from a server's options, in seconds. Values that are out of order get their defaults.
    pub(super) fn new(requested: Instant, duration: u32, renew: Option<u32>, rebind: Option<u32>) -> Self {
        let rebind = rebind.filter(|rebind| (1..duration).contains(rebind)).unwrap_or(duration - duration / 8);
        let renew = renew.filter(|renew| (1..=rebind).contains(renew)).unwrap_or((duration / 2).min(rebind));
        let at = |seconds: u32| requested + Duration::from_secs(seconds.into());
        Self { renew: at(renew), rebind: at(rebind), expire: at(duration) }
    }
}

/// The next request of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Asks any server for a lease (INIT).
    Discover,
    /// Asks whether the address is valid on a link that has just come up (INIT-REBOOT), or else for a new lease.
    Confirm(Ipv4Addr),
    /// Extends the lease by unicast to its server (RENEWING).
    Renew { ip: Ipv4Addr, server: Ipv4Addr },
    /// Extends the lease by broadcast (REBINDING).
    Rebind(Ipv4Addr),
}

/// The result of a step.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "one value exists at a time, and it is never stored")]
pub(super) enum Outcome {
    Granted(Lease),
    /// No server replied. The lease stays in use, because only the server may be down.
    Unanswered,
    /// A server sent DHCPNAK.
    Refused,
    /// Another host uses the granted address.
    Declined,
}

/// The state of a client.
#[derive(Default)]
pub(super) struct Client {
    pub(super) lease: Option<Lease>,
    /// Whether a server has granted the lease since the link last changed.
    pub(super) is_confirmed: bool,
    /// Number of consecutive failed attempts to get or confirm a lease.
    failures: u32,
}

impl Client {
    /// Records a change of the link, after which the board may be on another network.
    pub(super) fn link_changed(&mut self) {
        (self.is_confirmed, self.failures) = (false, 0);
    }

    /// Drops the lease if it has expired. Otherwise returns the time that is left of it.
    pub(super) fn expire(&mut self, now: Instant) -> Option<Duration> {
        self.lease.take_if(|lease| lease.times.expire <= now);
        self.is_confirmed &= self.lease.is_some();
        self.lease.as_ref().map(|lease| lease.times.expire - now)
    }

    /// Returns the request that is due.
    pub(super) fn step(&self, now: Instant) -> Step {
        match self.lease {
            None => Step::Discover,
            Some(Lease { ip, .. }) if !self.is_confirmed => Step::Confirm(ip),
            Some(Lease { ip, server: Some(server), times, .. }) if now < times.rebind => Step::Renew { ip, server },
            Some(Lease { ip, .. }) => Step::Rebind(ip),
        }
    }

    /// Records the result of a step, and returns the delay until the next one.
    pub(super) fn finish(&mut self, outcome: Outcome, now: Instant) -> Duration {
        let minimum = match outcome {
            Outcome::Granted(lease) => {
                let delay = lease.times.renew.saturating_duration_since(now);
                *self = Self { lease: Some(lease), is_confirmed: true, failures: 0 };
                return delay.max(INITIAL_BACKOFF);
            }
            Outcome::Unanswered => Duration::ZERO,
            Outcome::Refused => {
                self.lease = None;
                Duration::ZERO
            }
            Outcome::Declined => {
                self.lease = None;
                DECLINE_DELAY
            }
        };
        let left = self.expire(now).unwrap_or(Duration::MAX);
        if let Some(Lease { times, .. }) = self.lease.as_ref().filter(|_| self.is_confirmed) {
            let phase = if now < times.rebind { times.rebind - now } else { left };
            return (phase / 2).max(MIN_RENEWAL_INTERVAL).min(phase);
        }
        let backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF).after(self.failures);
        self.failures = self.failures.saturating_add(1);
        backoff.max(minimum).min(left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 7);
    const SERVER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

    fn granted(now: Instant, seconds: u32) -> Outcome {
        Outcome::Granted(Lease {
            address: Address { ip: IP.into(), prefix: 24, gateway: None },
            routes: Vec::new(),
            mtu: None,
            ack: Vec::new(),
            nameservers: Vec::new(),
            searches: Vec::new(),
            time_servers: Vec::new(),
            ip: IP,
            server: Some(SERVER),
            times: Times::new(now, seconds, None, None),
        })
    }

    #[test]
    fn lease_is_renewed_by_unicast_then_broadcast() {
        let (mut client, started) = (Client::default(), Instant::now());
        let mut now = started + client.finish(granted(started, 800), started);
        let mut attempts = Vec::new();
        for _ in 0..9 {
            client.expire(now);
            attempts.push(((now - started).as_secs(), client.step(now)));
            now += client.finish(Outcome::Unanswered, now);
        }
        let (renew, rebind, discover) = (Step::Renew { ip: IP, server: SERVER }, Step::Rebind(IP), Step::Discover);
        assert_eq!(attempts[..4], [(400, renew), (550, renew), (625, renew), (685, renew)]);
        assert_eq!(attempts[4..], [(700, rebind), (760, rebind), (800, discover), (802, discover), (806, discover)]);
    }

    #[test]
    fn link_change_confirms_the_lease() {
        let (mut client, now) = (Client::default(), Instant::now());
        client.finish(granted(now, 86_400), now);
        client.link_changed();
        let delays = [(); 7].map(|()| client.finish(Outcome::Unanswered, now).as_secs());
        assert_eq!((delays, client.step(now)), ([2, 4, 8, 16, 32, 60, 60], Step::Confirm(IP)));
        client.finish(Outcome::Refused, now);
        assert_eq!(client.step(now), Step::Discover);
    }

    #[test]
    fn bad_answers_do_not_flood_the_server() {
        let now = Instant::now();
        assert_eq!(Client::default().finish(granted(now, 0), now), INITIAL_BACKOFF);
        assert_eq!(Client::default().finish(Outcome::Refused, now), INITIAL_BACKOFF);
        assert_eq!(Client::default().finish(Outcome::Declined, now), DECLINE_DELAY);
    }

    #[test]
    fn timers_of_the_server_must_be_in_order() {
        let now = Instant::now();
        let seconds = |renew, rebind| {
            let times = Times::new(now, 800, renew, rebind);
            [times.renew, times.rebind].map(|at| (at - now).as_secs())
        };
        assert_eq!(seconds(Some(100), Some(200)), [100, 200]);
        assert_eq!(seconds(None, Some(200)), [200, 200]);
        assert_eq!(seconds(Some(750), Some(900)), [400, 700]);
        assert_eq!(seconds(Some(0), Some(0)), [400, 700]);
    }
}
