//! The loop that keeps the interfaces, `/etc/resolv.conf` and the published state in line with links and leases.

use std::net::Ipv4Addr;
use std::sync::mpsc::{Receiver, Sender, SyncSender};
use std::time::{Duration, Instant};

use husk_node::host::uplink::{InterfaceStatus, NetworkStatus};

use super::address::Address;
use super::interface::Interface;
use super::settings::Settings;
use super::{Event, selection};
use crate::journal::log;
use crate::network::link::Link;
use crate::network::resolv_conf::{self, ResolvConf};
use crate::system::progress::Step;
use crate::time::Uplink;

/// Delay before retrying after the kernel rejects a configuration or a thread.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Time after which the absence of any link is logged.
const WARN_AFTER: Duration = Duration::from_secs(30);

/// The state of the loop.
pub(super) struct Manager {
    settings: Settings,
    /// The sender that DHCP clients use.
    events: SyncSender<Event>,
    time_client: Sender<Uplink>,
    /// The managed interfaces, in order of preference.
    interfaces: Vec<Interface>,
    wifi_error: Option<String>,
    written_dns: ResolvConf,
    /// The state and the time servers that were published last.
    published: Option<(NetworkStatus, Vec<Ipv4Addr>)>,
}

impl Manager {
    pub(super) fn new(settings: Settings, events: SyncSender<Event>, time_client: Sender<Uplink>) -> Self {
        let (interfaces, written_dns) = (Vec::new(), ResolvConf::default());
        Self { settings, events, time_client, interfaces, wifi_error: None, written_dns, published: None }
    }

    /// Handles events for as long as the board runs.
    pub(super) fn run(mut self, events: &Receiver<Event>) -> ! {
        let mut warn_at = Some(Instant::now() + WARN_AFTER);
        loop {
            let step = Step::start("network");
            let now = Instant::now();
            let is_complete = self.scan(now);
            self.configure();
            self.interfaces.iter_mut().for_each(Interface::announce_hostname);
            self.write_dns();
            self.publish();
            if warn_at.take_if(|at| *at <= now).is_some() {
                self.warn_without_link();
            }
            let has_failed = !is_complete || self.interfaces.iter().any(|interface| interface.error.is_some());
            let retry = has_failed.then(|| now + RETRY_DELAY);
            let wake = self.interfaces.iter().filter_map(Interface::next_expiry).chain(retry).chain(warn_at).min();
            let timeout = wake.map_or(Duration::MAX, |at| at.saturating_duration_since(Instant::now()));
            drop(step);

            if let Ok(event) = events.recv_timeout(timeout) {
                self.handle(event);
            }
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Changed => {}
            Event::Advertised(advertisement) => {
                if let Some(interface) = self.find(advertisement.index) {
                    interface.advertise(advertisement, Instant::now());
                }
            }
            Event::Dhcp(index, report) => {
                if let Some(interface) = self.find(index) {
                    interface.dhcp = *report;
                }
            }
            Event::Renamed => self.interfaces.iter_mut().for_each(|interface| interface.is_renamed = true),
            Event::Wifi(error) => self.wifi_error = error,
        }
    }

    fn find(&mut self, index: u32) -> Option<&mut Interface> {
        self.interfaces.iter_mut().find(|interface| interface.link.index == index)
    }

    /// Reads the links from the kernel, and returns whether all of them are managed now. An interface that has
    /// disappeared is dropped with its DHCP client.
    fn scan(&mut self, now: Instant) -> bool {
        let (mut known, mut is_complete) = (std::mem::take(&mut self.interfaces), true);
        for link in self.settings.select(Link::all()) {
            let interface = match known.iter().position(|interface| interface.link.index == link.index) {
                Some(position) => Ok(known.swap_remove(position)),
                None => {
                    let events = self.settings.uses_dhcp.then(|| self.events.clone());
                    Interface::new(Link { has_carrier: false, ..link.clone() }, events)
                }
            };
            match interface {
                Ok(mut interface) => {
                    interface.observe(link, now);
                    self.interfaces.push(interface);
                }
                Err(error) => {
                    log(format_args!("{}: cannot start the DHCP client: {error}; retrying", link.name));
                    is_complete = false;
                }
            }
        }
        is_complete
    }

    /// Gives each interface the addresses that it should have.
    fn configure(&mut self) {
        let (interfaces, static_addresses) = (&mut self.interfaces, &self.settings.static_addresses);
        let has_carrier: Vec<bool> = interfaces.iter().map(|it| it.link.has_carrier).collect();
        let is_confirmed: Vec<bool> = interfaces.iter().map(|it| it.link.has_carrier && it.dhcp.is_confirmed).collect();
        let current = interfaces.iter().position(|it| it.assigned.iter().any(|one| static_addresses.contains(one)));
        let holder = selection::static_holder(&has_carrier, current);

        let leased = |interface: &Interface| interface.dhcp.lease.as_ref().map(|lease| lease.address);
        let mut in_use = Vec::new();
        for (position, interface) in interfaces.iter_mut().enumerate() {
            interface.uses_routes = selection::uses_lease(&is_confirmed, position);
            in_use.extend(leased(interface).filter(|_| interface.uses_routes));
        }

        let wanted = |position: usize, interface: &Interface| -> Vec<Address> {
            let lease = match leased(interface) {
                Some(address) if interface.uses_routes => Some(address),
                Some(address) if interface.link.has_carrier => selection::subnet_only(address, &in_use),
                _ => None,
            };
            let fixed = static_addresses.iter().copied().filter(|_| position == holder);
            lease.into_iter().chain(fixed).collect()
        };
        // An address that moves is removed first, so that it never conflicts with itself.
        for step in [Interface::withdraw, Interface::apply] {
            for (position, interface) in interfaces.iter_mut().enumerate() {
                let addresses = wanted(position, interface);
                step(interface, &addresses);
            }
        }
    }

    /// Returns the interfaces that have a link, or all of them if none has. Those whose lease yields to another are last.
    fn active(&self) -> impl Iterator<Item = &Interface> {
        let has_any = self.interfaces.iter().any(|interface| interface.link.has_carrier);
        let active = self.interfaces.iter().filter(move |interface| interface.link.has_carrier || !has_any);
        active
            .clone()
            .filter(|interface| interface.uses_routes)
            .chain(active.filter(|interface| !interface.uses_routes))
    }

    fn write_dns(&mut self) {
        let mut learned = ResolvConf::default();
        self.active().for_each(|interface| interface.add_dns(&mut learned));
        let dns = self.settings.dns.or(Some(&learned));
        if dns != self.written_dns {
            match dns.write(resolv_conf::PATH.as_ref()) {
                Ok(()) => self.written_dns = dns,
                Err(error) => log(format_args!("{}: {error}", resolv_conf::PATH)),
            }
        }
    }

    /// Publishes the state for the agent and passes it to the time client, if it has changed.
    fn publish(&mut self) {
        let mut status = NetworkStatus::default();
        status.interfaces = self.interfaces.iter().map(Interface::status).collect();
        if let Some(wifi) = &self.settings.wifi {
            // A radio that is missing is listed too, so that the reason is visible.
            if self.wifi_error.is_some() && !status.interfaces.iter().any(|interface| interface.wireless) {
                let mut missing = InterfaceStatus::default();
                (missing.name, missing.wireless) = (wifi.interface.as_deref().unwrap_or("wlan0").into(), true);
                status.interfaces.push(missing);
            }
            for interface in status.interfaces.iter_mut().filter(|interface| interface.wireless) {
                interface.ssid = Some(wifi.ssid.clone());
                interface.error = self.wifi_error.clone().or(interface.error.take());
            }
        }
        status.uplink = uplink(&status.interfaces);
        status.nameservers = self.written_dns.nameservers().to_vec();
        let leases = self.active().filter_map(|interface| interface.dhcp.lease.as_ref());
        let state = (status, leases.flat_map(|lease| lease.time_servers.iter().copied()).collect::<Vec<_>>());
        if self.published.as_ref() != Some(&state) {
            if let Err(error) = state.0.publish() {
                log(format_args!("cannot publish the state of the network: {error}"));
            }
            let _ = self.time_client.send(Uplink { is_up: state.0.has_uplink(), servers: state.1.clone() });
            self.published = Some(state);
        }
    }

    fn warn_without_link(&self) {
        if let (true, Some(name)) = (self.interfaces.is_empty(), &self.settings.interface) {
            log(format_args!("network.interface: `{name}` not found; continuing without a network until it appears"));
        } else if self.interfaces.is_empty() {
            log("no network interface found; continuing without a network until one appears");
        } else if !self.interfaces.iter().any(|interface| interface.link.has_carrier) {
            log("no network interface has a link; continuing without a network until one has");
        }
    }
}

/// Returns the first interface with a link and an address. One with an IPv4 gateway takes precedence.
fn uplink(interfaces: &[InterfaceStatus]) -> Option<String> {
    let usable = interfaces.iter().filter(|it| it.carrier && (it.address.is_some() || !it.ipv6.is_empty()));
    usable.min_by_key(|it| it.gateway.is_none()).map(|it| it.name.clone())
}
