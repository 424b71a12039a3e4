//! Outages, kills, full volumes and stored queues.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::ops::Range;

use husk_test_support::peers::STUCK;

use crate::mqtt_bridge::gateway::{BROKER, Gateway, client, publish, reading, readings, run};

/// Kills the agent in the middle of a stream of readings, and returns those that the bridge has acknowledged.
///
/// mosquitto_pub cannot be used here, because it would send lost readings again.
fn publish_and_kill(gateway: &mut Gateway, numbers: Range<u32>) -> Vec<String> {
    const CONNECT: &[u8] = b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0";
    const PUBLISH: &[u8] = b"\x32\x70\0\x08meters/1";
    const PUBACK: u8 = 0x40;

    let mut stream = TcpStream::connect((gateway.address.as_str(), 1883)).expect("the bridge listens");
    stream.set_read_timeout(Some(STUCK)).expect("a socket");
    stream.write_all(CONNECT).expect("sent");
    for number in numbers {
        stream
            .write_all(&[PUBLISH, &(number as u16).to_be_bytes(), reading(number).as_bytes()].concat())
            .expect("sent");
    }

    let mut responses = vec![0; 4 * 50];
    stream.read_exact(&mut responses).expect("the first acknowledgements");
    gateway.site.kill();
    // The stream may end with a reset.
    let _ = stream.read_to_end(&mut responses);

    let acks = responses.as_chunks::<4>().0.iter().filter(|packet| packet[0] == PUBACK);
    acks.map(|packet| reading(u16::from_be_bytes([packet[2], packet[3]]).into())).collect()
}

#[test]
fn acknowledged_readings_survive_kills_and_outages() {
    let Some(mut gateway) = Gateway::start() else { return };
    gateway.deploy(&[], &[]);

    let mut acknowledged = Vec::new();
    for round in 1..=4 {
        match round {
            2 => gateway.stop_broker(),
            4 => gateway.start_broker(""),
            _ => {}
        }
        acknowledged.extend(publish_and_kill(&mut gateway, round * 1000..round * 1000 + 600));
        gateway.resume();
    }
    gateway.publish_readings(9000..9001);

    let received = gateway.until_received("cloud", &reading(9000));
    assert!(received.is_sorted() && acknowledged.len() >= 4 * 49);
    assert_eq!(acknowledged.iter().find(|reading| received.binary_search(reading).is_err()), None);
    gateway.until_metric("queue_bytes", 0);
}

#[test]
fn readings_outlast_a_wrong_password_and_a_silent_broker() {
    let Some(mut gateway) = Gateway::start() else { return };
    gateway.deploy(&[("change-me", "wrong")], &[]);
    gateway.publish_readings(0..50);
    gateway.until_logged("check MQTT_USERNAME and MQTT_PASSWORD");

    gateway.deploy(&[], &[("MQTT_KEEP_ALIVE", "2s")]);
    gateway.until_metric("queue_messages", 0);
    gateway.signal_broker("-STOP");
    gateway.publish_readings(50..100);
    gateway.until_logged("no response");

    gateway.signal_broker("-CONT");
    assert_eq!(gateway.until_received("cloud", &reading(99)), readings(0..100));
    gateway.until_metric("queue_messages", 0);

    // A graceful stop saves the position, so the next pod has nothing to repeat.
    gateway.deploy(&[], &[]);
    gateway.until_logged("with 0 queued messages");
}

#[test]
fn full_claim_delays_publishers_and_loses_nothing() {
    let Some(mut gateway) = Gateway::start() else { return };
    gateway.stop_broker();
    gateway.deploy(&[("storage: 80Mi", "storage: 64Ki")], &[]);

    let _publisher = gateway.start_publisher(0..600);
    gateway.until_logged("make the claim larger");
    publish(&gateway.address, "-q 0 -t meters/1 -m dropped");
    gateway.until_metric("dropped_total{reason=\"queue_full\"}", 1);

    // The bridge also starts on a full volume, where the publisher reconnects to it.
    gateway.site.kill();
    gateway.resume();
    gateway.until_metric("queue_blocked", 1);

    gateway.start_broker("");
    assert_eq!(gateway.until_received("cloud", &reading(599)), readings(0..600));
}

#[test]
fn refused_message_is_set_aside_and_retried() {
    let Some(mut gateway) = Gateway::start() else { return };
    gateway.stop_broker();
    gateway.start_broker("max_packet_size 1000");
    gateway.deploy(&[], &[]);

    let large = "x".repeat(2000);
    publish(&gateway.address, &format!("-q 1 -t meters/1 -m {large}"));
    gateway.publish_readings(0..10);
    gateway.until_metric("queue_messages", 0);
    assert_eq!((gateway.metric("forwarded_total"), gateway.metric("refused_messages")), (10, 1));

    gateway.stop_broker();
    gateway.start_broker("");
    gateway.deploy(&[], &[("RETRY_REFUSED", "true")]);
    assert_eq!(gateway.until_received("cloud", &large).len(), 11);
}

#[test]
fn parked_message_needs_no_restart() {
    let Some(mut gateway) = Gateway::start() else { return };
    gateway.stop_broker();
    gateway.start_broker("max_packet_size 1000");
    gateway.deploy(&[], &[]);

    let large = "x".repeat(2000);
    publish(&gateway.address, &format!("-q 1 -t meters/1 -m {large}"));
    gateway.until_metric("refused_messages", 1);

    gateway.stop_broker();
    gateway.start_broker("");
    gateway.until_received("cloud", &large);
    gateway.until_metric("refused_messages", 0);
}

#[test]
fn queue_of_version_1_is_forwarded() {
    const FIXTURE: &[u8] = include_bytes!("../../fixtures/v3/mqtt-queue.tar.gz");

    let Some(mut gateway) = Gateway::start() else { return };
    let data = gateway.site.path("fixture");
    tar::Archive::new(flate2::read::GzDecoder::new(FIXTURE)).unpack(&data).expect("an archive");

    let volume = format!("hostPath: {{path: {}}}", data.display());
    gateway.deploy(&[("persistentVolumeClaim: {claimName: mqtt-bridge}", &volume)], &[]);

    assert_eq!(gateway.until_received("cloud", &reading(100)), readings(0..101));
    assert_eq!(run(&mut client("mosquitto_sub", BROKER, "-C 1 -W 120 -t meters/retained")), reading(100));
}
