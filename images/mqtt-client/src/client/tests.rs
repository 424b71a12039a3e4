use super::*;
use crate::link::fake::FakeLink;

const CONNACK: &[u8] = &[0x20, 2, 0, 0];

struct Broker {
    client: Client,
    wire: FakeLink,
    delivered: Vec<Publish>,
}

impl Broker {
    /// Returns a broker with a connected client, whose buffer holds three messages of three bytes.
    fn new() -> Self {
        let wire = FakeLink::default();
        let client = Client::new(Box::new(wire.clone()), Options { buffer_bytes: 300, ..Options::default() });
        let mut broker = Self { client, wire, delivered: Vec::new() };
        broker.accept(0);
        broker
    }

    /// Sends bytes to the client, and returns the packets that it sends.
    fn exchange(&mut self, second: u64, bytes: &[u8]) -> Vec<Packet> {
        self.wire.borrow_mut().incoming.extend(bytes);
        let mut wakeup = Wakeup { descriptors: Vec::new(), timeout: Duration::MAX };
        self.delivered.extend(self.client.advance(Duration::from_secs(second), &mut wakeup));

        let mut sent = BytesMut::from(&std::mem::take(&mut self.wire.borrow_mut().sent)[..]);
        std::iter::from_fn(|| v4::read(&mut sent, MAX_PACKET).ok()).collect()
    }

    fn accept(&mut self, second: u64) -> Vec<Packet> {
        assert!(matches!(&self.exchange(second, &[])[..], [Packet::Connect(connect)] if connect.clean_session));
        self.exchange(second, CONNACK)
    }
}

fn payloads(packets: Vec<Packet>) -> Vec<bytes::Bytes> {
    let payload = |packet| match packet {
        Packet::Publish(Publish { qos: QoS::AtLeastOnce, payload, .. }) => payload,
        other => panic!("unexpected {other:?}"),
    };
    packets.into_iter().map(payload).collect()
}

#[test]
fn unacknowledged_messages_are_resent_in_order() {
    let mut broker = Broker::new();
    ["a", "b", "c"].iter().for_each(|payload| broker.client.publish("t", payload));
    assert_eq!(payloads(broker.exchange(1, &[])), ["a", "b", "c"]);

    broker.exchange(2, &[0x40, 2, 0, 1, 0x40, 2, 0, 99]);
    broker.exchange(32, &[0xd0, 0]);
    assert_eq!(payloads(broker.accept(33)), ["b", "c"]);
}

#[test]
fn long_outage_keeps_the_newest_messages() {
    let mut broker = Broker::new();
    broker.wire.borrow_mut().is_cut = true;
    for second in 0..1000 {
        broker.client.publish("t", &second.to_string());
        broker.exchange(second, &[]);
    }
    broker.client.publish("t", &"x".repeat(300));
    assert_eq!(broker.client.buffer.dropped, 998);
    assert!(broker.wire.borrow().closes < 110);

    broker.wire.borrow_mut().is_cut = false;
    assert_eq!(payloads(broker.accept(1010)), ["997", "998", "999"]);
}

#[test]
fn outage_and_loss_raise_events() {
    let mut broker = Broker::new();
    broker.wire.borrow_mut().is_cut = true;
    for second in 0..60 {
        broker.client.publish("t", "a");
        broker.exchange(second, &[]);
        broker.client.report(Duration::from_secs(second));
    }
    broker.client.report(Duration::MAX);

    let [first, outage, last] = guest_support::node::take_warnings().try_into().unwrap();
    assert!(first.contains(": 1;") && outage.starts_with("broker: cut") && last.contains(": 57;"));
}

#[test]
fn outage_lasts_until_an_acknowledgement() {
    let mut broker = Broker::new();
    broker.client.publish("t", "a");
    broker.exchange(0, &[]);
    broker.exchange(30, &[]);
    broker.accept(31);
    [31, 55].into_iter().for_each(|second| broker.client.report(Duration::from_secs(second)));

    broker.exchange(56, &[0x40, 2, 0, 2]);
    broker.client.report(Duration::from_secs(999));
    assert_eq!(guest_support::node::take_warnings().len(), 1);
}

#[test]
fn message_that_may_have_arrived_is_not_dropped() {
    let mut broker = Broker::new();
    broker.client.publish("t", "a");
    broker.exchange(1, &[]);
    broker.exchange(1, &[0, 0]);

    ["b", "c", "d"].iter().for_each(|payload| broker.client.publish("t", payload));
    assert_eq!(payloads(broker.accept(2)), ["a", "c", "d"]);
}

#[test]
fn silent_broker_is_detected_and_resubscribed() {
    let mut broker = Broker::new();
    broker.client.filter = Some("t".to_owned());
    broker.exchange(0, &[]);
    broker.exchange(0, &[0x90, 3, 0xff, 0xff, 0]);
    assert_eq!(broker.exchange(30, &[]), [Packet::PingReq]);

    broker.exchange(60, &[]);
    assert!(matches!(broker.accept(61)[..], [Packet::Subscribe(_)]));
}

#[test]
fn oversized_message_is_skipped() {
    let mut broker = Broker::new();
    let small = Publish::new("t", QoS::AtMostOnce, "small");
    let mut bytes = BytesMut::new();
    Publish::new("t", QoS::AtMostOnce, vec![0xff; 100_000]).write(&mut bytes).unwrap();
    small.write(&mut bytes).unwrap();

    for chunk in bytes.chunks(999) {
        broker.exchange(1, chunk);
    }
    assert_eq!(broker.delivered, [small]);
}

#[test]
fn packet_ids_wrap_around_those_in_use() {
    let mut buffer = Buffer::new(1000);
    for number in 0..70_000 {
        buffer.push(Publish::new("t", QoS::AtLeastOnce, ""));
        let id = buffer.next_unsent().unwrap().pkid;
        if number > 0 {
            assert!((2..SUBSCRIBE_ID).contains(&id));
            buffer.acknowledge(id);
        }
    }
}

#[test]
fn client_sleeps_until_its_next_timer() {
    let timeout = |broker: &mut Broker, now| {
        let mut wakeup = Wakeup::default();
        broker.client.advance(now, &mut wakeup);
        wakeup.timeout
    };

    let mut broker = Broker::new();
    assert_eq!(timeout(&mut broker, Duration::ZERO), KEEP_ALIVE / 2);
    assert_eq!(timeout(&mut broker, KEEP_ALIVE / 2), RESPONSE_TIMEOUT);
    assert_eq!(timeout(&mut broker, KEEP_ALIVE / 2 + RESPONSE_TIMEOUT), MIN_BACKOFF);
}

#[test]
fn pings_extend_the_wait_for_an_acknowledgement_up_to_a_limit() {
    let mut broker = Broker::new();
    broker.client.publish("t", "a");
    for second in 0..90 {
        if broker.exchange(second, &[]) == [Packet::PingReq] {
            broker.exchange(second, &[0xd0, 0]);
        }
        assert!(broker.client.is_connected());
    }

    broker.exchange(90, &[]);
    assert_eq!(broker.client.logged, Some(Error::Timeout));
}

#[test]
fn urgent_messages_overtake_and_outlast_the_backlog() {
    let mut broker = Broker::new();
    ["a", "b", "c"].iter().for_each(|payload| broker.client.publish("t", payload));
    ["x", "y"].iter().for_each(|payload| broker.client.publish_urgent("t", payload));
    broker.client.publish("t", "d");
    assert_eq!(payloads(broker.exchange(1, &[])), ["x", "y", "d"]);
}

#[test]
fn oldest_message_advances_only_without_gaps() {
    let mut broker = Broker::new();
    ["a", "b", "c"].iter().for_each(|payload| broker.client.publish("t", payload));
    broker.exchange(1, &[]);

    for (id, oldest) in [(2, "a"), (1, "c")] {
        broker.exchange(1, &[0x40, 2, 0, id]);
        assert_eq!(broker.client.buffer.oldest(), Some(oldest.as_bytes()));
    }
}

#[test]
fn refusals_and_invalid_packets_end_the_connection() {
    for bytes in [CONNACK, &[0x40, 0], &[0, 0]] {
        let mut broker = Broker::new();
        broker.exchange(0, bytes);
        assert_eq!(broker.client.logged, Some(Error::Protocol), "{bytes:?}");

        broker.exchange(1, &[]);
        broker.exchange(1, &[0x20, 2, 0, 5]);
        assert!(broker.client.logged.unwrap().to_string().contains("MQTT_PASSWORD"));
    }
}

#[test]
fn password_file_is_read_for_each_connection() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut broker = Broker::new();
    broker.client.options.username = "user".into();
    broker.client.password_file = file.path().to_str().map(str::to_owned);

    for (second, token) in [(0, "old"), (10, "new")] {
        std::fs::write(file.path(), format!("{token}\n")).unwrap();
        broker.exchange(second, &[0, 0]);

        let login = Some(v4::Login::new("user", token));
        assert!(matches!(&broker.exchange(second + 1, &[])[..], [Packet::Connect(connect)] if connect.login == login));
    }
}
