//! Messages that the broker does not accept.

use super::*;

const REFUSALS: [fn() -> Verdict; 2] = [|| Verdict::Close, || Verdict::Ignore];

fn deny(rig: &mut Rig, prefix: &'static str, refusal: fn() -> Verdict) {
    rig.verdict = Box::new(move |message| if message.topic.starts_with(prefix) { refusal() } else { Verdict::Accept });
}

#[test]
fn denied_topic_costs_little_and_arrives_once_allowed() {
    for refusal in REFUSALS {
        let mut rig = Rig::new(&[]);
        deny(&mut rig, "debug", refusal);
        for n in 0..7200 {
            rig.push(on("debug", 10_000 + n, 100));
            rig.push(reading(n, 100));
            rig.run(1);
            assert!(n < 20 || rig.delivered.len() + 4 > n as usize, "reading {n} waits");
        }
        assert_eq!(rig.first_arrivals(), Vec::from_iter(0..7200));
        assert!(
            rig.connects.len() <= 8 && rig.publishes.len() < 7250,
            "{} {}",
            rig.connects.len(),
            rig.publishes.len()
        );

        deny(&mut rig, "nothing", refusal);
        rig.run(3800);
        assert!(rig.delivered.ends_with(&Vec::from_iter(10_000..17_200)));
        assert_eq!(rig.undelivered(), 0);
    }
}

#[test]
fn denied_topics_with_unique_names_cause_no_storm() {
    let mut rig = Rig::new(&[]);
    deny(&mut rig, "debug", || Verdict::Close);
    for n in 0..1200 {
        rig.push(on(&format!("debug/{n}"), 10_000 + n, 100));
        rig.push(reading(n, 100));
        rig.run(1);
    }
    rig.run(5);
    assert_eq!(rig.first_arrivals().len(), 1200);
    assert!(rig.connects.len() < 130, "{}", rig.connects.len());

    deny(&mut rig, "nothing", || Verdict::Close);
    rig.run(3800);
    assert_eq!(rig.first_arrivals().len(), 2400);
}

#[test]
fn allowed_topic_passes_a_denied_one_and_is_not_repeated() {
    let mut rig = Rig::new(&[]);
    deny(&mut rig, "x/", || Verdict::Close);
    for n in 0..600 {
        rig.push(on(["x/a", "x/b", "good"][n as usize % 3], n, 100));
    }
    rig.run(30);
    assert_eq!(rig.bridge.parked().len(), 400);

    deny(&mut rig, "x/a", || Verdict::Close);
    rig.run(400);
    assert_eq!((rig.first_arrivals().len(), rig.undelivered()), (400, 200));

    rig.delivered.clear();
    rig.cut_power(0);
    deny(&mut rig, "nothing", || Verdict::Close);
    rig.run(30);
    assert_eq!(rig.delivered, Vec::from_iter((0..600).step_by(3)));
}

#[test]
fn one_bad_payload_does_not_hold_its_topic() {
    for (bad, refusal) in [0, 50].into_iter().flat_map(|bad| REFUSALS.map(|refusal| (bad, refusal))) {
        let mut rig = Rig::new(&[]);
        rig.verdict = Box::new(move |message| if number(message) == bad { refusal() } else { Verdict::Accept });
        rig.enqueue(&[50; 100]);
        rig.run(120);
        assert_eq!((rig.first_arrivals().len(), rig.bridge.parked().len()), (99, 1));
    }
}

#[test]
fn parked_messages_are_dropped_only_for_other_topics() {
    for policy in ["drop-oldest", "block"] {
        let mut rig = Rig::new(&[("QUEUE_SIZE", "256Ki"), ("REFUSED_FULL", policy)]);
        deny(&mut rig, "debug", || Verdict::Close);
        while rig.bridge.queue.has_room() {
            rig.push(on("debug", 1, 990));
            rig.run(6);
        }
        rig.run(600);
        assert!(rig.bridge.parked().len() > 250 && rig.bridge.parked().evicted == 0);

        let client = rig.connect();
        rig.send(client, reading(7, 50).to_publish(qos1(1)));
        rig.run(10);
        assert_eq!(rig.delivered == [7], policy == "drop-oldest");
        assert!(rig.bridge.parked().evicted <= if policy == "block" { 0 } else { 40 });
    }
}

#[test]
fn space_of_delivered_messages_is_reused() {
    let mut rig = Rig::new(&[("QUEUE_SIZE", "256Ki")]);
    rig.push(on("x/never", 9999, 50));
    for round in 0..5 {
        deny(&mut rig, "x/", || Verdict::Close);
        (0..150).for_each(|n| rig.push(on("x/sometimes", round * 150 + n, 1000)));
        rig.run(100);
        deny(&mut rig, "x/never", || Verdict::Close);
        rig.run(600);
    }
    assert_eq!((rig.first_arrivals().len(), rig.undelivered(), rig.bridge.parked().evicted), (750, 1, 0));
}

#[test]
fn message_stays_queued_until_its_parked_copy_is_durable() {
    let mut rig = Rig::new(&[]);
    deny(&mut rig, "debug", || Verdict::Close);
    rig.disks[1].state().steps_left = Some(0);
    rig.push(on("debug", 0, 50));
    rig.push(reading(1, 50));
    rig.run(200);
    assert_eq!(rig.delivered, [1]);

    rig.cut_power(0);
    deny(&mut rig, "nothing", || Verdict::Close);
    rig.run(5);
    assert_eq!(rig.first_arrivals(), [1, 0]);
}

#[test]
fn late_message_does_not_replace_a_newer_retained_one() {
    let mut rig = Rig::new(&[]);
    rig.verdict = Box::new(|message| if message.size() > 500 { Verdict::Close } else { Verdict::Accept });
    rig.push(retained(reading(0, 900)));
    rig.push(retained(reading(1, 9)));
    rig.run(30);

    rig.verdict = Box::new(|_| Verdict::Accept);
    rig.run(60);
    assert_eq!(rig.delivered, [1, 0]);
    assert!(!rig.publishes.last().unwrap().retain);
}

#[test]
fn dead_letters_from_a_rollback_are_forwarded() {
    let mut old = Rig::new(&[]);
    old.enqueue(&[5000; 3]);
    old.bridge.stop(old.now);

    let mut rig = Rig::new(&[]);
    let storage = Storage { refused: Some(Box::new(old.disks[0].clone())), ..storage(&rig.disks) };
    rig.bridge = Bridge::open(rig.bridge.settings.clone(), storage, 1).unwrap();
    rig.run(5);
    assert_eq!(rig.delivered, [0, 1, 2]);
}

#[test]
fn readings_resume_soon_after_a_quota() {
    for (meters, refusal) in [1, 8].into_iter().flat_map(|meters| REFUSALS.map(|refusal| (meters, refusal))) {
        let mut rig = Rig::new(&[]);
        rig.push(on("modbus/0/result", 9999, 20));
        for n in 0..800 {
            if n == 20 {
                deny(&mut rig, "", refusal);
            }
            rig.push(on(&format!("modbus/{}", n % meters), n, 100));
            rig.run(10);
        }

        deny(&mut rig, "nothing", refusal);
        rig.run(240);
        assert_eq!((rig.first_arrivals().len(), rig.undelivered()), (801, 0), "{meters} meters");
    }
}
