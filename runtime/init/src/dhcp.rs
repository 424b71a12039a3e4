//! A DHCP client (RFC 2131). Each interface has one, in its own thread.

mod messages;
mod reply;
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

/// A change that makes a client contact its server at once.
#[derive(Clone, Copy)]
pub(crate) enum Change {
    /// The link has come up, or has gone down.
    Link { has_carrier: bool },
    /// The board has a new host name.
    Hostname,
}

/// Starts a client. The returned sender passes it each change, and ends it when dropped.
pub(crate) fn start(link: Link, events: SyncSender<Event>) -> io::Result<Sender<Change>> {
    let (sender, changes) = channel();
    let worker = Worker { link, client: Client::default(), trying_since: None, error: None, conflicts: Vec::new() };
    thread::Builder::new().spawn(move || worker.run(&changes, &events))?;
    Ok(sender)
}

struct Worker {
    link: Link,
    client: Client,
    /// The start of the first attempt since the last lease or link change.
    trying_since: Option<Instant>,
    error: Option<String>,
    /// The different addresses that the last conflicting host has claimed, each with that host.
    conflicts: Vec<(Ipv4Addr, Mac)>,
}

impl Worker {
    fn run(mut self, changes: &Receiver<Change>, events: &SyncSender<Event>) {
        let (mut has_carrier, mut delay) = (false, Duration::MAX);
        loop {
            match changes.recv_timeout(delay) {
                Ok(first) => {
                    for change in [first].into_iter().chain(changes.try_iter()) {
                        if let Change::Link { has_carrier: current } = change {
                            (has_carrier, self.trying_since, self.error) = (current, None, None);
                            self.client.link_changed();
                        }
                    }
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
        self.trying_since.take_if(|_| error.is_none());
        self.error = error;
        self.client.finish(outcome, Instant::now())
    }

    fn perform(&mut self, step: Step) -> io::Result<Lease> {
        let transaction = Transaction::new(&self.link, self.trying_since.get_or_insert_with(Instant::now).elapsed())?;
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
        // Only a new address is probed. A probe that cannot be sent is no reason to stay without an address.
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
