//! All faults at once: mixed sizes, a link that drops every few seconds, a broker with limits, and power cuts.

use std::collections::BTreeSet;

use super::*;

/// Publishes for ten minutes of faults, and returns the acknowledged messages.
fn publish_through_faults(rig: &mut Rig, rng: &mut fastrand::Rng) -> Vec<Message> {
    let mut published = Vec::new();
    let mut acknowledged = Vec::new();
    let mut client = rig.connect();

    for _ in 0..600 {
        for _ in 0..rng.u8(..4) {
            let (topic, size) = match rng.u8(..60) {
                0 => ("waveform", rng.usize(10_000..60_000)),
                1 => ("meter", rng.usize(1000..30_000)),
                2..5 => ("modbus/boiler/result", 60),
                5..15 => ("denied", rng.usize(50..200)),
                _ => ("meter", rng.usize(50..200)),
            };
            let message = on(topic, published.len() as u32, size);
            published.push(message.clone());
            rig.send(client, message.to_publish(qos1(published.len() as u16)));
        }

        let fails = rng.u8(..100) == 0;
        if fails {
            rig.disks.iter().for_each(|disk| disk.state().steps_left = Some(rng.usize(..6)));
        }
        rig.lifetime = Duration::from_millis(rng.u64(3000..8000));
        rig.run(1);

        for packet in rig.read(client) {
            let Packet::Puback(pid) = packet else { panic!("unexpected {packet:?}") };
            acknowledged.push(published[usize::from(pid.value()) - 1].clone());
        }
        if fails {
            rig.cut_power(rng.u64(..));
            client = rig.connect();
        }
    }
    acknowledged
}

fn missing(rig: &Rig, messages: &[Message], is_expected: impl Fn(&Message) -> bool) -> usize {
    let arrived = BTreeSet::from_iter(&rig.delivered);
    messages.iter().filter(|message| is_expected(message) && !arrived.contains(&number(message))).count()
}

#[test]
fn every_acknowledged_message_arrives() {
    let count = std::env::var("BRIDGE_SEEDS").map_or(4, |count| count.parse().unwrap());

    // Seed 69 has messages just above and just below the size limit.
    for seed in [69].into_iter().chain(0..count) {
        let mut rig = Rig::new(&[("COMMIT_DELAY", if seed % 2 == 0 { "" } else { "30s" })]);
        rig.link_speed = 1000;
        rig.message_cost = Duration::from_millis(100);
        rig.verdict = Box::new(move |message| match &*message.topic == "denied" || message.size() > 50_000 {
            true if seed % 4 < 2 => Verdict::Close,
            true => Verdict::Ignore,
            false => Verdict::Accept,
        });
        let messages = publish_through_faults(&mut rig, &mut fastrand::Rng::with_seed(seed));
        assert!(messages.len() > 500, "seed {seed}");

        rig.run(1200);
        let is_allowed = |message: &Message| &*message.topic != "denied";
        let is_small = |message: &Message| is_allowed(message) && message.size() < 1000;
        assert_eq!(missing(&rig, &messages, is_small), 0, "seed {seed}: the link still drops");

        rig.lifetime = Duration::MAX;
        rig.run(7200);
        let is_within_limits = |message: &Message| is_allowed(message) && message.size() <= 50_000;
        assert_eq!(missing(&rig, &messages, is_within_limits), 0, "seed {seed}: the link is stable");

        rig.verdict = Box::new(|_| Verdict::Accept);
        rig.run(4000);
        assert_eq!((missing(&rig, &messages, |_| true), rig.undelivered()), (0, 0), "seed {seed}");
    }
}
