//! Tests of a bridge that is polled only at the times that it requests.

use super::*;

/// Sleeps and polls until a time, and returns the number of polls.
fn sleep_until(rig: &mut Rig, second: u64) -> usize {
    for polls in 0..1000 {
        let due = rig.now + rig.bridge.sleep_time(rig.now);
        if due > Duration::from_secs(second) {
            return polls;
        }

        rig.now = due;
        rig.bridge.poll(due);
        assert!(rig.serve_uplink().is_ok());
        if !rig.broker.output.is_empty() {
            rig.bridge.receive_upstream(&std::mem::take(&mut rig.broker.output), due);
        }
    }
    panic!("the bridge does not sleep");
}

#[test]
fn idle_bridge_wakes_only_for_pings() {
    let mut rig = Rig::new(&[("MQTT_KEEP_ALIVE", "120s")]);
    rig.run(5);
    let client = rig.connect();

    assert_eq!(sleep_until(&mut rig, 1210), 10);
    assert!(rig.is_open(client) && rig.bridge.upstream.is_connected());
    assert_eq!(rig.bridge.upstream.counters.failures, 0);
}

#[test]
fn silent_client_is_closed_on_time() {
    let mut rig = Rig::new(&[]);
    rig.run(5);
    let client = rig.connect_with(Connect::new("".into(), 10));

    sleep_until(&mut rig, 19);
    assert!(rig.is_open(client));
    sleep_until(&mut rig, 21);
    assert!(!rig.is_open(client));
}

#[test]
fn queued_message_is_forwarded_without_further_input() {
    let mut rig = Rig::new(&[]);
    rig.run(5);
    rig.enqueue(&[8]);

    sleep_until(&mut rig, 6);
    assert_eq!(rig.delivered, [0]);
}
