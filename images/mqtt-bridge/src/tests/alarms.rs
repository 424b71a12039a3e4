//! The events for lasting failures and for losses.

use guest_support::node::take_warnings;

use super::*;

#[test]
fn broker_failure_is_reported_while_it_lasts() {
    let faults: [fn(&mut Rig); 5] = [
        |rig| rig.is_reachable = false,
        |rig| rig.link_speed = 0,
        |rig| rig.lifetime = Duration::from_millis(250),
        |rig| rig.verdict = Box::new(|_| Verdict::Close),
        |rig| rig.verdict = Box::new(|_| Verdict::Ignore),
    ];
    for (index, fault) in faults.into_iter().enumerate() {
        let mut rig = Rig::new(&[]);
        fault(&mut rig);
        rig.enqueue(&[9; 3]);
        for seconds in [70].into_iter().chain([330; 12]) {
            rig.run(seconds);
            assert!(!take_warnings().is_empty(), "fault {index} at {:?}", rig.now);
        }

        rig.is_reachable = true;
        rig.link_speed = usize::MAX;
        rig.lifetime = Duration::MAX;
        rig.verdict = Box::new(|_| Verdict::Accept);
        rig.run(200);
        take_warnings();
        rig.run(1000);
        assert_eq!((take_warnings(), rig.undelivered()), (vec![], 0), "fault {index}");
    }
}

#[test]
fn short_outage_raises_no_event() {
    let mut rig = Rig::new(&[]);
    rig.is_reachable = false;
    rig.run(5);
    rig.is_reachable = true;
    rig.run(600);
    assert_eq!(take_warnings(), [""; 0]);
}

#[test]
fn every_loss_is_reported_by_the_stop() {
    for (policy, reason) in [("block", "queue_full"), ("drop-oldest", "evicted")] {
        let mut rig = Rig::new(&[("QUEUE_SIZE", "16Ki"), ("QUEUE_FULL", policy)]);
        rig.is_reachable = false;
        let client = rig.connect();
        for n in 0..100 {
            rig.send(client, reading(n, 500).to_publish(QosPid::Level0));
            rig.run(1);
        }
        rig.bridge.stop(rig.now);

        let events = take_warnings();
        assert!(events.last().unwrap().contains(&format!("{reason}={} ", 100 - rig.undelivered())), "{events:?}");
        assert_eq!(events.iter().any(|event| event.contains("the queue is full")), policy == "block");
    }
}

#[test]
fn power_cut_after_a_delivery_is_not_a_loss() {
    for seed in 0..8 {
        let mut rig = Rig::new(&[("QUEUE_SIZE", "64Ki")]);
        rig.enqueue(&[1000; 40]);
        rig.run(5);
        rig.cut_power(seed);
        rig.run(5);
        assert_eq!(take_warnings(), [""; 0], "seed {seed}");
    }
}
