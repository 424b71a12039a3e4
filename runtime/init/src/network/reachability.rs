//! Checks whether each uplink leads anywhere, so that a link to a dead router does not keep the default route.

use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::sync::mpsc::{RecvTimeoutError, Sender, SyncSender, channel};
use std::time::Duration;
use std::{io, thread};

use rustix::io::{Errno, retry_on_intr};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SocketFlags, SocketType, connect, socket_with};

use super::link::Link;
use super::{Event, packet};
use crate::settings::Check;
use crate::system::progress::Step;

/// Time to wait for each target.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// An interface with a link and an IPv4 gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Uplink {
    pub(super) link: Link,
    pub(super) ip: Ipv4Addr,
    pub(super) gateway: Ipv4Addr,
    pub(super) is_metered: bool,
}

/// The checks that are wanted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) settings: Check,
    /// The uplinks in order of preference.
    pub(super) uplinks: Vec<Uplink>,
}

/// Decides from single results, so that one lost packet moves no route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) is_unreachable: bool,
    /// Number of consecutive results that contradict it.
    contrary: u32,
}

impl Verdict {
    /// Records a result, and returns whether the verdict has changed.
    pub(super) fn record(&mut self, has_answered: bool, threshold: u32) -> bool {
        self.contrary = if has_answered == self.is_unreachable { self.contrary + 1 } else { 0 };
        let has_changed = self.contrary >= threshold.max(1);
        if has_changed {
            *self = Self { is_unreachable: !has_answered, contrary: 0 };
        }
        has_changed
    }
}

/// Starts a thread that carries out the latest plan, and reports each result.
pub(super) fn start(events: SyncSender<Event>) -> Sender<Plan> {
    let (sender, plans) = channel();
    thread::spawn(move || {
        let mut plan = Plan::default();
        let mut targets = Vec::new();
        loop {
            let interval = Duration::from_secs(plan.settings.interval_seconds.max(1).into());
            match plans.recv_timeout(if plan.uplinks.is_empty() { Duration::MAX } else { interval }) {
                Ok(new) => plan = plans.try_iter().last().unwrap_or(new),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }

            let _step = Step::start("uplink checks");
            let mut has_any = false;
            for uplink in &plan.uplinks {
                // A check costs money there, and its result would not matter.
                if uplink.is_metered && has_any {
                    continue;
                }
                let has_answered = check(uplink, &plan.settings.targets, &mut targets);
                has_any |= has_answered;
                let _ = events.send(Event::Checked(uplink.link.index, has_answered));
            }
        }
    });
    sender
}

/// `known` has the last address of each name, because the name server may be behind the uplink that has failed.
fn check(uplink: &Uplink, targets: &[String], known: &mut Vec<(String, SocketAddr)>) -> bool {
    let mut has_address = false;
    for target in targets {
        let cached = known.iter().find(|(name, _)| name == target).map(|(_, address)| *address);
        if cached.is_some_and(|address| answers(&uplink.link, address)) {
            return true;
        }

        let current = target.to_socket_addrs().ok().and_then(|mut all| all.find(SocketAddr::is_ipv4));
        has_address |= cached.or(current).is_some();
        if let Some(address) = current.filter(|current| Some(*current) != cached) {
            known.retain(|(name, _)| name != target && targets.contains(name));
            known.push((target.clone(), address));
            if answers(&uplink.link, address) {
                return true;
            }
        }
    }

    !has_address && packet::resolve(&uplink.link, uplink.ip, uplink.gateway).is_ok_and(|host| host.is_some())
}

/// Returns whether a host accepts or refuses a TCP connection through one interface.
fn answers(link: &Link, address: SocketAddr) -> bool {
    let attempt = || -> io::Result<bool> {
        let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        packet::set_option(&socket, libc::SO_BINDTODEVICE, link.name.as_bytes())?;
        set_socket_timeout(&socket, Timeout::Send, Some(CONNECT_TIMEOUT))?;
        Ok(matches!(retry_on_intr(|| connect(&socket, &address)), Ok(()) | Err(Errno::CONNREFUSED | Errno::ISCONN)))
    };
    attempt().unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_results_change_the_verdict() {
        let mut verdict = Verdict::default();
        let results = "--+---++-+++".chars().map(|result| {
            verdict.record(result == '+', 3);
            if verdict.is_unreachable { '-' } else { '+' }
        });
        assert_eq!(results.collect::<String>(), "+++++------+");
    }
}
