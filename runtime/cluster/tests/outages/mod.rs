//! Runs the cluster client through seeded, overlapping faults under a paused clock.
//!
//! `HUSK_SEEDS=0..10000` selects other seeds than the default ones.

mod authority;
mod cluster;
mod network;
mod node;
mod play;
mod schedule;
mod server;
mod traffic;
mod world;

use crate::outages::play::play;
use crate::outages::schedule::{Change, Credential, DAY, Fault, Schedule};

#[test]
fn node_converges_after_random_faults() {
    let seeds = std::env::var("HUSK_SEEDS").unwrap_or_else(|_| "0..40".into());
    let range = seeds.split_once("..").and_then(|(first, end)| Some(first.parse::<u64>().ok()?..end.parse().ok()?));
    let range = range.filter(|range| !range.is_empty()).expect("HUSK_SEEDS must be a range such as 0..100");

    let failed: Vec<u64> = range.filter(|seed| !play(Schedule::random(*seed))).take(5).collect();
    assert!(failed.is_empty(), "the first seeds that failed: {failed:?}");
}

#[test]
fn status_report_during_an_outage_blocks_nothing() {
    for seed in 0..3 {
        let defaults = Schedule::new(seed).fault(10..370, Fault::BlackHole);
        let metered = Schedule { is_metered: true, ..Schedule::new(seed) };
        let metered = metered.fault(10..130, Fault::BlackHole).change(70, Change::Address);
        let frequent = Schedule { report_seconds: Some(30), ..Schedule::new(seed) }.fault(10..70, Fault::BlackHole);
        let slow = Schedule { report_seconds: Some(10), ..Schedule::new(seed) };
        let slow = slow.fault(10..45, Fault::NoRoute).fault(45..120, Fault::Slow { bytes_per_second: 8000 });
        assert_eq!([defaults, metered, frequent, slow].map(play), [true; 4]);
    }
}

#[test]
fn certificate_that_expired_offline_is_replaced() {
    for credential in [Credential::Expiring, Credential::ExpiringOnFullDisk] {
        for fault in [Fault::BlackHole, Fault::NoRoute] {
            assert!(play(Schedule { credential, ..Schedule::new(0) }.fault(10..90 * DAY, fault)));
        }
    }
}

#[test]
fn broken_server_behind_a_balancer_is_left() {
    assert!(play(Schedule::new(0).change(10, Change::BrokenBackend)));
}

#[test]
fn rotation_is_followed_after_a_starting_server_has_refused_requests() {
    for seconds in [2, 30, 200] {
        let schedule = Schedule { credential: Credential::Expiring, ..Schedule::new(0) };
        assert!(play(schedule.fault(300..300 + seconds, Fault::Status(403)).change(300, Change::Compaction)));
    }
}

#[test]
fn node_without_the_role_asks_rarely_and_notices_it_after_a_restart_of_the_server() {
    let schedule = Schedule { credential: Credential::Expiring, max_refusals: 18, ..Schedule::new(0) };
    // The server still refuses the first request on the new connection.
    let schedule = schedule.fault(0..3060, Fault::MissingRole).change(3000, Change::Address);
    assert!(play(schedule));
}

#[test]
fn labels_are_set_after_a_starting_server_has_refused_them() {
    assert!(play(Schedule::new(0).fault(60..90, Fault::Admission).change(60, Change::Relabelled)));
}

#[test]
#[ignore = "fires every timer of a month, which takes about a minute"]
fn month_offline_without_clock_jumps() {
    let schedule = Schedule { credential: Credential::Expiring, skips_time: false, ..Schedule::new(0) };
    assert!(play(schedule.fault(10..30 * DAY, Fault::BlackHole)));
}
