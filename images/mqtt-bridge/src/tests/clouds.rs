//! Brokers with limits and conventions.

use super::*;

/// Returns the seconds for 10,000 messages at a limit of 100 per second, with this round trip in milliseconds.
fn drain(rig: &mut Rig, round_trip: u64) -> u64 {
    rig.tick = Duration::from_millis(round_trip);
    rig.message_cost = Duration::from_millis(10);
    rig.enqueue(&[100; 10_000]);
    while rig.undelivered() > 0 && rig.now.as_secs() < 1000 {
        rig.run(1);
    }

    assert_eq!(rig.first_arrivals().len(), 10_000);
    rig.now.as_secs()
}

#[test]
fn configured_rate_loses_nothing() {
    let mut rig = Rig::new(&[("MQTT_MAX_RATE", "5700/min")]);
    assert_eq!(drain(&mut rig, 10), 106);
    assert!(rig.delivered.is_sorted() && rig.bridge.upstream.resent() == 0);
}

#[test]
fn rate_is_learned_from_missing_acknowledgements() {
    for round_trip in [2, 20, 60] {
        let mut rig = Rig::new(&[]);
        let seconds = drain(&mut rig, round_trip);
        let resent = rig.bridge.upstream.resent();
        println!("round trip {round_trip} ms: {seconds} s, {resent} retransmissions");
        assert!(seconds < 118 && resent < 500 && rig.connects.len() == 1);
    }
}

#[test]
fn rate_is_learned_from_closed_connections() {
    for (round_trip, rate) in [(20, ""), (100, ""), (20, "300")] {
        let mut rig = Rig::new(&[("MQTT_MAX_RATE", rate)]);
        rig.beyond_quota = Verdict::Close;
        let seconds = drain(&mut rig, round_trip);
        assert!(seconds < 118 && rig.connects.len() < 20, "{seconds} s, {} connections", rig.connects.len());
    }
}

#[test]
fn dropping_link_is_not_a_rate_limit() {
    let mut rig = Rig::new(&[]);
    rig.lifetime = Duration::from_secs(4);
    assert!(drain(&mut rig, 250) < 200);
    assert!(rig.delivered.is_sorted() && rig.bridge.upstream.rate_limit().is_none());
}

#[test]
fn late_wake_ups_cost_little_and_keep_the_limit() {
    let mut rig = Rig::new(&[("MQTT_MAX_RATE", "95")]);
    rig.enqueue(&[100; 3000]);

    let mut rng = fastrand::Rng::with_seed(1);
    let mut times = Vec::new();
    while rig.now.as_secs() < 36 {
        let sent_at = rig.now;
        rig.now += Duration::from_millis(rng.u64(..100));
        rig.serve_uplink().unwrap();
        times.resize(rig.delivered.len(), sent_at);
        rig.bridge.receive_upstream(&std::mem::take(&mut rig.broker.output), rig.now);
        rig.bridge.poll(rig.now);
    }

    assert_eq!(times.len(), 3000);
    assert!(times.windows(96).all(|window| window[95] - window[0] >= Duration::from_secs(1)));
}

#[test]
fn byte_rate_is_limited() {
    let mut rig = Rig::new(&[("MQTT_MAX_BYTE_RATE", "1k")]);
    rig.enqueue(&[4980; 20]);
    rig.run(50);
    assert_eq!(rig.delivered.len(), 10);
}

#[test]
fn slow_acknowledgements_are_not_losses() {
    for seconds in [2, 6, 20, 60] {
        let mut rig = Rig::new(&[]);
        rig.ack_delay = Duration::from_secs(seconds);
        rig.enqueue(&[50; 400]);
        rig.run(25 * seconds + 40);

        assert_eq!((rig.undelivered(), rig.connects.len(), rig.bridge.upstream.rate_limit()), (0, 1, None));
        assert_eq!(rig.delivered, Vec::from_iter(0..400));
    }
}

#[test]
fn broker_that_turns_slow_gets_no_copies() {
    for (seconds, max_copies) in [(6, 0), (20, 0), (80, 0), (150, 3)] {
        let mut rig = Rig::new(&[("MQTT_MAX_RATE", "2")]);
        rig.enqueue(&[50; 60]);
        rig.run(5);
        rig.ack_delay = Duration::from_secs(seconds);
        rig.run(3 * seconds + 30);

        assert_eq!((rig.first_arrivals(), rig.undelivered(), rig.connects.len()), (Vec::from_iter(0..60), 0, 1));
        assert!(rig.delivered.len() <= 60 + max_copies, "{seconds} s: {}", rig.delivered.len());
    }
}

#[test]
fn retransmission_has_dup_and_its_identifier() {
    let mut rig = Rig::new(&[("MQTT_SUBSCRIBE", "1,2,3,4,5,6,7,8,9")]);
    let mut verdicts = [Verdict::Accept, Verdict::Close].into_iter();
    rig.verdict = Box::new(move |_| verdicts.next().unwrap_or(Verdict::Accept));
    rig.enqueue(&[9; 2]);
    rig.run(5);

    assert_eq!(rig.publishes[2], Publish { dup: true, ..rig.publishes[1].clone() });
    assert!(!rig.publishes[1].dup);
}

#[test]
fn result_overtakes_the_backlog_also_after_a_restart() {
    for restarts in [false, true] {
        let mut rig = Rig::new(&[]);
        rig.link_speed = 2000;
        rig.enqueue(&[200; 3000]);
        rig.push(on("modbus/boiler/result", 9999, 50));
        if restarts {
            rig.bridge.stop(rig.now);
            rig.cut_power(0);
        }

        rig.run(3);
        assert!(rig.delivered.contains(&9999));
        rig.run(200);
        assert_eq!((rig.delivered.len(), rig.undelivered()), (3001, 0));
    }
}

#[test]
fn state_is_published_and_set_as_the_will() {
    let mut rig = Rig::new(&[("MQTT_STATUS_TOPIC", "state")]);
    rig.run(100);
    rig.bridge.stop(rig.now);
    rig.serve_uplink().unwrap_err();

    let will = rig.connects[0].last_will.as_ref().unwrap();
    assert_eq!((&*will.topic_name, &*will.message, will.retain), ("state", &b"offline"[..], true));
    assert_eq!(Vec::from_iter(rig.publishes.iter().map(|publish| publish.payload.clone())), ["online", "offline"]);
}

#[test]
fn denied_state_does_not_stop_readings() {
    let mut rig = Rig::new(&[("MQTT_STATUS_TOPIC", "state")]);
    rig.verdict = Box::new(|message| if &*message.topic == "state" { Verdict::Close } else { Verdict::Accept });
    rig.enqueue(&[9; 3]);
    rig.run(15);
    assert_eq!(rig.delivered, [0, 1, 2]);

    rig.run(3600);
    assert!(rig.connects.len() < 15);
    assert!(
        guest_support::node::take_warnings().iter().filter(|event| event.contains("MQTT_STATUS_TOPIC")).count() > 9
    );
}

#[test]
fn payload_may_have_the_maximum_size() {
    let mut rig = Rig::new(&[("MQTT_RETAIN", "false"), ("MQTT_REMOTE_PREFIX", "site")]);
    let client = rig.connect();
    rig.send(client, retained(reading(0, 128 << 10)).to_publish(qos1(1)));
    rig.run(2);
    assert_eq!((&*rig.publishes[0].topic_name, rig.publishes[0].retain), ("site/meter", false));

    rig.send(client, reading(1, (128 << 10) + 1).to_publish(qos1(2)));
    assert!(!rig.is_open(client));
}

#[test]
fn unforwarded_dollar_topic_is_counted() {
    let mut rig = Rig::new(&[]);
    let client = rig.connect();
    rig.send(client, on("$aws/shadow", 0, 9).to_publish(qos1(1)));
    assert_eq!(rig.bridge.local.counters.not_forwarded, 1);
}
