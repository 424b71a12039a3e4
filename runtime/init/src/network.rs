//! Configures the board's network. Pods start without waiting for it.
//!
//! One thread owns the interfaces. It sleeps until the kernel, a DHCP client or the Wi-Fi supplicant sends an event.

mod address;
mod dhcp;
mod frames;
mod interface;
mod link;
mod manager;
mod messages;
mod netlink;
mod packet;
mod ports;
mod reachability;
mod resolv_conf;
mod selection;
mod settings;
mod trial;
mod wifi;

use std::path::Path;
use std::sync::OnceLock;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use self::manager::Manager;
use self::messages::Advertisement;
use self::settings::Settings;
use crate::journal::log;
use crate::settings::{Board, Working};
use crate::time;

/// The kernel's index of the loopback interface.
const LOOPBACK_INDEX: u32 = 1;
/// Maximum number of queued events, so that a flood of router advertisements cannot exhaust the memory.
const MAX_EVENTS: usize = 16;

/// The sender of events to the thread, once that runs.
static EVENTS: OnceLock<SyncSender<Event>> = OnceLock::new();

/// An event that may change the configuration.
pub(crate) enum Event {
    /// An interface, a link or an IPv6 address has changed.
    Changed,
    /// A router has advertised DNS settings.
    Advertised(Advertisement),
    /// The DHCP client of the interface with this index has finished an attempt.
    Dhcp(u32, Box<dhcp::Report>),
    /// The uplink with this index has answered a check, or has not.
    Checked(u32, bool),
    /// The board has a new host name.
    Renamed,
    /// The Wi-Fi supplicant has failed for this reason, or has connected.
    Wifi(Option<String>),
}

/// Starts the threads that configure the interfaces and synchronise the clock.
pub(crate) fn start(board: &Board, working: Working, agent_status: fn() -> serde_json::Value) {
    if let Err(error) = netlink::request(&messages::link_up(LOOPBACK_INDEX)) {
        log(format_args!("lo: cannot bring up the interface: {error}"));
    }
    // Behind a tunnel or a mobile router that drops ICMP, TCP would otherwise stall at its first large segment.
    if let Err(error) = std::fs::write("/proc/sys/net/ipv4/tcp_mtu_probing", "1") {
        log(format_args!("cannot enable tcp_mtu_probing: {error}"));
    }
    let time_client = time::start(board.time.clone().unwrap_or_default(), agent_status);
    let Some(network) = board.network.clone() else { return };
    let (settings, problems) = Settings::new(network, board.wifi.clone());
    problems.iter().for_each(log);
    let previous = working.board.as_ref().filter(|old| (&old.network, &old.wifi) != (&board.network, &board.wifi));
    let previous = previous.and_then(|old| Some(Settings::new(old.network.clone()?, old.wifi.clone()).0));

    let (sender, events) = sync_channel(MAX_EVENTS);
    EVENTS.get_or_init(|| sender.clone());
    netlink::watch(sender.clone());
    let old_wifi = previous.as_ref().and_then(|old| old.wifi.as_ref());
    if let Some(wifi) = board.wifi.as_ref().or(old_wifi) {
        wifi::start(wifi, old_wifi.filter(|old| *old != wifi), sender.clone());
    }
    thread::spawn(move || Manager::new(settings, previous, working, sender, time_client).run(&events));
}

/// Checks the content of a new `board.yaml`. The error names the field and the remedy.
pub fn check_board_settings(content: &[u8]) -> Result<(), String> {
    check_settings(&Board::decode(content, Path::new("board.yaml"))?)?;

    let text = husk_api::decode_text(content).unwrap_or_default();
    let ambiguities = crate::settings::board_ambiguities(husk_api::Spelling::new(&text));
    ambiguities.first().map_or(Ok(()), |first| Err(first.to_string()))
}

/// Returns the settings if all of their values are valid. Otherwise the error lists those that a boot would ignore.
fn check_settings(board: &Board) -> Result<&Board, String> {
    let mut problems = board.network.clone().map(|network| Settings::new(network, None).1).unwrap_or_default();
    // These messages end with what a boot does instead.
    problems.iter_mut().for_each(|problem| problem.truncate(problem.rfind("; ").unwrap_or(problem.len())));

    problems.extend(board.wifi.as_ref().and_then(|wifi| wifi.supplicant_config().err()).map(String::from));
    if let Some(name) = board.hostname.as_ref().filter(|name| name.len() > 63 || !resolv_conf::is_domain(name)) {
        problems.push(format!("hostname: `{name}` is not a valid name such as pump-3"));
    }
    if problems.is_empty() { Ok(board) } else { Err(problems.join("; ")) }
}

/// Renews the leases, so that DHCP servers learn the board's new host name.
pub(crate) fn announce_hostname() {
    if let Some(events) = EVENTS.get() {
        // The receiver lives as long as this process.
        let _ = events.send(Event::Renamed);
    }
}

/// Returns one line for each interface and one for the name servers, for the console.
pub(crate) fn summary() -> Vec<String> {
    let status = husk_node::host::uplink::status().unwrap_or_default();
    let mut lines = Vec::new();
    for interface in status.interfaces {
        let mut parts = vec![format!("{}: link {}", interface.name, if interface.carrier { "up" } else { "down" })];
        parts.extend(interface.address);
        parts.extend(interface.gateway.map(|gateway| format!("gateway {gateway}")));
        parts.extend(interface.metered.then(|| "metered".into()));
        parts.extend(interface.unreachable.then(|| "unreachable".into()));
        parts.extend(interface.ipv6);
        parts.extend(interface.error);
        lines.push(parts.join(", "));
    }
    let servers = if status.nameservers.is_empty() { "none".to_owned() } else { status.nameservers.join(" ") };
    lines.push(format!("name servers: {servers}"));
    lines
}
