//! The behaviour towards local clients.

use mqtt_proto::v3::{LastWill, Unsubscribe};

use super::*;

#[test]
fn one_commit_precedes_all_acknowledgements() {
    let mut rig = Rig::new(&[("COMMIT_INTERVAL", "5s")]);
    let client = rig.connect();
    for n in 1..=20 {
        rig.send(client, reading(n.into(), 50).to_publish(qos1(n)));
    }
    rig.run(4);
    assert_eq!(rig.read(client), []);

    rig.disks[0].state().steps_left = Some(1);
    rig.run(10);
    assert_eq!(rig.read(client), [], "the sync has failed");

    rig.disks[0].state().steps_left = None;
    rig.run(2);
    assert_eq!(rig.read(client), Vec::from_iter((1..=20).map(|n| Packet::Puback(pid(n)))));
    assert_eq!(rig.bridge.queue.counters.written_bytes, 4096);

    rig.run(3600);
    assert_eq!(rig.bridge.queue.counters.commits, 2, "an idle bridge saves its cursor once");
}

#[test]
fn full_queue_delays_qos_1_and_drops_qos_0() {
    let mut rig = Rig::new(&[("QUEUE_SIZE", "16Ki")]);
    rig.is_reachable = false;
    rig.enqueue(&[20_000]);

    let client = rig.connect();
    rig.send(client, reading(1, 50).to_publish(qos1(1)));
    rig.send(client, reading(2, 50).to_publish(QosPid::Level0));
    rig.send(client, Packet::Pingreq);
    rig.run(600);
    assert_eq!(rig.read(client), [Packet::Pingresp]);
    assert_eq!(rig.bridge.local.counters.queue_full, 1);

    rig.is_reachable = true;
    rig.run(40);
    assert_eq!(rig.read(client), [Packet::Puback(pid(1))]);
    assert_eq!(rig.delivered, [0, 1]);
}

#[test]
fn flooding_client_is_throttled_and_then_closed() {
    for packet in [Packet::Pingreq, reading(0, 1000).to_publish(qos1(1)).into()] {
        let mut rig = Rig::new(&[("QUEUE_SIZE", "16Ki")]);
        rig.is_reachable = false;
        let client = rig.connect();

        let mut sent = 0;
        while rig.bridge.local.clients[&client].wants_input(0) {
            rig.send(client, packet.clone());
            sent += packet.encode_len().unwrap();
            assert!(sent < 100_000);
        }

        rig.run(62);
        assert!(!rig.is_open(client));
    }
}

#[test]
fn qos_2_duplicate_is_queued_once() {
    let mut rig = Rig::new(&[]);
    let publish = |number| reading(number, 9).to_publish(QosPid::Level2(pid(7)));
    let first = rig.connect_with(persistent("a"));
    rig.send(first, publish(1));

    let second = rig.connect_with(persistent("a"));
    rig.send(second, publish(1));
    rig.run(1);
    rig.send(second, Packet::Pubrel(pid(7)));
    assert_eq!(rig.read(second)[1..], [Packet::Pubrec(pid(7)), Packet::Pubcomp(pid(7))]);
    assert!(!rig.is_open(first));

    rig.send(second, publish(2));
    rig.run(1);
    assert_eq!(rig.delivered, [1, 2]);
}

#[test]
fn will_follows_silence_but_not_disconnect() {
    let mut rig = Rig::new(&[]);
    let [_, polite] = [1, 2].map(|number| {
        let will = reading(number, 9);
        let last_will = Some(LastWill::new(QoS::Level1, will.topic, will.payload));
        rig.connect_with(Connect { last_will, ..Connect::new("".into(), 10) })
    });
    rig.send(polite, Packet::Disconnect);

    rig.run(15);
    assert_eq!(rig.delivered, []);
    rig.run(2);
    assert_eq!(rig.delivered, [1]);
}

#[test]
fn persistent_session_resumes_its_messages() {
    let mut rig = Rig::new(&[("MQTT_FORWARD", "other")]);
    let publisher = rig.connect();
    let subscriber = rig.connect_with(persistent("a"));
    rig.subscribe(subscriber, "+");
    rig.send(publisher, reading(1, 9).to_publish(qos1(1)));
    rig.run(1);
    rig.send(subscriber, Packet::Disconnect);
    rig.send(publisher, reading(2, 9).to_publish(qos1(2)));

    let subscriber = rig.connect_with(persistent("a"));
    rig.send(subscriber, Unsubscribe::new(pid(9), vec!["+".try_into().unwrap()]));
    rig.send(publisher, reading(3, 9).to_publish(qos1(3)));
    rig.run(1);

    let expected = [
        Connack::new(true, ConnectReturnCode::Accepted).into(),
        Publish { dup: true, ..reading(1, 9).to_publish(qos1(2)) }.into(),
        Packet::Unsuback(pid(9)),
        reading(2, 9).to_publish(qos1(3)).into(),
    ];
    assert_eq!(rig.read(subscriber), expected);
    assert_eq!(rig.delivered, []);
}

#[test]
fn stalled_subscriber_and_retained_messages_are_bounded() {
    let mut rig = Rig::new(&[]);
    let publisher = rig.connect();
    let subscriber = rig.connect();
    rig.subscribe(subscriber, "#");

    for n in 0..20 {
        let message =
            Message { topic: n.to_string().as_str().try_into().unwrap(), retain: true, ..reading(n, 64 << 10) };
        rig.send(publisher, message.to_publish(qos1(1)));
    }
    let counters = &rig.bridge.local.counters;
    assert_eq!((counters.slow_subscriber, counters.retained_full), (12, 13));

    rig.run(62);
    assert!(!rig.is_open(subscriber));
    assert_eq!(rig.delivered, Vec::from_iter(0..20));
}

#[test]
fn unused_connections_free_their_slots() {
    let mut rig = Rig::new(&[("MAX_CLIENTS", "1")]);
    assert!(rig.bridge.local.accept(rig.now).is_some());
    assert!(rig.bridge.local.accept(rig.now).is_none());

    rig.run(31);
    assert!(rig.bridge.local.accept(rig.now).is_some());
}

#[test]
fn shared_subscription_gets_the_failure_code() {
    let mut rig = Rig::new(&[]);
    let client = rig.connect();
    let topics = ["$share/a/b", "b"].map(|filter| (filter.try_into().unwrap(), QoS::Level0));
    rig.send(client, Subscribe::new(pid(1), topics.into()));

    assert_eq!(rig.bridge.local.clients[&client].wire.output, [0x90, 4, 0, 1, 0x80, 0]);
}

#[test]
fn invalid_packets_close_the_connection_at_once() {
    let mut rig = Rig::new(&[]);
    for bytes in [
        &b"\x30\xff\xff\x7f"[..],
        b"\x30\x02\0\0",
        b"\x30\x03\0\x01#",
        b"\x30\x03\0\x01\n",
        b"\x30\x02\0\x09",
        b"GET /",
    ] {
        let client = rig.connect();
        rig.send_bytes(client, bytes);
        assert!(!rig.is_open(client), "{bytes:?}");
    }
    assert_eq!(rig.bridge.queue.len(), 0);
}

#[test]
fn corrupted_streams_do_not_affect_other_clients() {
    let mut stream = Wire::default();
    stream.send(persistent("a"));
    stream.send(Subscribe::new(pid(1), vec![("+/#".try_into().unwrap(), QoS::Level1)]));
    stream.send(reading(0, 9).to_publish(QosPid::Level2(pid(1))));
    stream.send(Packet::Pubrel(pid(1)));

    let mut rig = Rig::new(&[]);
    let bystander = rig.connect();
    let mut rng = fastrand::Rng::with_seed(1);
    for _ in 0..2000 {
        let mut bytes = stream.output.clone();
        bytes[rng.usize(..stream.output.len())] = rng.u8(..);

        let client = rig.bridge.local.accept(rig.now).unwrap();
        for chunk in bytes.chunks(rng.usize(1..20)) {
            if rig.is_open(client) {
                rig.send_bytes(client, chunk);
            }
        }
        rig.bridge.local.connection_lost(client, &mut rig.bridge.queue, rig.now);
    }

    rig.send(bystander, Packet::Pingreq);
    assert_eq!(rig.read(bystander), [Packet::Pingresp]);
}
