//! A board gets a lease from each unusual server from which `udhcpc` gets one, and applies its options.

use std::collections::HashSet;
use std::time::Duration;

use husk_prerequisites::{BUSYBOX, find_program};

use crate::init::board::{ADDRESS, Board, create_link, sh};
use crate::init::server::{
    Behaviour, CLIENT_ID, LEASE_TIME, LEASED, MTU, Message, NAK, OVERLOAD, RENEWAL_TIME, ROUTES, SERVER_ID, Server,
    TYPE, leasing,
};

/// Asserts that first `udhcpc` and then a board get a lease.
fn assert_leases_like_udhcpc(behaviour: impl Behaviour) {
    let Some(_server) = Server::start(behaviour) else { return };
    if BUSYBOX.check(find_program("busybox").is_some()) {
        create_link();
        let output = sh("timeout 100 busybox udhcpc -f -q -i eth0 -s /bin/true 2>&1");
        assert!(output.contains("lease of 10.7.0.7 obtained"), "{output}");
    }

    let board = Board::boot();
    board.wait_for_network("default via 10.7.0.1");
    assert!(board.network().contains(ADDRESS));
}

#[test]
fn slow_server_gives_a_lease() {
    assert_leases_like_udhcpc(|_, reply| vec![Message { delay: Duration::from_secs(6), ..reply }]);
}

#[test]
fn lost_messages_are_repeated_with_their_xid() {
    let mut seen = HashSet::new();
    assert_leases_like_udhcpc(move |request, reply| {
        let is_first = seen.insert((request.header[4..8].to_vec(), request.options[&TYPE].clone()));
        if is_first { vec![] } else { vec![reply] }
    });
}

#[test]
fn server_may_ignore_the_broadcast_flag() {
    assert_leases_like_udhcpc(|_, reply| vec![Message { destination: LEASED.into(), ..reply }]);
}

#[test]
fn network_may_drop_broadcast_replies() {
    assert_leases_like_udhcpc(|request, reply| match request.header[10] {
        0 => vec![Message { destination: LEASED.into(), ..reply }],
        _ => vec![],
    });
}

#[test]
fn server_may_require_a_client_identifier() {
    assert_leases_like_udhcpc(|request, reply| {
        Vec::from_iter(request.options.get(&CLIENT_ID).map(|id| reply.with(CLIENT_ID, id)))
    });
}

#[test]
fn options_may_be_in_the_header() {
    assert_leases_like_udhcpc(|_, mut reply| {
        let kind = std::mem::take(&mut reply.options)[&TYPE][0];
        reply.header[44..48].copy_from_slice(&[TYPE, 1, kind, 255]);
        reply.header[108..115].copy_from_slice(&[crate::init::server::ROUTER, 4, 10, 7, 0, 1, 255]);
        vec![reply.with(OVERLOAD, &[3])]
    });
}

#[test]
fn sloppy_reply_gives_a_lease() {
    // It has the wrong `op`, no server identifier, no end marker and a lease time of 0.
    assert_leases_like_udhcpc(|_, mut reply| {
        reply.header[0] = 1;
        reply.options.remove(&SERVER_ID);
        reply.trailer.clear();
        vec![reply.with(LEASE_TIME, &[0; 4])]
    });
}

#[test]
fn other_servers_cannot_refuse_the_offer() {
    assert_leases_like_udhcpc(|_, reply| {
        let mut anonymous = reply.clone().with(TYPE, &[NAK]);
        anonymous.options.remove(&SERVER_ID);
        vec![anonymous.clone().with(SERVER_ID, &[10, 7, 0, 2]), anonymous, reply]
    });
}

#[test]
fn modem_may_answer_arp_for_every_address() {
    let Some(_server) = Server::start(leasing(LEASED)) else { return };
    sh("ip route add local 10.7.0.7 dev lo; ip route add local 203.0.113.0/24 dev lo");
    Board::boot().wait_for_network(ADDRESS);
}

#[test]
fn mtu_and_routes_follow_the_lease() {
    let with = |mtu: u16, routes: &[&[u8]]| {
        let routes = routes.concat();
        move |_: &Message, reply: Message| {
            vec![reply.with(RENEWAL_TIME, &[0, 0, 0, 2]).with(MTU, &mtu.to_be_bytes()).with(ROUTES, &routes)]
        }
    };
    let first = with(1400, &[&[20, 10, 9, 17, 10, 7, 0, 2], &[32, 10, 8, 0, 1, 0, 0, 0, 0], &[0, 10, 8, 0, 1]]);
    let Some(server) = Server::start(first) else { return };
    let board = Board::boot();
    for wanted in ["mtu 1400", "10.9.16.0/20 via 10.7.0.2", "\n10.8.0.1 dev eth0", "default via 10.8.0.1"] {
        board.wait_for_network(wanted);
    }
    assert_eq!(board.run("cat /proc/sys/net/ipv4/tcp_mtu_probing"), "1\n");

    // The MTU is implausible, and the routes lack a default one.
    server.set(with(576, &[&[16, 10, 10, 10, 7, 0, 3]]));
    for wanted in ["mtu 1500", "10.10.0.0/16 via 10.7.0.3", "default via 10.7.0.1"] {
        board.wait_for_network(wanted);
    }
    let network = board.network();
    assert!(!network.contains("10.9.16.0") && !network.contains("10.8.0.1"), "{network}");

    // The kernel drops the routes of an interface that is down.
    board.run("ip link set eth0 down");
    board.wait_for_network("10.10.0.0/16 via 10.7.0.3");
}
