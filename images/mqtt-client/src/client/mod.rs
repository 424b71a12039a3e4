//! An MQTT 3.1.1 client that publishes at QoS 1 and reconnects.
//!
//! Sessions are clean and the subscription has QoS 0, so the broker neither stores nor repeats commands.

mod buffer;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use guest_support::alarm::Alarm;
use guest_support::duties::State;
use husk_guest::{info, warn};
use mqttbytes::QoS;
use mqttbytes::v4::{self, ConnectReturnCode, Packet, Publish, SubscribeReasonCode};

pub use self::buffer::Buffer;
use crate::link::{Link, LinkError, Wakeup};

const KEEP_ALIVE: Duration = Duration::from_secs(60);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const MIN_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// Number of response timeouts for which a broker that responds to pings may withhold an acknowledgement.
const ACKNOWLEDGEMENT_TIMEOUTS: u32 = 3;

/// Maximum size of a received packet. Larger ones are skipped.
const MAX_PACKET: usize = 2048;

const SUBSCRIBE_ID: u16 = u16::MAX;

/// The settings of a [`Client`].
#[derive(Clone, Default)]
pub struct Options {
    /// The MQTT client identifier.
    pub client_id: String,
    /// The user name, which is empty for an anonymous connection.
    pub username: String,
    /// The password of `username`.
    pub password: String,
    /// Maximum size of the unacknowledged messages.
    pub buffer_bytes: usize,
}

/// The timers of a [`Client`].
#[derive(Clone, Copy)]
pub struct Timing {
    /// The keep-alive of the connection. An idle client pings after half of it.
    pub keep_alive: Duration,
    /// Time without a response after which the client reconnects.
    pub response_timeout: Duration,
    /// Delay after the first failed connection, which doubles with each further one.
    pub min_backoff: Duration,
    /// Longest delay between two connections.
    pub max_backoff: Duration,
}

#[derive(Debug, PartialEq, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("connection refused ({0:?}); check MQTT_USERNAME, MQTT_PASSWORD and MQTT_CLIENT_ID")]
    Refused(ConnectReturnCode),
    #[error("invalid packet; check that MQTT_URL names an MQTT 3.1.1 listener")]
    Protocol,
    #[error("no response")]
    Timeout,
    #[error("cannot read MQTT_PASSWORD_FILE: {0}; mount a Secret with at most 65535 bytes of text there")]
    Password(std::io::ErrorKind),
}

impl From<mqttbytes::Error> for Error {
    fn from(_: mqttbytes::Error) -> Self {
        Self::Protocol
    }
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Phase {
    #[default]
    Opening,
    AwaitingConnAck,
    Connected,
}

/// The state of one connection.
#[derive(Default)]
struct Session {
    phase: Phase,
    received: BytesMut,
    /// Remaining bytes of an oversized packet.
    skip: usize,
    is_subscribed: bool,
    last_sent: Duration,
    /// The time by which the broker must acknowledge a packet.
    deadline: Option<Duration>,
    /// The time since which the client has been waiting for an acknowledgement.
    waiting_since: Duration,
    is_pinging: bool,
}

/// An MQTT client that buffers its messages until the broker has acknowledged them.
pub struct Client {
    link: Box<dyn Link>,
    options: Options,
    timing: Timing,
    password_file: Option<String>,
    /// The unacknowledged messages.
    pub buffer: Buffer,
    /// The topic filter to subscribe to.
    pub filter: Option<String>,
    session: Session,
    retry_at: Duration,
    backoff: Duration,
    /// The error that was logged last, which is not logged again.
    logged: Option<Error>,
    /// Whether a connection has ended with messages in flight, and none has been acknowledged since.
    is_stuck: bool,
    /// Number of consecutive connections that the broker has accepted, and then closed without an acknowledgement.
    closures: u32,
    outage: Alarm,
    loss: Alarm,
}

impl Client {
    /// Creates a client, which connects in [`advance`](Self::advance).
    pub fn new(link: Box<dyn Link>, options: Options) -> Self {
        Self {
            link,
            buffer: Buffer::new(options.buffer_bytes),
            options,
            timing: Timing {
                keep_alive: KEEP_ALIVE,
                response_timeout: RESPONSE_TIMEOUT,
                min_backoff: MIN_BACKOFF,
                max_backoff: MAX_BACKOFF,
            },
            password_file: None,
            filter: None,
            session: Session::default(),
            retry_at: Duration::ZERO,
            backoff: MIN_BACKOFF,
            logged: None,
            is_stuck: false,
            closures: 0,
            outage: Alarm::default(),
            loss: Alarm::default(),
        }
    }

    /// Replaces the default timers.
    pub fn with_timing(self, timing: Timing) -> Self {
        Self { timing, backoff: timing.min_backoff, ..self }
    }

    /// Reads the password from this file for each connection, so that a renewed token applies without a restart.
    pub fn with_password_file(self, password_file: Option<String>) -> Self {
        Self { password_file, ..self }
    }

    /// Returns whether the latest connection has failed, and no new one has been accepted yet.
    pub fn is_failing(&self) -> bool {
        self.logged.is_some()
    }

    /// Returns whether the broker has accepted the current connection.
    pub fn is_connected(&self) -> bool {
        self.session.phase == Phase::Connected
    }

    /// Returns whether the broker has rejected the latest login.
    pub fn is_rejected(&self) -> bool {
        matches!(self.logged, Some(Error::Refused(code)) if code != ConnectReturnCode::ServiceUnavailable)
    }

    /// Returns whether an attempt has failed, and the next one is not due yet.
    pub fn is_backing_off(&self, now: Duration) -> bool {
        now < self.retry_at
    }

    /// Returns the state of the duty to reach the broker.
    pub fn state(&self) -> State {
        State::Failing(match self.logged {
            // A broker that denies a topic accepts each connection, and closes it at the first message.
            _ if self.closures > 1 => "closed",
            _ if self.is_connected() => return State::Ok,
            _ if self.is_rejected() => "rejected",
            Some(Error::Protocol | Error::Password(_)) => "invalid",
            Some(Error::Timeout) => "timeout",
            Some(Error::Link(_) | Error::Refused(_)) | None => "unreachable",
        })
    }

    /// Buffers a message for delivery at QoS 1. A full buffer drops its oldest message.
    pub fn publish(&mut self, topic: &str, payload: &str) {
        self.enqueue(topic, payload, Buffer::push);
    }

    /// Like [`publish`](Self::publish), but the message overtakes the backlog.
    pub fn publish_urgent(&mut self, topic: &str, payload: &str) {
        self.enqueue(topic, payload, Buffer::push_urgent);
    }

    fn enqueue(&mut self, topic: &str, payload: &str, push: fn(&mut Buffer, Publish)) {
        let before = self.buffer.dropped;
        push(&mut self.buffer, Publish::new(topic, QoS::AtLeastOnce, payload));

        // One line for each doubling keeps a long outage from filling the log.
        if self.buffer.dropped.checked_ilog2() > before.checked_ilog2() {
            warn!(
                "the buffer is full, {} dropped so far; restore the broker or raise BUFFER_BYTES",
                self.buffer.dropped
            );
        }
    }

    /// Makes progress without blocking, and returns the messages that have arrived.
    pub fn advance(&mut self, now: Duration, wakeup: &mut Wakeup) -> Vec<Publish> {
        let mut messages = Vec::new();
        if now >= self.retry_at
            && let Err(error) = self.exchange(now, &mut messages)
        {
            if self.logged.as_ref() != Some(&error) {
                warn!("broker: {error}; buffering messages until it is available");
            }
            // A bridge with a full queue accepts connections, and readiness depends on having one.
            if error == Error::Timeout && self.is_connected() {
                self.backoff = self.timing.min_backoff;
            }
            let is_closure = matches!(error, Error::Link(_)) && self.buffer.has_in_flight();
            self.closures = if is_closure { self.closures.saturating_add(1) } else { 0 };
            self.logged = Some(error);
            self.is_stuck |= self.buffer.has_in_flight();

            self.link.close();
            self.session = Session::default();
            self.buffer.rewind();
            self.retry_at = now + self.backoff;
            self.backoff = (2 * self.backoff).min(self.timing.max_backoff);
        }

        self.link.register(wakeup);
        if let Some(due) = self.next_timer(now) {
            wakeup.within(due.saturating_sub(now));
        }
        messages
    }

    /// Raises events of the pod for a lasting outage and for dropped messages. Call it every few seconds, and with
    /// `Duration::MAX` before an exit. It makes the guest import `wasi:logging`.
    pub fn report(&mut self, now: Duration) {
        let is_failing = (self.is_failing() || self.is_stuck) && now < Duration::MAX;
        let cause = self.logged.as_ref().unwrap_or(&Error::Timeout);
        let message = format_args!("broker: {cause}; messages wait in memory; check the broker and MQTT_URL");
        self.outage.failure(now, is_failing, message);

        let dropped = self.buffer.dropped;
        let remedy = "restore the broker or raise BUFFER_BYTES";
        self.loss.loss(
            now,
            dropped,
            format_args!("messages dropped from the full buffer since the start: {dropped}; {remedy}"),
        );
    }

    /// Ends the back-off, for a last attempt to deliver the buffer.
    pub fn retry_now(&mut self) {
        self.retry_at = Duration::ZERO;
        self.backoff = self.timing.min_backoff;
    }

    /// Ends the session cleanly.
    pub fn disconnect(mut self) {
        let mut packet = BytesMut::new();
        if self.is_connected() && v4::Disconnect.write(&mut packet).is_ok() {
            // The connection ends either way.
            let _ = self.link.send(&packet);
        }
    }

    /// Returns the time of the next attempt, ping or timeout. A link that is being opened has its own timers.
    fn next_timer(&self, now: Duration) -> Option<Duration> {
        let retry = (now < self.retry_at).then_some(self.retry_at);
        let ping = self.is_connected().then(|| self.ping_time());
        [retry, ping, self.session.deadline].into_iter().flatten().min()
    }

    /// Returns the time of the next ping, which also distinguishes a late acknowledgement from a dead link.
    fn ping_time(&self) -> Duration {
        let idle = self.session.last_sent + self.timing.keep_alive / 2;
        let deadline =
            self.session.deadline.filter(|&deadline| !self.session.is_pinging && deadline < self.last_deadline());
        deadline.map_or(idle, |deadline| idle.min(deadline.saturating_sub(self.timing.response_timeout / 2)))
    }

    /// Returns the time beyond which responses to pings do not extend the deadline.
    fn last_deadline(&self) -> Duration {
        self.session.waiting_since + ACKNOWLEDGEMENT_TIMEOUTS * self.timing.response_timeout
    }

    fn password(&self) -> Result<String, Error> {
        let Some(path) = &self.password_file else { return Ok(self.options.password.clone()) };

        let text = std::fs::read_to_string(path).map_err(|error| Error::Password(error.kind()))?;
        if text.len() > u16::MAX.into() {
            return Err(Error::Password(std::io::ErrorKind::FileTooLarge));
        }
        Ok(trim(&text).to_owned())
    }

    fn exchange(&mut self, now: Duration, messages: &mut Vec<Publish>) -> Result<(), Error> {
        if !self.link.open(now)? {
            return Ok(());
        }

        self.session.received.extend_from_slice(&self.link.receive()?);
        while let Some(packet) = self.session.next_packet()? {
            match packet {
                Packet::Publish(message) if self.is_connected() => messages.push(message),
                packet => self.process_acknowledgement(packet, now)?,
            }
        }
        if self.session.deadline.is_some_and(|deadline| now >= deadline) {
            return Err(Error::Timeout);
        }

        let packets = self.next_packets(now)?;
        if !packets.is_empty() {
            self.session.last_sent = now;
            if self.session.deadline.is_none() {
                self.session.deadline = Some(now + self.timing.response_timeout);
                self.session.waiting_since = now;
            }
            self.link.send(&packets)?;
        }
        Ok(())
    }

    fn process_acknowledgement(&mut self, packet: Packet, now: Duration) -> Result<(), Error> {
        match (self.session.phase, packet) {
            (Phase::AwaitingConnAck, Packet::ConnAck(ack)) if ack.code == ConnectReturnCode::Success => {
                info!("broker: connected");
                self.session.phase = Phase::Connected;
                self.logged = None;
            }
            (Phase::AwaitingConnAck, Packet::ConnAck(ack)) => return Err(Error::Refused(ack.code)),
            (Phase::Connected, Packet::PubAck(ack)) => {
                self.buffer.acknowledge(ack.pkid);
                self.is_stuck = false;
                self.closures = 0;
                self.backoff = self.timing.min_backoff;
            }
            (Phase::Connected, Packet::SubAck(ack)) if ack.return_codes.contains(&SubscribeReasonCode::Failure) => {
                warn!("broker: the subscription to write commands was refused; check the broker's access rules");
            }
            (Phase::Connected, Packet::SubAck(_)) => info!("broker: subscribed to write commands"),
            // A broker that responds only to pings must still run into the deadline.
            (Phase::Connected, Packet::PingResp) if self.buffer.has_in_flight() => {
                if std::mem::take(&mut self.session.is_pinging) {
                    self.session.deadline = Some(self.last_deadline().min(now + self.timing.response_timeout));
                }
                return Ok(());
            }
            (Phase::Connected, Packet::PingResp) => {
                self.session.is_pinging = false;
                self.backoff = self.timing.min_backoff;
            }
            _ => return Err(Error::Protocol),
        }

        self.session.waiting_since = now;
        self.session.deadline = self.buffer.has_in_flight().then_some(now + self.timing.response_timeout);
        Ok(())
    }

    fn next_packets(&mut self, now: Duration) -> Result<BytesMut, Error> {
        let mut packets = BytesMut::new();
        if self.session.phase == Phase::Opening {
            let Options { client_id, username, .. } = &self.options;
            let password = &self.password()?;
            let login = (!username.is_empty()).then(|| v4::Login::new(username, password));
            let keep_alive = self.timing.keep_alive.as_secs() as u16;
            v4::Connect { keep_alive, clean_session: true, login, ..v4::Connect::new(client_id) }
                .write(&mut packets)?;
            self.session.phase = Phase::AwaitingConnAck;
        }
        if !self.is_connected() {
            return Ok(packets);
        }

        if let Some(filter) = self.filter.as_ref().filter(|_| !self.session.is_subscribed) {
            v4::Subscribe { pkid: SUBSCRIBE_ID, ..v4::Subscribe::new(filter, QoS::AtMostOnce) }.write(&mut packets)?;
            self.session.is_subscribed = true;
        }
        while let Some(message) = self.buffer.next_unsent() {
            message.write(&mut packets)?;
        }
        if (packets.is_empty() || self.session.deadline.is_some()) && now >= self.ping_time() {
            self.session.is_pinging = true;
            v4::PingReq.write(&mut packets)?;
        }
        Ok(packets)
    }
}

impl Session {
    fn next_packet(&mut self) -> Result<Option<Packet>, Error> {
        loop {
            let skipped = self.skip.min(self.received.len());
            self.received.advance(skipped);
            self.skip -= skipped;

            match v4::read(&mut self.received, MAX_PACKET) {
                Err(mqttbytes::Error::InsufficientBytes(_)) => return Ok(None),
                // Reconnecting would not help, because a retained message arrives again on each connection.
                Err(mqttbytes::Error::PayloadSizeLimitExceeded(length)) => {
                    warn!("broker: ignoring a message of {length} bytes; a command may have at most {MAX_PACKET}");
                    let header = 2 + self.received[1..].iter().take_while(|&&byte| byte >= 0x80).count();
                    self.skip = header + length;
                }
                packet => return Ok(Some(packet?)),
            }
        }
    }
}

/// Removes the byte order mark and the line break that an editor adds. Spaces may belong to a password.
pub(crate) fn trim(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n'])
}
