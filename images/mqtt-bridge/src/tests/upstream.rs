//! The behaviour towards the broker.

use super::*;

#[test]
fn long_outage_backs_off_and_recovers() {
    let mut rig = Rig::new(&[]);
    rig.is_reachable = false;
    rig.enqueue(&[50; 100]);
    rig.run(3600);
    assert!((120..240).contains(&rig.bridge.upstream.counters.failures));

    rig.is_reachable = true;
    rig.run(35);
    assert_eq!(rig.delivered, Vec::from_iter(0..100));
}

#[test]
fn silent_connection_is_replaced() {
    let mut rig = Rig::new(&[]);
    rig.run(600);
    assert_eq!(rig.bridge.upstream.counters.failures, 0);

    rig.link_speed = 0;
    rig.enqueue(&[50; 3]);
    rig.run(61);
    assert!(!rig.bridge.upstream.is_connected());

    rig.link_speed = usize::MAX;
    rig.run(5);
    assert_eq!(rig.delivered, [0, 1, 2]);
}

#[test]
fn large_message_crosses_a_link_of_100_bytes_per_second() {
    let mut rig = Rig::new(&[]);
    rig.link_speed = 25;
    rig.enqueue(&[50, 100_000, 50, 30_000, 50]);
    rig.run(3600);

    assert_eq!(rig.delivered, [0, 1, 2, 3, 4]);
}

#[test]
fn slow_backlog_needs_no_reconnection() {
    let mut rig = Rig::new(&[]);
    rig.link_speed = 25;
    rig.enqueue(&[2000; 60]);
    rig.run(1300);

    assert_eq!((rig.delivered.len(), rig.bridge.upstream.counters.failures), (60, 0));
}

#[test]
fn refused_messages_are_set_aside_and_can_be_retried() {
    let refusals: [fn() -> Verdict; 2] = [|| Verdict::Close, || Verdict::Ignore];
    for refusal in refusals {
        let mut rig = Rig::new(&[]);
        rig.verdict = Box::new(move |message| if message.size() > 500 { refusal() } else { Verdict::Accept });
        rig.enqueue(&[9, 900, 900, 900, 9, 900]);
        rig.run(7200);
        assert_eq!(rig.first_arrivals(), [0, 4]);
        assert_eq!((rig.bridge.parked().len(), rig.bridge.queue.len()), (4, 0));

        let mut rig = Rig::with_disks(&[("RETRY_REFUSED", "true")], rig.disks);
        rig.run(5);
        assert_eq!(rig.delivered, [1, 2, 3, 5]);
        assert_eq!(rig.bridge.parked().len(), 0);
    }
}

#[test]
fn broker_that_refuses_everything_causes_no_loss() {
    let mut rig = Rig::new(&[]);
    rig.verdict = Box::new(|_| Verdict::Close);
    rig.enqueue(&[9; 50]);
    rig.run(3600);
    assert!(rig.bridge.upstream.counters.failures < 240);

    rig.verdict = Box::new(|_| Verdict::Accept);
    rig.run(40);
    assert!(rig.delivered.ends_with(&Vec::from_iter(0..50)));
}

#[test]
fn random_resets_are_not_mistaken_for_refusals() {
    let mut rig = Rig::new(&[]);
    let mut rng = fastrand::Rng::with_seed(1);
    rig.verdict = Box::new(move |_| if rng.u8(..3) == 0 { Verdict::Close } else { Verdict::Accept });
    rig.enqueue(&[9; 1000]);
    rig.run(3600);

    assert_eq!(rig.first_arrivals().len(), 1000);
}

#[test]
fn inbound_message_is_acknowledged_after_its_late_subscriber() {
    let mut rig = Rig::new(&[("MQTT_SUBSCRIBE", "meter")]);
    rig.run(1);
    rig.broker.send(reading(1, 9).to_publish(qos1(77)));
    rig.run(20);

    let client = rig.connect();
    rig.subscribe(client, "#");
    rig.run(1);
    assert_eq!(rig.read(client), [reading(1, 9).to_publish(qos1(2)).into()]);
    assert_eq!(rig.acks_at_broker, []);

    rig.send(client, Packet::Puback(pid(2)));
    rig.run(1);
    assert_eq!(rig.acks_at_broker, [77]);
    assert_eq!(rig.delivered, [], "inbound messages are not forwarded");
}

#[test]
fn oversized_and_unwanted_inbound_messages_are_counted() {
    let mut rig = Rig::new(&[("MQTT_SUBSCRIBE", "meter"), ("MAX_PACKET_SIZE", "1Ki")]);
    rig.run(1);
    rig.broker.send(reading(1, 5000).to_publish(qos1(1)));
    rig.broker.send(reading(2, 9).to_publish(qos1(2)));
    for chunk in std::mem::take(&mut rig.broker.output).chunks(3) {
        rig.bridge.receive_upstream(chunk, rig.now);
    }
    rig.run(61);

    assert_eq!(rig.acks_at_broker, [1, 2]);
    assert_eq!((rig.bridge.upstream.counters.too_large, rig.bridge.local.counters.no_subscriber), (1, 1));
}
