//! The named duties, and the counts beside them.

use guest_support::node::take_warnings;

use super::*;

const HEALTHY: Option<(&str, [usize; 2])> = Some(("broker=ok forwarding=ok queue=ok", [2, 2]));

impl Rig {
    fn reported(&self) -> Option<(&str, [usize; 2])> {
        self.bridge.duties.reporter.reported()
    }
}

#[test]
fn only_a_lasting_outage_is_reported() {
    let mut rig = Rig::new(&[]);
    rig.bridge.poll(rig.now);
    assert_eq!(rig.reported(), None);
    rig.run(2);
    assert_eq!(rig.reported(), HEALTHY);

    rig.is_reachable = false;
    rig.run(4);
    assert_eq!(rig.reported(), HEALTHY);
    rig.run(2);
    assert_eq!(rig.reported(), Some(("broker=closed forwarding=ok queue=ok", [0, 2])));

    rig.bridge.upstream_failed(&Failure::Rejected(ConnectReturnCode::NotAuthorized), rig.now);
    rig.bridge.poll(rig.now);
    assert_eq!(rig.reported(), Some(("broker=rejected forwarding=ok queue=ok", [0, 2])));
}

#[test]
fn mistyped_filter_fails_with_and_without_a_broker() {
    for (is_reachable, expected) in [
        (true, ("broker=ok forwarding=unmatched queue=ok", [1, 2])),
        (false, ("broker=closed forwarding=unmatched queue=ok", [0, 2])),
    ] {
        let mut rig = Rig::new(&[("MQTT_FORWARD", "metre")]);
        rig.is_reachable = is_reachable;
        let client = rig.connect();
        rig.send(client, reading(1, 9).to_publish(qos1(1)));

        rig.run(4);
        assert_eq!(rig.reported(), Some(expected));

        rig.run(30);
        let events = take_warnings();
        assert!(events.iter().any(|event| event.contains("on meter") && event.contains("MQTT_FORWARD")), "{events:?}");
    }
}

#[test]
fn local_topics_are_no_failure() {
    let uses: [fn(&mut Rig, ConnectionId); 3] = [
        |rig, client| {
            rig.send(client, on("debug", 1, 9).to_publish(QosPid::Level0));
            rig.send(client, reading(2, 9).to_publish(QosPid::Level0));
            rig.send(client, on("debug", 3, 9).to_publish(QosPid::Level0));
        },
        |rig, client| {
            rig.send(client, on("display", 1, 9).to_publish(QosPid::Level0));
            rig.run(1);
            rig.subscribe(client, "display");
        },
        |rig, client| rig.send(client, retained(on("state", 1, 9)).to_publish(QosPid::Level0)),
    ];
    for (index, publish) in uses.into_iter().enumerate() {
        let mut rig = Rig::new(&[("MQTT_FORWARD", "meter")]);
        let client = rig.connect();
        publish(&mut rig, client);

        for _ in 0..60 {
            rig.run(1);
            assert_eq!(rig.reported(), HEALTHY, "use {index}");
        }
        assert_eq!(take_warnings(), [""; 0], "use {index}");
    }
}

#[test]
fn stray_message_is_forgotten() {
    let mut rig = Rig::new(&[("MQTT_FORWARD", "alarms/#")]);
    let client = rig.connect();
    rig.send(client, on("test", 1, 9).to_publish(QosPid::Level0));

    rig.run(3590);
    assert_ne!(rig.reported(), HEALTHY);
    rig.run(20);
    assert_eq!(rig.reported(), HEALTHY);
}

#[test]
fn full_queue_fails() {
    let mut rig = Rig::new(&[("QUEUE_SIZE", "16Ki")]);
    rig.is_reachable = false;
    rig.run(1);
    rig.enqueue(&[1000; 20]);

    rig.run(25);
    assert_eq!(rig.reported(), Some(("broker=closed forwarding=ok queue=full", [0, 2])));
}

#[test]
fn restart_does_not_hide_a_denied_topic() {
    let parked = Some(("broker=ok broker/messages=parked forwarding=ok queue=ok", [1, 2]));
    let mut rig = Rig::new(&[]);
    rig.verdict = Box::new(|message| if &*message.topic == "debug" { Verdict::Ignore } else { Verdict::Accept });
    for number in 0..60 {
        rig.push(on("debug", number, 9));
        rig.push(reading(number, 9));
        rig.run(1);
    }
    assert_eq!(rig.reported(), parked);

    rig.cut_power(0);
    rig.run(2);
    assert_eq!(rig.reported(), parked);

    rig.verdict = Box::new(|_| Verdict::Accept);
    rig.cut_power(0);
    rig.run(3);
    assert_eq!(rig.reported(), HEALTHY);
}
