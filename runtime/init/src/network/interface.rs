//! One managed interface: its link, its lease, its advertised DNS settings, and the addresses that it has in the kernel.

use std::net::IpAddr;
use std::sync::mpsc::{Sender, SyncSender};
use std::time::Instant;
use std::{fs, io};

use husk_node::host::uplink::InterfaceStatus;

use super::address::{Address, AnyRoute};
use super::messages::{self, Advertisement, Change, DnsEntry};
use super::ports::{MAX_METRIC, Port};
use super::reachability::{Uplink, Verdict};
use super::{Event, netlink, packet};
use crate::journal::log;
use crate::network::dhcp;
use crate::network::link::Link;
use crate::network::resolv_conf::ResolvConf;

/// Maximum number of advertised name servers and search domains.
const MAX_DNS_ENTRIES: usize = 12;
/// The kernel's metric of routes from router advertisements. The interface's metric is added to it.
const ADVERTISED_METRIC: u32 = 1024;

/// An interface that init configures.
pub(super) struct Interface {
    pub(super) link: Link,
    pub(super) port: Port,
    pub(super) verdict: Verdict,
    /// Passes changes to the DHCP client, which ends when this is dropped.
    client: Option<Sender<dhcp::Change>>,
    /// The last report of the DHCP client.
    pub(super) dhcp: dhcp::Report,
    /// Whether the routes of the lease are wanted.
    pub(super) uses_routes: bool,
    /// Whether the board has a new host name that the DHCP client has yet to send.
    pub(super) is_renamed: bool,
    /// Advertised DNS settings, each with its expiry.
    advertised: Vec<(DnsEntry, Instant)>,
    /// The addresses that init has given to the interface.
    pub(super) assigned: Vec<Address>,
    /// The routes that init has added, apart from the default routes of the addresses.
    routes: Vec<AnyRoute>,
    /// The MTU that the interface has unless a lease specifies one, and the MTU that was requested last.
    default_mtu: u32,
    requested_mtu: u32,
    /// All usable IPv6 addresses, which include those that the kernel has configured.
    ipv6: Vec<Address>,
    /// Whether the kernel's configuration is known to match `assigned`.
    is_applied: bool,
    /// The reason why the kernel rejected the configuration.
    pub(super) error: Option<String>,
}

impl Interface {
    /// Starts managing an interface. Any DHCP client reports to `events`.
    pub(super) fn new(link: Link, port: Port, events: &SyncSender<Event>) -> io::Result<Self> {
        for (family, name, value) in [
            // With two interfaces on one network, replies for a lease must arrive at the interface that holds it.
            ("ipv4", "arp_ignore", 1),
            ("ipv4", "arp_announce", 2),
            ("ipv6", "ignore_routes_with_linkdown", 1),
            ("ipv6", "ra_defrtr_metric", ADVERTISED_METRIC + link.metric),
        ] {
            // The kernel may have no IPv6.
            let _ = fs::write(format!("/proc/sys/net/{family}/conf/{}/{name}", link.name), value.to_string());
        }
        Ok(Self {
            client: port.addressing.uses_dhcp.then(|| dhcp::start(link.clone(), events.clone())).transpose()?,
            port,
            verdict: Verdict::default(),
            routes: Vec::new(),
            default_mtu: link.mtu,
            requested_mtu: link.mtu,
            link,
            dhcp: dhcp::Report::default(),
            uses_routes: false,
            is_renamed: false,
            advertised: Vec::new(),
            assigned: Vec::new(),
            ipv6: Vec::new(),
            is_applied: false,
            error: None,
        })
    }

    /// Returns the metric of the default routes. An unreachable uplink keeps them, for its checks and as the last resort.
    fn default_metric(&self) -> u32 {
        self.link.metric + if self.verdict.is_unreachable { MAX_METRIC + 1 } else { 0 }
    }

    /// Returns the interface as an uplink, if it has a link and an IPv4 gateway.
    pub(super) fn uplink(&self) -> Option<Uplink> {
        self.assigned.iter().find_map(|address| match (address.ip, address.gateway) {
            (IpAddr::V4(ip), Some(IpAddr::V4(gateway))) if self.link.has_carrier => {
                Some(Uplink { link: self.link.clone(), ip, gateway, is_metered: self.port.is_metered })
            }
            _ => None,
        })
    }

    pub(super) fn has_confirmed_lease(&self) -> bool {
        self.dhcp.is_confirmed && self.dhcp.lease.is_some()
    }

    /// Records the result of a check, and moves the default routes if that changes the verdict.
    pub(super) fn record_check(&mut self, has_answered: bool, threshold: u32) {
        let before = self.default_metric();
        if !self.verdict.record(has_answered, threshold) {
            return;
        }

        for gateway in self.assigned.iter().filter_map(|address| address.gateway) {
            for (change, metric) in [(Change::Add, self.default_metric()), (Change::Remove, before)] {
                let _ = netlink::request(&messages::default_route(change, self.link.index, gateway, metric));
            }
        }
        let state = if has_answered { "reachable again" } else { "unreachable; preferring other uplinks" };
        log(format_args!("{}: {state}", self.link.name));
    }

    /// Records a report of the DHCP client. One may still arrive from the client of earlier settings.
    pub(super) fn record_lease(&mut self, report: dhcp::Report) {
        if self.client.is_some() {
            self.dhcp = report;
        }
    }

    /// Undoes the configuration, before other settings apply.
    pub(super) fn release(mut self) {
        self.withdraw(&[]);
        self.apply_routes(Vec::new());
        (self.dhcp, self.port) = Default::default();
        self.apply_mtu();
        if self.link.is_vlan {
            let _ = netlink::request(&messages::remove_link(self.link.index));
        }
    }

    /// Passes a change to the DHCP client, if there is one.
    fn notify(&self, change: dhcp::Change) {
        if let Some(client) = &self.client {
            let _ = client.send(change);
        }
    }

    /// Renews the lease with a new host name. That waits until the interface has the leased address, which the request
    /// is sent from.
    pub(super) fn announce_hostname(&mut self) {
        if self.is_renamed && self.dhcp.lease.as_ref().is_some_and(|lease| self.assigned.contains(&lease.address)) {
            self.is_renamed = false;
            self.notify(dhcp::Change::Hostname);
        }
    }

    /// Records the current state of the link, and drops expired DNS settings.
    pub(super) fn observe(&mut self, link: Link, now: Instant) {
        self.advertised.retain(|(_, expires)| *expires > now);
        let had_carrier = self.link.has_carrier;
        let was_interrupted = had_carrier && link.carrier_changes != self.link.carrier_changes;
        self.link = link;
        let Link { name, has_carrier, .. } = &self.link;
        if *has_carrier == had_carrier && !was_interrupted {
            return;
        }
        // The kernel drops the routes of an interface that was down, and the other end may be another network now.
        (self.is_applied, self.dhcp.is_confirmed) = (false, false);
        match (*has_carrier, &self.client) {
            (true, _) => log(format_args!("{name}: link up")),
            (false, Some(_)) => log(format_args!("{name}: link down; no DHCP lease can be renewed until it is up")),
            (false, None) => log(format_args!("{name}: link down")),
        }
        self.notify(dhcp::Change::Link { has_carrier: *has_carrier });
    }

    /// Adds, renews or withdraws advertised DNS settings.
    pub(super) fn advertise(&mut self, advertisement: Advertisement, now: Instant) {
        let expires = now + advertisement.lifetime;
        for entry in advertisement.entries {
            if let Some((_, known)) = self.advertised.iter_mut().find(|(known, _)| *known == entry) {
                *known = expires;
            } else if self.advertised.len() < MAX_DNS_ENTRIES {
                self.advertised.push((entry, expires));
            }
        }
    }

    /// Returns the time at which the next advertised setting expires.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        self.advertised.iter().map(|(_, expires)| *expires).min()
    }

    /// Adds the name servers and search domains of the lease, and then the advertised ones.
    pub(super) fn add_dns(&self, dns: &mut ResolvConf) {
        if let Some(lease) = &self.dhcp.lease {
            lease.nameservers.iter().for_each(|server| dns.add_server(server.to_string()));
            lease.searches.iter().for_each(|domain| dns.add_domain(domain));
        }
        for (entry, _) in &self.advertised {
            match entry {
                DnsEntry::Server(ip) if ip.is_unicast_link_local() => {
                    dns.add_server(format!("{ip}%{}", self.link.name))
                }
                DnsEntry::Server(ip) => dns.add_server(ip.to_string()),
                DnsEntry::Domain(domain) => dns.add_domain(domain),
            }
        }
    }

    /// Removes the assigned addresses that are not wanted.
    pub(super) fn withdraw(&mut self, wanted: &[Address]) {
        let (index, metric) = (self.link.index, self.link.metric);
        for address in self.assigned.iter().filter(|address| !wanted.contains(address)) {
            // The kernel drops all routes with the last address.
            self.is_applied = false;
            // The kernel may have removed the route and the address already.
            if let Some(gateway) = address.gateway {
                let _ =
                    netlink::request(&messages::default_route(Change::Remove, index, gateway, self.default_metric()));
            }
            // A lease that changes only its gateway keeps its address.
            if !wanted.iter().any(|other| (other.ip, other.prefix) == (address.ip, address.prefix)) {
                let _ = netlink::request(&messages::address(Change::Remove, index, address, metric));
                log(format_args!("{}: address {} removed", self.link.name, address.ip));
            }
        }
        self.assigned.retain(|address| wanted.contains(address));
    }

    /// Brings the interface up and gives it the wanted addresses, unless that has been done.
    pub(super) fn apply(&mut self, wanted: &[Address]) {
        self.apply_mtu();

        let lease = self.dhcp.lease.as_ref().filter(|_| self.uses_routes);
        let leased = lease.into_iter().flat_map(|lease| &lease.routes).map(|route| AnyRoute::from(*route));
        // A route through an interface without a link would only lose packets.
        let fixed = self.port.routes.iter().copied().filter(|_| self.link.has_carrier && !wanted.is_empty());
        let routes: Vec<_> = fixed.chain(leased).collect();
        if !self.is_applied || self.assigned.len() != wanted.len() || self.routes != routes {
            let mut result = netlink::request(&messages::link_up(self.link.index));
            for address in wanted {
                // Each family is configured even if the other one fails.
                result = result.and(self.add(address));
            }
            self.apply_routes(routes);

            let error = result.err().map(|error| format!("cannot configure the interface: {error}"));
            if let Some(error) = error.as_ref().filter(|_| error != self.error) {
                log(format_args!("{}: {error}", self.link.name));
            }
            (self.is_applied, self.error) = (error.is_none(), error);
        }
        let ipv6 = self.link.ipv6_addresses();
        let is_assigned = |address: &Address| self.assigned.iter().any(|assigned| assigned.ip == address.ip);
        for new in ipv6.iter().filter(|address| !self.ipv6.contains(address) && !is_assigned(address)) {
            log(format_args!("{}: {new}", self.link.name));
        }
        self.ipv6 = ipv6;
    }

    /// Sets the MTU of the settings, or that of the lease even if that is not in use. Some drivers reset the link for a new MTU, which suspends
    /// the lease, so the two would otherwise alternate forever.
    fn apply_mtu(&mut self) {
        let leased = self.dhcp.lease.as_ref().and_then(|lease| lease.mtu).map(u32::from);
        let mtu = self.port.mtu.or(leased).unwrap_or(self.default_mtu);
        if std::mem::replace(&mut self.requested_mtu, mtu) == mtu {
            return;
        }

        // The kernel drops IPv6 addresses while the MTU is below 1280.
        self.is_applied = false;
        match netlink::request(&messages::link_mtu(self.link.index, mtu)) {
            Ok(()) => log(format_args!("{}: MTU {mtu}", self.link.name)),
            Err(error) => log(format_args!(
                "{}: cannot use MTU {mtu}: {error}; check DHCP option 26 and board.yaml",
                self.link.name
            )),
        }
    }

    /// Replaces the routes. One that the kernel rejects does not affect the others.
    fn apply_routes(&mut self, wanted: Vec<AnyRoute>) {
        let link = &self.link;
        let request = |change, route| netlink::request(&messages::route(change, link.index, route, link.metric));
        for &route in self.routes.iter().filter(|route| !wanted.contains(route)) {
            let _ = request(Change::Remove, route);
        }

        for &route in &wanted {
            if let Err(error) = request(Change::Add, route) {
                let AnyRoute { destination, prefix, .. } = route;
                log(format_args!(
                    "{}: cannot route {destination}/{prefix}: {error}; check DHCP option 121 and board.yaml",
                    link.name
                ));
            }
        }
        self.routes = wanted;
    }

    fn add(&mut self, address: &Address) -> io::Result<()> {
        let (index, metric) = (self.link.index, self.link.metric);
        netlink::request(&messages::address(Change::Add, index, address, metric))?;
        if let (IpAddr::V4(ip), true) = (address.ip, self.link.has_carrier) {
            // Without the announcement, other hosts find the interface once their ARP entries have expired.
            let _ = packet::announce(&self.link, ip);
        }
        // Without a gateway the board is still reachable from its own subnet.
        let route =
            |gateway| netlink::request(&messages::default_route(Change::Add, index, gateway, self.default_metric()));
        let via = match address.gateway.map(|gateway| (gateway, route(gateway))) {
            Some((gateway, Ok(()))) => format!(" via {gateway}"),
            Some((gateway, Err(error))) => format!("; cannot use gateway {gateway}: {error}"),
            None => String::new(),
        };
        if !self.assigned.contains(address) {
            self.assigned.push(*address);
            log(format_args!("{}: {address}{via}", self.link.name));
        }
        Ok(())
    }

    /// Returns the state to publish, without the Wi-Fi fields.
    pub(super) fn status(&self) -> InterfaceStatus {
        let ipv4 = self.assigned.iter().find(|address| address.ip.is_ipv4());
        let mut status = InterfaceStatus::default();
        status.name.clone_from(&self.link.name);
        (status.wireless, status.carrier) = (self.link.is_wireless, self.link.has_carrier);
        (status.metered, status.unreachable) = (self.port.is_metered, self.verdict.is_unreachable);
        status.address = ipv4.map(Address::to_string);
        status.saved_lease = ipv4.is_some() && self.dhcp.lease.is_some() && !self.dhcp.has_reached_server;
        status.gateway = ipv4.and_then(|address| address.gateway).map(|gateway| gateway.to_string());
        status.ipv6 = self.ipv6.iter().map(Address::to_string).collect();
        status.error = self.error.clone().or_else(|| self.dhcp.error.clone().filter(|_| self.link.has_carrier));
        status
    }
}
