//! Observes the health of the agent, its pods and the network, before a switch and during a trial.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

use husk_agent::pod_health;
use husk_node::host::uplink;
use husk_update::{Checks, Observation};
use serde_json::Value;

/// Timeout for each read from the agent.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum size of a response in bytes.
const MAX_RESPONSE: u64 = 16 << 20;
/// Number of times that the ARP table is read after a probe, and the delay between them.
const ARP_POLLS: u32 = 15;
const ARP_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The port of the discard service (RFC 863).
const DISCARD_PORT: u16 = 9;
/// `ATF_COM`: the entry of the ARP table has a hardware address.
const ARP_COMPLETE: u32 = 2;

/// Returns the health of the board whose agent listens on `socket`.
pub(super) fn observe(socket: &Path) -> Observation {
    let json = |path: &str| serde_json::from_slice::<Value>(&get(socket, path)?).ok();
    let pods =
        json("/api/v1/pods").and_then(|list| Some(list["items"].as_array()?.iter().filter_map(pod_health).collect()));
    let network = uplink::status().unwrap_or_default();
    let linked = network.interfaces.iter().filter(|interface| interface.carrier);
    let gateways: Vec<Ipv4Addr> = linked.filter_map(|interface| interface.gateway.as_ref()?.parse().ok()).collect();
    let checks = Checks {
        agent_ready: get(socket, "/readyz").is_some(),
        uplink: network.interfaces.iter().any(is_connected),
        gateway: gateways.into_iter().any(responds_to_arp),
        cluster: json("/ui/status").is_some_and(|status| status["cluster"]["state"] == "Connected"),
    };
    Observation { pods, checks }
}

/// Returns the agent's own Node, if it responds.
pub(crate) fn local_node() -> Option<Value> {
    let mut list: Value = serde_json::from_slice(&get(&super::host::agent_socket(), "/api/v1/nodes")?).ok()?;
    list.pointer_mut("/items/0").map(Value::take)
}

/// Returns the agent's response, with a list as a Table, or null if there is none.
pub(crate) fn agent_json(socket: &Path, path: &str) -> Value {
    let body = get_with(socket, path, "Accept: application/json;as=Table;v=v1;g=meta.k8s.io,application/json\r\n");
    serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default()
}

/// Returns whether an interface has a link and an address. A saved lease does not count, because it would let a system
/// with a broken DHCP client pass its trial.
fn is_connected(interface: &uplink::InterfaceStatus) -> bool {
    interface.carrier && ((interface.address.is_some() && !interface.saved_lease) || !interface.ipv6.is_empty())
}

/// Returns the body of a successful response.
fn get(socket: &Path, path: &str) -> Option<Vec<u8>> {
    get_with(socket, path, "")
}

fn get_with(socket: &Path, path: &str, headers: &str) -> Option<Vec<u8>> {
    let (status, body) = exchange(socket, &format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n{headers}\r\n"))?;
    (status == 200).then_some(body)
}

/// Creates an object unless it exists, or applies a merge patch. The error is the agent's message.
pub(crate) fn send_to_agent(method: &str, path: &str, body: &Value) -> Result<(), String> {
    let body = body.to_string();
    let kind = if method == "PATCH" { "merge-patch+json" } else { "json" };
    let headers = format!("Host: localhost\r\nContent-Type: application/{kind}\r\nContent-Length: {}", body.len());

    let response =
        exchange(&super::host::agent_socket(), &format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}"));
    let (status, body) = response.ok_or("the agent does not respond")?;
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    if status < 300 || body["reason"] == "AlreadyExists" { Ok(()) } else { Err(body["message"].to_string()) }
}

/// Returns the status and the body of the response. With HTTP/1.0, it is not chunked and ends with the connection.
fn exchange(socket: &Path, request: &str) -> Option<(u16, Vec<u8>)> {
    let mut stream = UnixStream::connect(socket).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).and_then(|()| stream.set_write_timeout(Some(TIMEOUT))).ok()?;
    stream.write_all(request.as_bytes()).ok()?;

    let mut response = Vec::new();
    stream.take(MAX_RESPONSE).read_to_end(&mut response).ok()?;
    let head = response.windows(4).position(|window| window == b"\r\n\r\n")?;
    let status = str::from_utf8(response.split(|byte| *byte == b' ').nth(1)?).ok()?.parse().ok()?;
    Some((status, response.split_off(head + 4)))
}

/// Returns whether a neighbour is reachable. Unlike a ping, ARP is not filtered, and it also proves that an interface
/// with a static address can send and receive.
pub(crate) fn responds_to_arp(neighbour: Ipv4Addr) -> bool {
    // Any packet makes the kernel resolve the address.
    let _ =
        UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).and_then(|socket| socket.send_to(&[], (neighbour, DISCARD_PORT)));
    for _ in 0..ARP_POLLS {
        if is_resolved(&fs::read_to_string("/proc/net/arp").unwrap_or_default(), neighbour) {
            return true;
        }
        thread::sleep(ARP_POLL_INTERVAL);
    }
    false
}

/// Returns whether the content of `/proc/net/arp` has a complete entry for `address`.
fn is_resolved(table: &str, address: Ipv4Addr) -> bool {
    table.lines().any(|line| {
        let mut fields = line.split_whitespace();
        let is_wanted = fields.next().and_then(|field| field.parse().ok()) == Some(address);
        let flags = fields.nth(1).and_then(|flags| u32::from_str_radix(flags.strip_prefix("0x")?, 16).ok());
        is_wanted && flags.is_some_and(|flags| flags & ARP_COMPLETE != 0)
    })
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn incomplete_arp_entry_is_unresolved() {
        let table = "IP address       HW type     Flags       HW address            Mask     Device\n\
                     10.0.2.2         0x1         0x2         52:55:0a:00:02:02     *        eth0\n\
                     10.0.2.25        0x1         0x0         00:00:00:00:00:00     *        eth0\n";
        let resolved = [2, 25, 3].map(|host| is_resolved(table, Ipv4Addr::new(10, 0, 2, host)));
        assert_eq!(resolved, [true, false, false]);
    }

    #[test]
    fn only_successful_response_has_a_body() {
        let dir = tempfile::tempdir().expect("temp dir");
        let socket = dir.path().join("socket");
        assert_eq!(get(&socket, "/readyz"), None);
        let listener = UnixListener::bind(&socket).expect("a socket");
        let server = thread::spawn(move || {
            for status in ["200 OK", "500 Internal Server Error"] {
                let (mut stream, _) = listener.accept().expect("a connection");
                assert!(BufReader::new(&stream).lines().map_while(Result::ok).any(|line| line.is_empty()));
                write!(stream, "HTTP/1.0 {status}\r\ncontent-length: 2\r\n\r\nok").expect("written");
            }
        });
        assert_eq!((get(&socket, "/readyz"), get(&socket, "/readyz")), (Some(b"ok".to_vec()), None));
        server.join().expect("both requests");
    }
}
