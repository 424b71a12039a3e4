//! A DHCP client (RFC 2131). Each interface has one, in its own thread.

mod messages;
mod state;
mod transaction;

use std::net::Ipv4Addr;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel};
use std::time::{Duration, Instant};
use std::{io, thread};

use self::state::{Client, Lease, Outcome, Step};
use self::transaction::{REFUSED, Transaction};
use crate::link::Link;
use crate::logging::log;
use crate::network::frames::Mac;
use crate::network::{Event, packet};

/// A host that answers the probes for this many different addresses is a router with proxy ARP, and not their user.
const PROXY_ARP_THRESHOLD: usize = 3;
/// Error kind that represents a declined address.
const CONFLICT: io::ErrorKind = io::ErrorKind::AlreadyExists;

/// The state of a client after an attempt.
#[derive(Default)]
pub(crate) struct Report {
    pub(crate) lease: Option<Lease>,
    /// Whether a server has granted the lease since the link came up.
    pub(crate) is_confirmed: bool,
    /// The reason why the attempt failed.
    pub(crate) error: Option<String>,
}

/// Starts a client. The returned sender passes it whether the interface has a link, and ends it when dropped.
pub(crate) fn start(link: Link, events: SyncSender<Event>) -> Sender<bool> {
    let (sender, changes) = channel();
    let worker = Worker { link, client: Client::default(), error: None, conflicts: Vec::new() };
    thread::spawn(move || worker.run(&changes, &events));
    sender
}

struct Worker {
    link: Link,
    client: Client,
    error: Option<String>,
    /// The different addresses that the last conflicting host has claimed, each with that host.
    conflicts: Vec<(Ipv4Addr, Mac)>,
}

impl Worker {
    fn run(mut self, changes: &Receiver<bool>, events: &SyncSender<Event>) {
        let (mut has_carrier, mut delay) = (false, Duration::MAX);
        loop {
            match changes.recv_timeout(delay) {
                Ok(first) => {
                    has_carrier = changes.try_iter().last().unwrap_or(first);
                    self.client.link_changed();
                    self.error = None;
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            let left = self.client.expire(Instant::now());
            // An expired address must not stay in use during the attempt.
            self.report(events);
            delay = if has_carrier { self.attempt() } else { left.unwrap_or(Duration::MAX) };
            self.report(events);
        }
    }

    fn report(&self, events: &SyncSender<Event>) {
        let (lease, is_confirmed) = (self.client.lease.clone(), self.client.is_confirmed);
        // The receiver lives as long as this process.
        let _ = events.send(Event::Dhcp(self.link.index, Report { lease, is_confirmed, error: self.error.clone() }));
    }

    /// Performs the step that is due, and returns the delay until the next one.
    fn attempt(&mut self) -> Duration {
        let step = self.client.step(Instant::now());
        let (outcome, cause) = match self.perform(step) {
            Ok(lease) => (Outcome::Granted(lease), None),
            Err(error) if error.kind() == REFUSED => (Outcome::Refused, Some(error)),
            Err(error) if error.kind() == CONFLICT => (Outcome::Declined, Some(error)),
            Err(error) => (Outcome::Unanswered, Some(error)),
        };
        let error = cause.map(|cause| match step {
            Step::Discover | Step::Confirm(_) => format!("no DHCP lease yet ({cause})"),
            Step::Renew { .. } | Step::Rebind(_) => format!("cannot renew the DHCP lease ({cause})"),
        });
        if let Some(error) = error.as_ref().filter(|_| error != self.error) {
            log(format_args!("{}: {error}; retrying", self.link.name));
        }
        self.error = error;
        self.client.finish(outcome, Instant::now())
    }

    fn perform(&mut self, step: Step) -> io::Result<Lease> {
        let transaction = Transaction::new(&self.link)?;
        let lease = match step {
            Step::Renew { ip, server } => return transaction.extend(ip, server),
            Step::Rebind(ip) => return transaction.extend(ip, Ipv4Addr::BROADCAST),
            Step::Discover => transaction.discover(None)?,
            Step::Confirm(ip) => match transaction.request(ip, None) {
                Ok(lease) => lease,
                // A server must stay silent about a lease that it has no record of (4.3.2).
                Err(error) if error.kind() == io::ErrorKind::TimedOut => transaction.discover(Some(ip))?,
                Err(error) => return Err(error),
            },
        };
        // The board's other interfaces would answer for an address that is still assigned. A failed probe is no reason
        // to stay without an address.
        let is_new = step != Step::Confirm(lease.ip);
        let Some(host) = is_new.then(|| packet::probe(&self.link, lease.ip).ok().flatten()).flatten() else {
            return Ok(lease);
        };
        if is_proxy_arp(&mut self.conflicts, lease.ip, host) {
            return Ok(lease);
        }
        transaction.decline(&lease)?;
        let host = host.map(|byte| format!("{byte:02x}")).join(":");
        Err(io::Error::new(CONFLICT, format!("declined {}, which {host} uses", lease.ip)))
    }
}

/// Records that a host has claimed an address, and returns whether that host claims all addresses.
fn is_proxy_arp(conflicts: &mut Vec<(Ipv4Addr, Mac)>, ip: Ipv4Addr, host: Mac) -> bool {
    conflicts.retain(|(other_ip, other_host)| *other_host == host && *other_ip != ip);
    conflicts.truncate(PROXY_ARP_THRESHOLD - 1);
    conflicts.push((ip, host));
    conflicts.len() == PROXY_ARP_THRESHOLD
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxy_arp_needs_one_host_and_three_addresses() {
        let last_result = |claims: &[(u8, u8)]| {
            let (mut conflicts, mut result) = (Vec::new(), false);
            for &(ip, host) in claims {
                result = is_proxy_arp(&mut conflicts, Ipv4Addr::new(10, 0, 0, ip), [host; 6]);
            }
            result
        };
        assert!(last_result(&[(7, 1), (8, 1), (9, 1)]));
        assert!(!last_result(&[(7, 1), (7, 1), (7, 1), (7, 1)]));
        assert!(!last_result(&[(7, 1), (8, 2), (9, 1)]));
    }
}
