//! The loop that keeps the interfaces, `/etc/resolv.conf` and the published state in line with links and leases.

use std::net::Ipv4Addr;
use std::sync::mpsc::{Receiver, Sender, SyncSender};
use std::time::{Duration, Instant};

use husk_agent::NETWORK_UNPROVEN;
use husk_node::host::uplink::{InterfaceStatus, NetworkStatus};
use husk_util::METERED_FILE;

use super::address::Address;
use super::interface::Interface;
use super::ports::Selector;
use super::reachability::{self, Plan};
use super::settings::Settings;
use super::trial::Trial;
use super::{Event, messages, netlink, selection, wifi};
use crate::journal::log;
use crate::journal::logging::Change;
use crate::network::link::Link;
use crate::network::resolv_conf::{self, ResolvConf};
use crate::settings::{Proof, Working};
use crate::system::progress::Step;
use crate::time::Uplink;

/// Delay before retrying after the kernel rejects a configuration or a thread.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Time after which the absence of any link is logged.
const WARN_AFTER: Duration = Duration::from_secs(30);

/// The state of the loop.
pub(super) struct Manager {
    settings: Settings,
    /// The settings with which these alternate during their trial.
    other_settings: Option<Settings>,
    trial: Trial,
    working: Working,
    /// Whether the settings in use have been saved as working during this boot.
    is_saved: bool,
    /// The thread that checks the uplinks, once there is any need, and its last plan.
    checker: Option<Sender<Plan>>,
    plan: Plan,
    /// The reasons why VLANs could not be created, so that each is logged once.
    vlan_errors: Vec<String>,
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
    /// `previous` are the settings that worked last, if they differ from `settings`.
    pub(super) fn new(
        settings: Settings,
        previous: Option<Settings>,
        mut working: Working,
        events: SyncSender<Event>,
        time_client: Sender<Uplink>,
    ) -> Self {
        if settings.check.trial_seconds == 0 {
            working.proof = Proof::Local;
            working.required = Proof::Local;
            let _ = std::fs::remove_file(NETWORK_UNPROVEN);
        }
        let trial = match &previous {
            Some(_) if settings.check.trial_seconds > 0 => Trial::New(Instant::now() + trial_time(&settings)),
            None if working.proof == Proof::Uplink => Trial::Settled,
            _ => Trial::First,
        };

        Self {
            settings,
            other_settings: previous,
            trial,
            working,
            is_saved: false,
            checker: None,
            plan: Plan::default(),
            vlan_errors: Vec::new(),
            events,
            time_client,
            interfaces: Vec::new(),
            wifi_error: None,
            written_dns: ResolvConf::default(),
            published: None,
        }
    }

    /// Handles events for as long as the board runs.
    pub(super) fn run(mut self, events: &Receiver<Event>) -> ! {
        let mut warn_at = Some(Instant::now() + WARN_AFTER);
        loop {
            let step = Step::start("network");
            let now = Instant::now();
            self.advance_trial(now);
            let has_vlans = self.create_vlans();
            let is_complete = self.scan(now) && has_vlans;
            self.configure();
            self.confirm_local();
            self.plan_checks();
            self.interfaces.iter_mut().for_each(Interface::announce_hostname);
            self.write_dns();
            self.publish();
            if warn_at.take_if(|at| *at <= now).is_some() {
                self.warn_without_link();
            }
            let has_failed = !is_complete || self.interfaces.iter().any(|interface| interface.error.is_some());
            let retry = has_failed.then(|| now + RETRY_DELAY);
            let expiries = self.interfaces.iter().filter_map(Interface::next_expiry);
            let wake = expiries.chain(retry).chain(warn_at).chain(self.trial.deadline()).min();
            let timeout = wake.map_or(Duration::MAX, |at| at.saturating_duration_since(Instant::now()));
            drop(step);
            husk_util::trim_stack();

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
                    interface.record_lease(*report);
                }
            }
            Event::Checked(index, has_answered) => self.record_check(index, has_answered),
            Event::Renamed => self.interfaces.iter_mut().for_each(|interface| interface.is_renamed = true),
            Event::Wifi(error) => self.wifi_error = error,
        }
    }

    fn record_check(&mut self, index: u32, has_answered: bool) {
        let threshold = self.settings.check.threshold;
        let Some(interface) = self.find(index).filter(|interface| interface.uplink().is_some()) else { return };
        interface.record_check(has_answered, threshold);

        let proof = if interface.port.is_metered { Proof::Metered } else { Proof::Uplink };
        if has_answered {
            self.confirm(proof);
        }
    }

    /// A network without a gateway has nothing to check but its DHCP server.
    fn confirm_local(&mut self) {
        let has_uplink = self.interfaces.iter().any(|interface| interface.uplink().is_some());
        if !self.settings.expects_uplink()
            || (!has_uplink && self.interfaces.iter().any(Interface::has_confirmed_lease))
        {
            self.confirm(Proof::Local);
        }
    }

    fn confirm(&mut self, proof: Proof) {
        if proof < self.working.proof {
            return;
        }

        if proof >= self.working.required {
            let _ = std::fs::remove_file(NETWORK_UNPROVEN);
        }

        let is_news = self.trial.confirm() || (self.is_saved && proof > self.working.proof);
        if is_news && !wifi::uses_previous_network() {
            self.working.save_current(proof);
            self.is_saved = true;
        }
    }

    fn advance_trial(&mut self, now: Instant) {
        let Some(other) = &mut self.other_settings else { return };
        let is_new = matches!(self.trial, Trial::New(_));
        if !self.trial.advance(now, trial_time(if is_new { &self.settings } else { other })) {
            return;
        }

        let previous = "the settings that worked last (network.check.trialSeconds: 0 prevents that)";
        let which = if is_new { previous } else { "board.yaml again" };
        log(format_args!("network: no uplink works; trying {which}"));
        self.interfaces.drain(..).for_each(Interface::release);
        std::mem::swap(&mut self.settings, other);
    }

    /// Passes the uplinks to the checker. A single one is checked only for the trial, or until it has its rank back.
    fn plan_checks(&mut self) {
        let mut uplinks: Vec<_> = self.interfaces.iter().filter_map(Interface::uplink).collect();
        let has_unreachable = self.interfaces.iter().any(|interface| interface.verdict.is_unreachable);
        if uplinks.len() < 2 && self.trial == Trial::Settled && !has_unreachable {
            uplinks.clear();
        }

        let plan = Plan { settings: self.settings.check.clone(), uplinks };
        if plan != self.plan && (self.checker.is_some() || !plan.uplinks.is_empty()) {
            self.plan = plan;
            let checker = self.checker.get_or_insert_with(|| reachability::start(self.events.clone()));
            let _ = checker.send(self.plan.clone());
        }
    }

    /// Creates the VLANs whose parents exist. Returns false if that fails.
    fn create_vlans(&mut self) -> bool {
        let mut errors = Vec::new();
        for entry in &self.settings.entries {
            let (Selector::Name(name), Some((id, parent))) = (&entry.selector, &entry.vlan) else { continue };
            let links = Link::all();
            let Some(parent) = links.iter().find(|link| parent.matches(link)) else { continue };

            if !links.iter().any(|link| link.name == *name) {
                let requests = [messages::link_up(parent.index), messages::add_vlan(name, parent.index, *id)];
                let created = requests.iter().try_for_each(|request| netlink::request(request));
                errors.extend(created.err().map(|error| format!("{name}: cannot create the VLAN: {error}")));
            }
        }

        errors.iter().filter(|error| !self.vlan_errors.contains(error)).for_each(log);
        self.vlan_errors = errors;
        self.vlan_errors.is_empty()
    }

    fn find(&mut self, index: u32) -> Option<&mut Interface> {
        self.interfaces.iter_mut().find(|interface| interface.link.index == index)
    }

    /// Reads the links from the kernel, and returns whether all of them are managed now. An interface that has
    /// disappeared is dropped with its DHCP client.
    fn scan(&mut self, now: Instant) -> bool {
        let (mut known, mut is_complete) = (std::mem::take(&mut self.interfaces), true);
        for (link, port) in self.settings.select(Link::all()) {
            let interface = match known.iter().position(|interface| interface.link.index == link.index) {
                Some(position) => Ok(known.swap_remove(position)),
                None => Interface::new(Link { has_carrier: false, ..link.clone() }, port, &self.events),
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
        let interfaces = &mut self.interfaces;
        let is_confirmed: Vec<bool> = interfaces.iter().map(|it| it.link.has_carrier && it.dhcp.is_confirmed).collect();

        let sharing: Vec<&Interface> = interfaces.iter().filter(|it| it.port.is_shared).collect();
        let has_carrier: Vec<bool> = sharing.iter().map(|it| it.link.has_carrier).collect();
        let current =
            sharing.iter().position(|it| it.assigned.iter().any(|one| it.port.addressing.addresses.contains(one)));
        let holder = sharing.get(selection::static_holder(&has_carrier, current)).map(|it| it.link.index);

        let leased = |interface: &Interface| interface.dhcp.lease.as_ref().map(|lease| lease.address);
        let mut in_use = Vec::new();
        for (position, interface) in interfaces.iter_mut().enumerate() {
            interface.uses_routes = selection::uses_lease(&is_confirmed, position);
            in_use.extend(leased(interface).filter(|_| interface.uses_routes));
        }

        let wanted = |interface: &Interface| -> Vec<Address> {
            let lease = match leased(interface) {
                Some(address) if interface.uses_routes => Some(address),
                Some(address) if interface.link.has_carrier => selection::subnet_only(address, &in_use),
                _ => None,
            };
            let Interface { port, link, .. } = interface;
            let fixed = port.addressing.addresses.iter().filter(|_| !port.is_shared || Some(link.index) == holder);
            // A gateway behind a dead link must not attract traffic.
            let fixed =
                fixed.map(|address| Address { gateway: address.gateway.filter(|_| link.has_carrier), ..*address });
            lease.into_iter().chain(fixed).collect()
        };
        // An address that moves is removed first, so that it never conflicts with itself.
        for step in [Interface::withdraw, Interface::apply] {
            for interface in interfaces.iter_mut() {
                let addresses = wanted(interface);
                step(interface, &addresses);
            }
        }
    }

    /// Returns the interfaces that have a link, or all of them if none has. Those that yield to another are last.
    fn active(&self) -> impl Iterator<Item = &Interface> {
        let has_any = self.interfaces.iter().any(|interface| interface.link.has_carrier);
        let mut active: Vec<_> =
            self.interfaces.iter().filter(|interface| interface.link.has_carrier || !has_any).collect();
        active.sort_by_key(|interface| (interface.verdict.is_unreachable, !interface.uses_routes));
        active.into_iter()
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
        let mut status = NetworkStatus {
            interfaces: self.interfaces.iter().map(Interface::status).collect(),
            ..NetworkStatus::default()
        };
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
            let is_metered =
                state.0.interfaces.iter().any(|it| it.metered && Some(&it.name) == state.0.uplink.as_ref());
            let _ = if is_metered { std::fs::write(METERED_FILE, "") } else { std::fs::remove_file(METERED_FILE) };
            let _ = self.time_client.send(Uplink {
                is_up: state.0.has_uplink(),
                is_metered,
                has_name_servers: !state.0.nameservers.is_empty(),
                servers: state.1.clone(),
            });
            self.published = Some(state);
            Change::Likely.signal();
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

/// Returns the first interface with a link and an address. One with a gateway that answers takes precedence.
fn uplink(interfaces: &[InterfaceStatus]) -> Option<String> {
    let usable = interfaces.iter().filter(|it| it.carrier && (it.address.is_some() || !it.ipv6.is_empty()));
    usable.min_by_key(|it| (it.gateway.is_none(), it.unreachable)).map(|it| it.name.clone())
}

/// Returns the time for which new settings are tried. It leaves room for a DHCP lease and a check.
fn trial_time(new: &Settings) -> Duration {
    Duration::from_secs(new.check.trial_seconds.max(10).into())
}
