//! Attacks on the network: connections to forbidden addresses, and excessive numbers of sockets.

use std::env;
use std::ffi::OsStr;
use std::net::{TcpListener, UdpSocket};
use std::process::Command;

use husk_prerequisites::NETWORK_NAMESPACE;

use crate::arena::Arena;
use crate::attack::{Attack, Guest};

/// Error numbers in the intruder's C library.
const ACCES: i64 = 2;
const IN_USE: i64 = 3;
const ADDRESS_NOT_AVAILABLE: i64 = 4;
const REFUSED: i64 = 14;
/// Exit code of a guest that is aborted for violating a rule, such as the socket limit.
const ABORTED: i64 = 134;

/// Returns an attack by the Rust guest with these arguments.
pub(crate) fn intruder(name: &'static str, arguments: &str) -> Attack {
    Attack::new(name, Guest::Intruder(arguments.split(' ').map(str::to_owned).collect()))
}

/// Runs the named test again in a network namespace that has only a loopback interface, unless this process is that
/// run. Returns whether it is. If the guard under test fails there, no packet leaves the machine.
fn is_isolated(test: &str) -> bool {
    const ISOLATED: &str = "HUSK_TEST_ISOLATED";
    if env::var_os(ISOLATED).is_some() {
        return true;
    }
    let in_namespace = |program: &OsStr| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-c", "ip link set lo up && exec \"$0\" \"$@\""]).arg(program);
        command
    };
    if NETWORK_NAMESPACE.check(in_namespace("true".as_ref()).status().is_ok_and(|status| status.success())) {
        let mut rerun = in_namespace(env::current_exe().expect("tests have a path").as_os_str());
        let output = rerun.args([test, "--exact"]).env(ISOLATED, "1").output().expect("unshare starts");
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}");
    }
    false
}

// spec: RES-06
#[test]
fn sockets_reach_only_pods() {
    if !is_isolated("sockets::sockets_reach_only_pods") {
        return;
    }
    // Host services that listen on all addresses.
    let host_listener = TcpListener::bind("0.0.0.0:0").expect("a port");
    let datagrams = UdpSocket::bind("0.0.0.0:0").expect("a port");
    datagrams.set_nonblocking(true).expect("a socket option");
    let [tcp, udp] = [host_listener.local_addr(), datagrams.local_addr()].map(|address| address.expect("bound").port());
    // The agent's own API port.
    let api_address = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr()).expect("a port");
    let mut arena = Arena::new(&["--listen", &api_address.to_string()]);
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
        connect("the cloud metadata service", "169.254.169.254:80").exits(ACCES),
        connect("an external address", "192.0.2.1:80").exits(ACCES),
        connect("an external IPv6 address", "[2001:db8::1]:80").exits(ACCES),
        connect("the broadcast address", "255.255.255.255:80").exits(ACCES),
        intruder("datagrams to a service of the host", &format!("send 127.0.0.1:{udp}")).exits(REFUSED),
        intruder("datagrams to the metadata service", "send 169.254.169.254:53").exits(ACCES),
        intruder("resolving an external name", "lookup example.com:80").exits(1),
        intruder("binding a neighbour's address", &format!("bind {neighbour}:8080")).exits(ADDRESS_NOT_AVAILABLE),
        intruder("binding a foreign address", "bind 10.0.0.1:8080").exits(ADDRESS_NOT_AVAILABLE),
        intruder("every address, at a port of the host", &format!("bind 0.0.0.0:{tcp}")).exits(IN_USE),
        intruder("a privileged port", "bind 0.0.0.0:22").exits(0),
        intruder("more sockets than the limit", "hoard-sockets").exits(ABORTED),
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
