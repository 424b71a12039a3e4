//! A DHCP client (RFC 2131). Each interface has one, in its own thread.

mod messages;
mod reply;
mod saved;
mod state;
mod transaction;

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel};
use std::time::{Duration, Instant};
use std::{io, thread};

use self::saved::{LeaseFile, Now};
use self::state::{Client, Lease, Outcome, Step};
use self::transaction::{REFUSED, Transaction};
use crate::journal::log;
use crate::network::frames::Mac;
use crate::network::link::Link;
use crate::network::{Event, packet};
use crate::system::progress;

/// A host that answers the probes for this many different addresses is a router with proxy ARP, and not their user.
const PROXY_ARP_THRESHOLD: usize = 3;
/// An address for documentation (RFC 5737). A host that answers a probe for it answers all probes.
const UNUSED_ADDRESS: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 113);
/// Interval at which the lease file is brought up to date, because the disk may have been full or the time unknown.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// Error kind that represents a declined address.
const CONFLICT: io::ErrorKind = io::ErrorKind::AlreadyExists;

/// The state of a client after an attempt.
#[derive(Default)]
pub(crate) struct Report {
    pub(crate) lease: Option<Lease>,
    /// Whether a server has granted the lease since the link came up.
    pub(crate) is_confirmed: bool,
    /// Whether a server has granted any lease since boot.
    pub(crate) has_reached_server: bool,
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
    let worker = Worker {
        file: LeaseFile::new(Path::new(crate::paths::DATA).join(format!("lease-{}", link.name))),
        link,
        events,
        client: Client::default(),
        is_withheld: false,
        has_reached_server: false,
        has_save_failed: false,
        trying_since: None,
        error: None,
        conflicts: Vec::new(),
    };
    thread::Builder::new().spawn(move || worker.run(&changes))?;
    Ok(sender)
}

struct Worker {
    link: Link,
    events: SyncSender<Event>,
    client: Client,
    file: LeaseFile,
    /// Whether the lease is from an earlier boot, and not in use yet because the board may be on another network.
    is_withheld: bool,
    has_reached_server: bool,
    has_save_failed: bool,
    /// The start of the first attempt since the last lease or link change.
    trying_since: Option<Instant>,
    error: Option<String>,
    /// The different addresses that the last conflicting host has claimed, each with that host.
    conflicts: Vec<(Ipv4Addr, Mac)>,
}

impl Worker {
    fn run(mut self, changes: &Receiver<Change>) {
        self.client.lease = self.file.load(self.link.mac, Now::read());
        self.is_withheld = self.client.lease.is_some();

        let (mut has_carrier, mut delay) = (false, Duration::MAX);
        loop {
            match self.wait(changes, delay) {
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

            let _step = progress::Step::start("DHCP");
            let left = self.client.expire(Instant::now());
            // An expired address must not stay in use during the attempt.
            self.report();
            delay = if has_carrier { self.attempt() } else { left.unwrap_or(Duration::MAX) };
            self.report();
        }
    }

    /// Waits for a change until the timeout, and keeps the lease file up to date meanwhile.
    fn wait(&mut self, changes: &Receiver<Change>, timeout: Duration) -> Result<Change, RecvTimeoutError> {
        let started = Instant::now();
        loop {
            self.save();
            let left = timeout.saturating_sub(started.elapsed());
            match changes.recv_timeout(left.min(SAVE_INTERVAL)) {
                Err(RecvTimeoutError::Timeout) if left > SAVE_INTERVAL => {}
                result => return result,
            }
        }
    }

    fn save(&mut self) {
        // The expiry of a lease from an earlier boot may be a guess.
        if self.client.lease.is_some() && !self.has_reached_server {
            return;
        }

        let _step = progress::Step::start("DHCP");
        let saved = self.file.save(self.client.lease.as_ref(), Now::read());
        if let (Err(error), false) = (&saved, self.has_save_failed) {
            log(format_args!("{}: cannot save the DHCP lease: {error}; retrying", self.file.path.display()));
        }
        self.has_save_failed = saved.is_err();
    }

    fn report(&self) {
        let lease = self.client.lease.clone().filter(|_| !self.is_withheld);
        let report = Report {
            lease,
            is_confirmed: self.client.is_confirmed,
            has_reached_server: self.has_reached_server,
            error: self.error.clone(),
        };
        // The receiver lives as long as this process.
        let _ = self.events.send(Event::Dhcp(self.link.index, Box::new(report)));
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
        self.has_reached_server |= matches!(outcome, Outcome::Granted(_));
        self.is_withheld &= matches!(outcome, Outcome::Unanswered);
        self.client.finish(outcome, Instant::now())
    }

    fn perform(&mut self, step: Step) -> io::Result<Lease> {
        let link = self.link.clone();
        let trying_since = *self.trying_since.get_or_insert_with(Instant::now);
        let expiry = self.client.lease.as_ref().map(|lease| lease.times.expire);
        let mut transaction = Transaction::new(&link, trying_since, expiry)?;

        let lease = match step {
            Step::Renew { ip, server } => return transaction.extend(ip, Some(server)),
            Step::Rebind(ip) => return transaction.extend(ip, None),
            Step::Discover => transaction.discover(None)?,
            Step::Confirm(ip) => match transaction.confirm(ip) {
                Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                    self.use_saved_lease(ip);
                    // With the same `xid`, a late DHCPNAK for the old address would refuse the new one.
                    transaction = Transaction::new(&link, trying_since, expiry)?;
                    transaction.discover(Some(ip))?
                }
                result => result?,
            },
        };

        let is_in_use = step == Step::Confirm(lease.ip) && !self.is_withheld;
        if !is_in_use && let Some(host) = self.other_user(lease.ip) {
            transaction.decline(&lease)?;
            return Err(io::Error::new(CONFLICT, format!("declined {}, which {host} uses", lease.ip)));
        }
        Ok(lease)
    }

    /// Starts using a withheld lease, unless another host has its address.
    fn use_saved_lease(&mut self, ip: Ipv4Addr) {
        if !self.is_withheld {
            return;
        }

        let user = self.other_user(ip);
        let name = &self.link.name;
        match &user {
            None => log(format_args!("{name}: no DHCP server has responded; using the saved lease of {ip}")),
            Some(host) if self.error.is_none() => log(format_args!("{name}: {host} uses the saved address {ip}")),
            Some(_) => {}
        }
        self.is_withheld = user.is_some();
        self.report();
    }

    /// Returns the Ethernet address of another host that uses `ip`.
    fn other_user(&mut self, ip: Ipv4Addr) -> Option<String> {
        // A probe that cannot be sent is no reason to stay without an address.
        let probe = |ip| packet::probe(&self.link, ip).ok().flatten();
        let host = probe(ip)?;

        // A modem in bridge mode has only one address to offer, so it never reaches the threshold.
        let is_proxy = is_proxy_arp(&mut self.conflicts, ip, host) || probe(UNUSED_ADDRESS) == Some(host);
        (!is_proxy).then(|| host.map(|byte| format!("{byte:02x}")).join(":"))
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
