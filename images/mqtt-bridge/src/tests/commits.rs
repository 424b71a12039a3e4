//! The time at which messages are written and acknowledged.

use super::*;
use crate::simulation::{Broker, Simulation};

#[test]
fn commit_delay_writes_only_during_an_outage() {
    let mut rig = Rig::new(&[("COMMIT_DELAY", "30s")]);
    let client = rig.connect();
    let publish = |rig: &mut Rig, numbers: std::ops::Range<u16>| {
        for n in numbers {
            rig.send(client, reading(n.into(), 150).to_publish(qos1(n + 1)));
            rig.run(1);
        }
        (rig.read(client).len(), rig.bridge.queue.counters.commits)
    };

    assert_eq!(publish(&mut rig, 0..600), (600, 0));
    rig.is_reachable = false;
    assert_eq!(publish(&mut rig, 600..629), (0, 0));
    assert_eq!(publish(&mut rig, 629..1210), (600, 20));

    rig.cut_power(0);
    rig.is_reachable = true;
    rig.run(30);
    assert_eq!(rig.delivered, Vec::from_iter(0..1200));
}

#[test]
fn waiting_publisher_gets_early_commits() {
    for (interval, expected) in [("", 300..501), ("100ms", 9..11)] {
        let mut rig = Rig::new(&[("COMMIT_INTERVAL", interval)]);
        rig.tick = Duration::from_millis(2);
        let client = rig.connect();
        rig.send(client, reading(0, 9).to_publish(qos1(1)));

        for _ in 0..500 {
            rig.step();
            if !rig.read(client).is_empty() {
                rig.bridge.local.clients.get_mut(&client).unwrap().flushed(rig.now);
                rig.send(client, reading(0, 9).to_publish(qos1(1)));
            }
        }
        assert!(expected.contains(&rig.bridge.queue.counters.commits));
    }
}

#[test]
fn retained_readings_have_a_write_budget() {
    let mut rig = Rig::new(&[]);
    let client = rig.connect();
    for n in 0..3600 {
        rig.send(client, retained(reading(n, 100)).to_publish(QosPid::Level0));
        rig.run(1);
    }
    assert!(rig.bridge.local.store.snapshot.counters.written_bytes < 400 << 10);
}

/// Publishes for 150 s with `COMMIT_DELAY=50s`. Returns the longest wait for the window, and the commits.
fn publish_with_window(broker: Broker, period: u64, burst: u64, window: u64) -> (Duration, u64) {
    let mut simulation = Simulation::new(&[("COMMIT_DELAY", "50s")]);
    simulation.set_broker(broker);
    let mut rig = simulation.rig.borrow_mut();
    rig.tick = Duration::from_millis((period / 4).min(50));
    let client = rig.connect();

    let mut sent = 0;
    let mut acknowledged = 0;
    let mut longest = Duration::ZERO;
    let due = |number: u64| Duration::from_millis(number / burst * period);
    while rig.now.as_secs() < 150 {
        acknowledged += rig.read(client).len() as u64;
        longest = longest.max(rig.now.saturating_sub(due(sent)));
        while due(sent) <= rig.now && sent - acknowledged < window {
            sent += 1;
            rig.send(client, reading(0, 20).to_publish(qos1(sent as u16)));
        }
        rig.step();
    }
    (longest, rig.bridge.queue.counters.commits)
}

#[test]
fn commit_delay_limits_no_rate_and_commits_only_full_windows() {
    let slow = |milliseconds| Broker::Slow(Duration::from_millis(milliseconds));
    for broker in [Broker::Absent, slow(20_000), slow(300), Broker::Prompt] {
        for (period, burst, window) in [
            (1000, 1, 1),
            (100, 1, 1),
            (1000, 1, 20),
            (1000, 8, 64),
            (100, 10, 64),
            (1000, 50, 10),
            (1000, 8, 999),
            (10_000, 1, 64),
            (30_000, 8, 64),
        ] {
            let (wait, commits) = publish_with_window(broker, period, burst, window);
            let needed = (150_000 / period * burst / window).max(3);
            let allowed = if let Broker::Prompt = broker { 0 } else { needed * 11 / 10 + 2 };

            let case = format!("{broker:?}, {burst} per {period} ms, window {window}: {wait:?}, {commits} commits");
            assert!(wait.as_secs() < 4 && commits <= allowed, "{case}");
        }
    }
}

#[test]
fn publisher_with_a_timeout_is_acknowledged_in_time() {
    // The template for microcontrollers has one packet identifier. Other clients are known after their first timeout.
    for (period, identifiers, allowed) in [(2, 1, 0), (30, 1, 0), (300, 99, 0), (20, 99, 1)] {
        let mut rig = Rig::new(&[("COMMIT_DELAY", "50s")]);
        rig.is_reachable = false;
        let mut client = rig.connect();

        let mut timeouts = 0;
        for n in 0..40 {
            rig.send(client, reading(0, 20).to_publish(qos1(1 + n % identifiers)));
            rig.run(2);
            if rig.read(client).is_empty() {
                timeouts += 1;
                rig.bridge.local.connection_lost(client, &mut rig.bridge.queue, rig.now);
                client = rig.connect();
            }
            rig.run(period - 2);
        }
        assert_eq!((timeouts, rig.bridge.queue.durable_end()), (allowed, 40), "every {period} s");
    }
}
