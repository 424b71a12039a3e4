//! The state of one MQTT 3.1.1 connection that publishes with QoS 1. It performs no I/O and reads no clock.
//!
//! Every connection starts a clean session. The outbox holds the unacknowledged messages, and the next connection
//! publishes them again from the oldest.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use mqttbytes::v4::{ConnAck, Connect, ConnectReturnCode, Disconnect, PingReq, PubAck, Publish};
use mqttbytes::{Error, PacketType, QoS};

use crate::outbox::Message;
use crate::settings::Broker;

/// Maximum number of messages that await an acknowledgement.
const MAX_IN_FLIGHT: usize = 16;
/// Size of the largest packet body that a broker sends to a client without subscriptions.
const MAX_INCOMING_BYTES: usize = 2;

struct InFlight {
    packet_id: u16,
    sequence: u64,
    sent_at: Instant,
    is_acknowledged: bool,
}

pub(crate) struct Session<'a> {
    broker: &'a Broker,
    /// Encoded packets that the caller must write to the connection.
    pub(crate) output: BytesMut,
    input: BytesMut,
    in_flight: VecDeque<InFlight>,
    last_packet_id: u16,
    last_received: Instant,
    last_sent: Instant,
    awaits_ping_response: bool,
    /// Sequence number that follows the last published message.
    pub(crate) next_sequence: u64,
    /// Whether the broker has accepted the connection.
    pub(crate) is_connected: bool,
    /// Whether the broker has answered a message or a ping.
    pub(crate) is_proven: bool,
}

impl<'a> Session<'a> {
    /// Starts a session by queueing the CONNECT packet.
    pub(crate) fn new(broker: &'a Broker, now: Instant) -> Result<Self, String> {
        let mut connect = Connect::new(broker.client_id.as_str());
        connect.keep_alive = broker.keep_alive.as_secs() as u16;
        connect.clean_session = true;
        if !broker.username.is_empty() {
            connect.set_login(broker.username.as_str(), broker.password.as_str());
        }
        let mut output = BytesMut::new();
        connect.write(&mut output).map_err(unencodable)?;
        Ok(Self {
            broker,
            output,
            input: BytesMut::new(),
            in_flight: VecDeque::new(),
            last_packet_id: 0,
            last_received: now,
            last_sent: now,
            awaits_ping_response: false,
            next_sequence: 0,
            is_connected: false,
            is_proven: false,
        })
    }

    /// Returns the number of messages that may be published now.
    pub(crate) fn window(&self) -> usize {
        if self.is_connected { MAX_IN_FLIGHT - self.in_flight.len() } else { 0 }
    }

    /// Queues a message. The caller must respect [`Self::window`].
    pub(crate) fn publish(&mut self, message: Message, now: Instant) -> Result<(), String> {
        // 0 is not a valid packet identifier.
        self.last_packet_id = self.last_packet_id.checked_add(1).unwrap_or(1);
        let (packet_id, sequence) = (self.last_packet_id, message.sequence);
        let mut publish = Publish::new(self.broker.topic.as_str(), QoS::AtLeastOnce, message.payload);
        publish.pkid = packet_id;
        publish.write(&mut self.output).map_err(unencodable)?;
        self.in_flight.push_back(InFlight { packet_id, sequence, sent_at: now, is_acknowledged: false });
        (self.next_sequence, self.last_sent) = (sequence + 1, now);
        Ok(())
    }

    /// Processes bytes from the broker.
    pub(crate) fn receive(&mut self, bytes: &[u8], now: Instant) -> Result<(), String> {
        let invalid = |_| "the peer sent an invalid packet; check the scheme and port in MQTT_URL".to_owned();
        self.input.extend_from_slice(bytes);
        loop {
            let header = match mqttbytes::check(self.input.iter(), MAX_INCOMING_BYTES) {
                Err(Error::InsufficientBytes(_)) => return Ok(()),
                result => result.map_err(invalid)?,
            };
            let packet = self.input.split_to(header.frame_length()).freeze();
            match (header.packet_type().map_err(invalid)?, self.is_connected) {
                (PacketType::ConnAck, false) => {
                    check_return_code(ConnAck::read(header, packet).map_err(invalid)?.code)?;
                    self.is_connected = true;
                }
                (PacketType::PubAck, true) => {
                    let packet_id = PubAck::read(header, packet).map_err(invalid)?.pkid;
                    let message = self.in_flight.iter_mut().find(|message| message.packet_id == packet_id);
                    message.ok_or(Error::MalformedPacket).map_err(invalid)?.is_acknowledged = true;
                    self.is_proven = true;
                }
                (PacketType::PingResp, true) => (self.awaits_ping_response, self.is_proven) = (false, true),
                _ => return Err(invalid(Error::MalformedPacket)),
            }
            self.last_received = now;
        }
    }

    /// Returns the sequence number up to which all messages are acknowledged, if it has advanced since the last call.
    pub(crate) fn take_acknowledged(&mut self) -> Option<u64> {
        std::iter::from_fn(|| self.in_flight.pop_front_if(|message| message.is_acknowledged))
            .last()
            .map(|message| message.sequence)
    }

    /// Queues a ping if one is due. Fails if the broker has stopped responding.
    pub(crate) fn keep_alive(&mut self, now: Instant) -> Result<(), String> {
        let timeout = self.broker.keep_alive;
        if now - self.last_received >= timeout {
            return Err(format!("no response from the broker for {timeout:?}"));
        }
        if self.in_flight.front().is_some_and(|oldest| now - oldest.sent_at >= timeout * 2) {
            return Err(format!("no acknowledgement from the broker for {:?}", timeout * 2));
        }
        let is_idle = now - self.last_received.min(self.last_sent) >= timeout / 2;
        if self.is_connected && is_idle && !self.awaits_ping_response {
            PingReq.write(&mut self.output).map_err(unencodable)?;
            (self.awaits_ping_response, self.last_sent) = (true, now);
        }
        Ok(())
    }

    /// Queues the DISCONNECT packet.
    pub(crate) fn disconnect(&mut self) -> Result<(), String> {
        Disconnect.write(&mut self.output).map(drop).map_err(unencodable)
    }
}

fn unencodable(_: Error) -> String {
    "a packet exceeds the size limit of MQTT".to_owned()
}

fn check_return_code(code: ConnectReturnCode) -> Result<(), String> {
    let reason = match code {
        ConnectReturnCode::Success => return Ok(()),
        ConnectReturnCode::RefusedProtocolVersion => "MQTT 3.1.1 is not supported",
        ConnectReturnCode::BadClientId => "invalid client identifier; set MQTT_CLIENT_ID",
        ConnectReturnCode::ServiceUnavailable => "service unavailable",
        ConnectReturnCode::BadUserNamePassword | ConnectReturnCode::NotAuthorized => {
            "not authorized; check MQTT_USERNAME and MQTT_PASSWORD"
        }
    };
    Err(format!("the broker refused the connection: {reason}"))
}

/// Returns the delay after `failures` consecutive failures: 1 s, doubled each time up to `max`.
///
/// `random` shortens the delay by up to a quarter, so that gateways do not all reconnect at once after an outage.
pub(crate) fn backoff(failures: u32, max: Duration, random: u8) -> Duration {
    let delay = Duration::from_secs(1 << failures.saturating_sub(1).min(20)).min(max);
    delay - delay * u32::from(random) / 1024
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONNACK: [u8; 4] = [0x20, 2, 0, 0];
    const SECOND: Duration = Duration::from_secs(1);

    fn broker() -> Broker {
        crate::settings::tests::read(&[("MQTT_URL", "mqtt://localhost")]).unwrap().broker.unwrap()
    }

    fn connected(broker: &Broker, now: Instant) -> Session<'_> {
        let mut session = Session::new(broker, now).unwrap();
        assert_eq!(session.window(), 0);
        CONNACK.iter().for_each(|byte| session.receive(&[*byte], now).unwrap());
        session.output.clear();
        session
    }

    fn message(sequence: u64) -> Message {
        Message { sequence, payload: "{}".into() }
    }

    #[test]
    fn acknowledgements_advance_only_without_gaps() {
        let (broker, now) = (broker(), Instant::now());
        let mut session = connected(&broker, now);
        session.last_packet_id = u16::MAX - 1;
        (7..10).for_each(|sequence| session.publish(message(sequence), now).unwrap());
        session.receive(&[0x40, 2, 0, 1], now).unwrap();
        assert_eq!((session.take_acknowledged(), session.window()), (None, MAX_IN_FLIGHT - 3));
        session.receive(&[0x40, 2, 0xff, 0xff], now).unwrap();
        assert_eq!((session.take_acknowledged(), session.window()), (Some(8), MAX_IN_FLIGHT - 1));
    }

    #[test]
    fn silent_link_is_detected_while_publishing() {
        let (broker, start) = (broker(), Instant::now());
        let mut session = connected(&broker, start);
        session.keep_alive(start + 15 * SECOND).unwrap();
        session.keep_alive(start + 16 * SECOND).unwrap();
        assert_eq!(session.output[..], [0xc0, 0]);
        session.receive(&[0xd0, 0], start + 20 * SECOND).unwrap();
        session.publish(message(0), start + 45 * SECOND).unwrap();
        session.keep_alive(start + 49 * SECOND).unwrap();
        assert!(session.keep_alive(start + 50 * SECOND).unwrap_err().contains("no response"));
    }

    #[test]
    fn missing_acknowledgement_ends_session() {
        let (broker, start) = (broker(), Instant::now());
        let mut session = connected(&broker, start);
        session.publish(message(0), start).unwrap();
        session.receive(&[0xd0, 0], start + 59 * SECOND).unwrap();
        assert!(session.keep_alive(start + 60 * SECOND).unwrap_err().contains("no acknowledgement"));
    }

    #[test]
    fn refusals_and_invalid_packets_end_session() {
        let (broker, now) = (broker(), Instant::now());
        let refused = Session::new(&broker, now).unwrap().receive(&[0x20, 2, 0, 5], now);
        assert!(refused.unwrap_err().contains("MQTT_PASSWORD"));
        for bytes in [&b"HTTP/1.1 400"[..], &CONNACK, &[0x40, 2, 0, 9], &[0x40, 0], &[0x30, 0xff, 0xff, 0x7f], &[0, 0]]
        {
            assert!(connected(&broker, now).receive(bytes, now).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn backoff_doubles_up_to_maximum() {
        assert_eq!([1, 2, 5, 6, u32::MAX].map(|n| backoff(n, 30 * SECOND, 0).as_secs()), [1, 2, 16, 30, 30]);
        assert_eq!(backoff(9, 30 * SECOND, u8::MAX).as_secs(), 22);
    }
}
