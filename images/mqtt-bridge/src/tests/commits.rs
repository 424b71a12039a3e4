//! The time at which messages are written and acknowledged.

use super::*;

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
