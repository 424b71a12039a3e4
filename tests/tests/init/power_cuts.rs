//! A board keeps its lease across a power cut, but not on another network or beyond its expiry.

use std::fs::{self, File};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, SystemTime};

use crate::init::board::{ADDRESS, Board, sh};
use crate::init::server::{Behaviour, LEASE_TIME, LEASED, MTU, RENEWAL_TIME, Server, leasing, silent};

const ELSEWHERE: [u8; 4] = [10, 8, 0, 9];

/// Returns a board that has lost its power after getting a lease, and its server, which is down too.
fn after_power_cut(behaviour: impl Behaviour) -> Option<(Board, Server)> {
    let server = Server::start(behaviour)?;
    let mut board = Board::boot();
    board.wait_for_saved(LEASED);
    board.cut();
    server.set(silent);
    Some((board, server))
}

/// Makes the board distrust its clock, which is then behind the time that it last recorded.
fn lose_time(board: &Board) {
    let tomorrow = SystemTime::now() + Duration::from_secs(86_400);
    File::create(board.path("clock")).and_then(|file| file.set_modified(tomorrow)).expect("written");
}

#[test]
fn saved_lease_is_used_until_a_server_refuses_it() {
    let Some((mut board, server)) = after_power_cut(|_, reply| vec![reply.with(MTU, &1400_u16.to_be_bytes())]) else {
        return;
    };
    board.power_on();
    for wanted in [ADDRESS, "mtu 1400", "default via 10.7.0.1"] {
        board.wait_for_network(wanted);
    }

    server.set(leasing(ELSEWHERE));
    board.wait_for_network("10.8.0.9/24");
    assert!(!board.network().contains(ADDRESS));
    board.wait_for_saved(ELSEWHERE);
}

#[test]
fn old_address_is_never_used_on_a_network_that_refuses_it() {
    let Some((mut board, server)) = after_power_cut(leasing(LEASED)) else { return };
    server.set(leasing(ELSEWHERE));
    board.power_on();
    board.wait_for_network("10.8.0.9/24");
    assert!(!board.console().contains(ADDRESS), "{}", board.console());
}

#[test]
fn saved_address_of_another_host_is_not_used() {
    let Some((mut board, _server)) = after_power_cut(leasing(LEASED)) else { return };
    sh("ip address add 10.7.0.7/32 dev lo");
    board.power_on();
    board.wait_for_console("uses the saved address 10.7.0.7");
    assert!(!board.network().contains(ADDRESS));
}

#[test]
fn lease_of_unknown_age_lasts_for_one_more_term() {
    let Some((mut board, _server)) = after_power_cut(|_, reply| vec![reply.with(LEASE_TIME, &[0, 0, 0, 20])]) else {
        return;
    };
    lose_time(&board);
    board.power_on();
    board.wait_for_console(ADDRESS);
    board.wait_for_console("address 10.7.0.7 removed");
    board.wait_for_saved([0; 4]);
}

#[test]
fn damaged_file_is_replaced() {
    let Some((mut board, server)) = after_power_cut(leasing(LEASED)) else { return };
    server.set(leasing(LEASED));
    for garbage in [&[][..], &[0xff; 5000]] {
        fs::write(board.path("lease-eth0"), garbage).expect("written");
        board.power_on();
        board.wait_for_saved(LEASED);
        board.cut();
    }
}

#[test]
fn renewals_do_not_rewrite_the_file() {
    let Some((mut board, server)) = after_power_cut(leasing(LEASED)) else { return };
    let requests = Arc::new(AtomicU32::new(0));
    let counter = requests.clone();
    server.set(move |_, reply| {
        counter.fetch_add(1, Ordering::Relaxed);
        vec![reply.with(RENEWAL_TIME, &[0, 0, 0, 1])]
    });
    lose_time(&board);
    board.power_on();

    let modified_after = |count| {
        board.until("renewals", || requests.load(Ordering::Relaxed) >= count);
        fs::metadata(board.path("lease-eth0")).and_then(|file| file.modified()).expect("a file")
    };
    assert_eq!(modified_after(4), modified_after(7));
}

#[test]
fn lease_file_of_format_1_is_used() {
    let Some((mut board, _server)) = after_power_cut(leasing(LEASED)) else { return };
    fs::copy(husk_test_support::husk::root().join("tests/fixtures/v2/lease-eth0"), board.path("lease-eth0"))
        .expect("copied");
    lose_time(&board);
    board.power_on();
    board.wait_for_network("10.8.0.9/24");
}
