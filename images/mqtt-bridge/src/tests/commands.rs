//! Commands and retained settings from the broker.

use super::*;
use crate::queue::{Directory, Disk, Snapshot, Subject};

fn rig_with_setting() -> Rig {
    let mut rig = Rig::new(&[("MQTT_SUBSCRIBE", "meter")]);
    rig.retained = Some(reading(1, 9));
    rig.run(100);
    rig
}

fn subscriber(rig: &mut Rig) -> ConnectionId {
    let client = rig.connect();
    rig.subscribe(client, "meter");
    client
}

/// Runs for a while, acknowledges a client's messages, and returns their numbers and retain flags.
fn received(rig: &mut Rig, client: ConnectionId) -> Vec<(u32, bool)> {
    rig.run(10);
    let mut messages = Vec::new();
    for packet in rig.read(client) {
        let Packet::Publish(publish) = packet else { continue };
        if let Some(pid) = publish.qos_pid.pid() {
            rig.send(client, Packet::Puback(pid));
        }
        messages.push((number(&publish.clone().into()), publish.retain));
    }
    messages
}

/// Returns a bridge with a setting, and with a command that waits for the session `app`.
fn rig_with_command() -> Rig {
    let mut rig = rig_with_setting();
    let app = rig.connect_with(persistent("app"));
    rig.subscribe(app, "meter");
    received(&mut rig, app);
    rig.send(app, Packet::Disconnect);

    rig.disks[2].state().steps_left = Some(0);
    rig.broker.send(reading(2, 9).to_publish(qos1(77)));
    rig.run(20);
    assert_eq!(rig.acks_at_broker, [], "the command is not durable");

    rig.disks[2].state().steps_left = None;
    rig.run(10);
    assert_eq!(rig.acks_at_broker, [77]);
    rig.is_reachable = false;
    rig
}

fn assert_restored(rig: &mut Rig) {
    let other = subscriber(rig);
    assert_eq!(received(rig, other), [(1, true)]);
    let app = rig.connect_with(persistent("app"));
    assert_eq!(received(rig, app), [(2, false)]);
}

#[test]
fn command_and_setting_survive_a_power_cut_once() {
    let mut rig = rig_with_command();
    rig.cut_power(0);
    assert_restored(&mut rig);

    rig.run(1);
    rig.cut_power(0);
    rig.is_reachable = true;
    let app = rig.connect_with(persistent("app"));
    assert_eq!(received(&mut rig, app), []);
}

#[test]
fn torn_save_keeps_the_previous_state() {
    for seed in 0..8 {
        let mut rig = rig_with_command();
        let client = rig.connect();
        rig.disks[2].state().steps_left = Some(1);
        rig.send(client, retained(on("other", 5, 9)).to_publish(qos1(1)));
        rig.run(1);
        rig.cut_power(seed);
        assert_restored(&mut rig);
    }
}

#[test]
fn unreadable_state_is_read_later() {
    let old = rig_with_command();
    old.disks[2].state().steps_left = Some(0);
    let mut rig = Rig::with_disks(&[("MQTT_SUBSCRIBE", "meter")], old.disks);
    rig.is_reachable = false;
    rig.run(100);

    rig.disks[2].state().steps_left = None;
    rig.run(10);
    assert_restored(&mut rig);
}

#[test]
fn state_of_version_1_is_read() {
    let fixtures: Rc<dyn Disk> =
        Rc::new(Directory::existing(concat!(env!("CARGO_MANIFEST_DIR"), "/src/queue/fixtures").as_ref()));
    let mut old = Rig::new(&[]);
    old.enqueue(&[9; 3]);
    old.bridge.stop(old.now);

    let [parked, queue, snapshots] = old.disks;
    for subject in [Subject::Sessions, Subject::Unparked] {
        let value = Snapshot::new(fixtures.clone(), subject).load(Duration::ZERO).unwrap();
        Snapshot::new(Rc::new(snapshots.clone()), subject).save(&value).unwrap();
    }

    let mut rig = Rig::with_disks(&[("MQTT_SUBSCRIBE", "meter")], [queue, parked, snapshots]);
    rig.retained = Some(reading(1, 9));
    assert_restored(&mut rig);
    assert_eq!(rig.delivered, [0, 2]);
}

#[test]
fn subscription_and_reconnection_replay_nothing() {
    for is_retained in [false, true] {
        let mut rig = rig_with_setting();
        let first = subscriber(&mut rig);
        assert_eq!(received(&mut rig, first), [(1, true)]);

        if is_retained {
            rig.retained = Some(reading(2, 9));
        }
        rig.broker.send(reading(2, 9).to_publish(qos1(5)));
        rig.broker.send(reading(3, 9).to_publish(qos1(6)));
        rig.step();

        let second = subscriber(&mut rig);
        assert_eq!(received(&mut rig, second), [(if is_retained { 2 } else { 1 }, true)]);
        rig.bridge.upstream_failed(&Failure::Closed, rig.now);
        assert_eq!(received(&mut rig, first), [(2, false), (3, false)]);

        rig.broker.send(Publish { dup: true, ..reading(3, 9).to_publish(qos1(6)) });
        assert_eq!(received(&mut rig, second), []);
    }
}

#[test]
fn live_update_of_a_setting_is_stored() {
    let mut rig = rig_with_setting();
    rig.retained = Some(reading(2, 9));
    rig.broker.send(reading(2, 9).to_publish(qos1(5)));
    rig.run(2);

    rig.is_reachable = false;
    rig.cut_power(0);
    let client = subscriber(&mut rig);
    assert_eq!(received(&mut rig, client), [(2, true)]);
}

#[test]
fn setting_follows_changes_during_an_outage() {
    let mut rig = rig_with_setting();
    let first = subscriber(&mut rig);
    rig.retained = Some(reading(2, 9));
    rig.bridge.upstream_failed(&Failure::Closed, rig.now);
    assert_eq!(received(&mut rig, first), [(1, true), (2, true)]);

    rig.retained = None;
    rig.bridge.upstream_failed(&Failure::Closed, rig.now);
    rig.run(10);
    let second = subscriber(&mut rig);
    assert_eq!(received(&mut rig, second), []);
}

#[test]
fn echo_is_dropped_but_an_equal_command_is_not() {
    let mut rig = Rig::new(&[("MQTT_SUBSCRIBE", "meter")]);
    let client = subscriber(&mut rig);
    rig.send(client, reading(1, 9).to_publish(qos1(1)));
    rig.run(2);

    for id in [5, 6] {
        rig.broker.send(reading(1, 9).to_publish(qos1(id)));
        assert_eq!(received(&mut rig, client), [(1, false)]);
    }
}
