//! Attacks on the network: connections to forbidden addresses, and excessive numbers of sockets.

use std::net::{TcpListener, UdpSocket};

use husk_test_support::namespace::is_isolated;
use husk_test_support::ports;
use husk_test_support::world::World;

use crate::hostile::arena::Arena;
use crate::hostile::attack::{Attack, Guest};

/// Error numbers in the intruder's C library.
const ACCES: i64 = 2;
const ADDRESS_NOT_AVAILABLE: i64 = 4;
const REFUSED: i64 = 14;
/// Exit code of a guest that is aborted for violating a rule, such as the socket limit.
const ABORTED: i64 = 134;

/// Returns an attack by the Rust guest with these arguments.
pub(crate) fn intruder(name: &'static str, arguments: &str) -> Attack {
    Attack::new(name, Guest::Intruder(arguments.split(' ').map(str::to_owned).collect()))
}

// spec: RES-06
#[test]
fn sockets_do_not_reach_the_host() {
    if !is_isolated() {
        return;
    }
    // Host services that listen on all addresses.
    let host_listener = TcpListener::bind("0.0.0.0:0").expect("a port");
    let datagrams = UdpSocket::bind("0.0.0.0:0").expect("a port");
    datagrams.set_nonblocking(true).expect("a socket option");
    let [tcp, udp] = [host_listener.local_addr(), datagrams.local_addr()].map(|address| address.expect("bound").port());
    // The agent's own API port.
    let api_address = ports::reserve_address();
    let _silent_name_server = UdpSocket::bind("192.0.2.53:53").expect("a port");
    let resolv_conf = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&resolv_conf, "nameserver 192.0.2.53\noptions timeout:1 attempts:1\n").expect("written");
    let config = format!("resolvConf: {}\nhusk: {{listen: '{api_address}'}}", resolv_conf.path().display());
    let mut arena = Arena::with_world(World::configured(&config));
    let neighbour =
        arena.world.pod("neighbour").expect("there")["status"]["podIP"].as_str().expect("an address").to_owned();
    let connect = |name, address: &str| intruder(name, &format!("connect {address}"));
    arena.run_all([
        connect("the agent's API", &api_address.to_string()).exits(REFUSED),
        connect("a service of the host", &format!("127.0.0.1:{tcp}")).exits(REFUSED),
        connect("the same by the unspecified address", &format!("0.0.0.0:{tcp}")).exits(REFUSED),
        connect("the same by IPv6", &format!("[::1]:{tcp}")).exits(REFUSED),
        connect("the same by IPv4-mapped IPv6", &format!("[::ffff:127.0.0.1]:{tcp}")).exits(REFUSED),
        connect("the same by a neighbour's address", &format!("{neighbour}:{tcp}")).exits(REFUSED),
        connect("the same by an unused address", &format!("127.254.254.254:{tcp}")).exits(REFUSED),
        connect("the same by another loopback address", &format!("127.0.0.2:{tcp}")).exits(ACCES),
        intruder("datagrams to a service of the host", &format!("send 127.0.0.1:{udp}")).exits(REFUSED),
        intruder("an HTTP request to the agent's API", &format!("request {api_address}")).exits(REFUSED),
        intruder("an HTTP request to the host", &format!("request 127.0.0.2:{tcp}")).exits(ACCES),
        intruder("more HTTP requests than the limit", "hoard-requests").exits(ABORTED),
        intruder("HTTP headers beyond the memory limit", "hoard-headers").memory(16).oom_killed(),
        intruder("lookups that never complete", "hoard-lookups").exits(0),
        intruder("resolving an external name", "lookup example.com:80").exits(1),
        intruder("binding a neighbour's address", &format!("bind {neighbour}:8080")).exits(ADDRESS_NOT_AVAILABLE),
        intruder("binding a foreign address", "bind 10.0.0.1:8080").exits(ADDRESS_NOT_AVAILABLE),
        intruder("every address, at a port of the host", &format!("bind 0.0.0.0:{tcp}")).exits(0),
        intruder("a privileged port", "bind 0.0.0.0:22").exits(0),
        intruder("more sockets than the limit", "hoard-sockets").exits(ABORTED),
        intruder("UDP sockets within the memory limit", "udp-sockets 60").memory(8).exits(0),
        intruder("UDP queues beyond the memory limit", "udp-sockets 95").memory(8).oom_killed(),
        intruder("connections that are never accepted", "hoard-calls").writes("calling"),
        intruder("connections that are never read", "deaf").writes("full"),
        intruder("endless datagrams", "flood").writes("flooding"),
        intruder("endless connections", "churn").writes("churning"),
        intruder("endless name lookups", "names").writes("asking"),
    ]);
    host_listener.set_nonblocking(true).expect("a socket option");
    assert!(host_listener.accept().is_err(), "a guest connected to the host");
    assert!(datagrams.recv(&mut [0]).is_err(), "a guest sent a datagram to the host");
}
