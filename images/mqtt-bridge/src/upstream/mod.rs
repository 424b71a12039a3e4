//! The client of the upstream broker, without sockets or clocks.

mod connection;
mod echo;
mod failure;
mod outbox;
mod pacer;
mod presence;
mod subscriptions;

use std::rc::Rc;
use std::time::Duration;

use guest_support::alarm::Alarm;
use guest_support::duties::State;
use husk_guest::{info, warn};
use mqtt_proto::v3::{Connect, ConnectReturnCode, LastWill, Packet, Publish};
use mqtt_proto::{QoS, QosPid, TopicFilter};

use self::connection::{Connection, Phase, request_pid};
pub(crate) use self::failure::Failure;
use self::outbox::Outbox;
use self::presence::{Presence, status_pid};
use self::subscriptions::Subscriptions;
use crate::backlog::Backlog;
use crate::credentials::Credential;
use crate::local::{Delivery, Server};
use crate::message::Message;
use crate::queue::Queue;
use crate::settings::Settings;
use crate::wire::{DecodeError, Skipped, Wire};

const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
/// Age at which a connection resets the back-off even though it has delivered nothing.
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// Speed of the slowest link for which the keep-alive is extended, in bytes per second.
const MIN_LINK_SPEED: u64 = 20;
/// Time without a response from which the broker counts as failing.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(40);
/// Minimum interval between two checks for a changed user name or password.
const LOGIN_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) inbound: u64,
    pub(crate) failures: u64,
    pub(crate) too_large: u64,
}

pub(crate) struct Upstream {
    settings: Rc<Settings>,
    username: Credential,
    password: Credential,
    connection: Option<Connection>,
    pub(crate) backlog: Backlog,
    outbox: Outbox,
    subscriptions: Subscriptions,
    presence: Presence,
    rejection: Alarm,
    /// The keep-alive for the next connection. It grows while a message takes longer than that to transmit.
    keep_alive: Duration,
    backoff: Duration,
    retry_at: Duration,
    /// The latest failure of the current outage, which is not logged again.
    last_failure: String,
    /// The symptom of that failure.
    symptom: Option<&'static str>,
    /// Whether the broker has rejected the latest attempt.
    pub(crate) is_rejected: bool,
    check_login_at: Duration,
    rng: fastrand::Rng,
    pub(crate) counters: Counters,
}

impl Upstream {
    pub(crate) fn new(settings: Rc<Settings>, backlog: Backlog, obsolete_filters: Vec<TopicFilter>, seed: u64) -> Self {
        Self {
            keep_alive: settings.keep_alive,
            username: settings.username.clone(),
            password: settings.password.clone(),
            connection: None,
            backlog,
            outbox: Outbox::new(settings.clone()),
            subscriptions: Subscriptions::new(settings.topics.remote_filters(), obsolete_filters),
            presence: Presence::new(settings.status.as_ref().map(|status| status.online.clone())),
            settings,
            rejection: Alarm::default(),
            backoff: Duration::ZERO,
            retry_at: Duration::ZERO,
            last_failure: String::new(),
            symptom: None,
            is_rejected: false,
            check_login_at: Duration::ZERO,
            rng: fastrand::Rng::with_seed(seed),
            counters: Counters::default(),
        }
    }

    pub(crate) fn should_dial(&self, now: Duration) -> bool {
        self.connection.is_none() && now >= self.retry_at
    }

    /// Returns the time of the next attempt, ping or timeout. It has passed while an attempt is in progress.
    pub(crate) fn next_timer(&self, queue: &Queue, local: &Server) -> Duration {
        let Some(connection) = &self.connection else { return self.retry_at };
        let liveness = connection.next_timer(self.settings.keep_alive);

        if !self.is_connected() {
            liveness
        } else if self.has_work(queue) {
            Duration::ZERO
        } else {
            liveness.min(self.backlog.next_retry()).min(self.subscriptions.next_timer(local)).min(self.presence.due)
        }
    }

    /// Returns the exact time at which the rate limit allows a waiting message.
    pub(crate) fn next_send(&self) -> Option<Duration> {
        self.outbox.next_send()
    }

    /// Returns whether the broker is connected, and messages are unsent or in flight.
    pub(crate) fn has_work(&self, queue: &Queue) -> bool {
        self.is_connected() && (!self.outbox.is_empty() || self.backlog.has_unsent(queue))
    }

    /// Returns the current limit in messages per second.
    pub(crate) fn rate_limit(&self) -> Option<f64> {
        self.outbox.pacer.rate()
    }

    /// Returns the number of retransmissions.
    pub(crate) fn resent(&self) -> u64 {
        self.outbox.resent
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.phase == Phase::Established)
    }

    /// Returns whether the broker is connected and acknowledges messages.
    pub(crate) fn is_delivering(&self, now: Duration) -> bool {
        self.is_connected() && self.outbox.waiting_since().is_none_or(|since| now - since < UNRESPONSIVE_AFTER)
    }

    /// Returns the state of the duty `broker`.
    pub(crate) fn state(&self, now: Duration) -> State {
        match self.symptom {
            _ if self.is_delivering(now) => State::Ok,
            Some(symptom) => State::Failing(symptom),
            None if self.connection.is_some() => State::Failing("timeout"),
            None => State::Failing("unreachable"),
        }
    }

    /// Returns whether the broker has denied a subscription.
    pub(crate) fn is_denied(&self) -> bool {
        self.subscriptions.is_denied
    }

    /// Returns whether the broker does not acknowledge the message of `MQTT_STATUS_TOPIC`.
    pub(crate) fn is_status_failing(&self) -> bool {
        self.presence.is_failing()
    }

    /// Returns the current failure of the broker, with its remedy.
    pub(crate) fn problem(&self, now: Duration) -> Option<&str> {
        if !self.last_failure.is_empty() {
            Some(&self.last_failure)
        } else if !self.is_connected() {
            Some("no response; check MQTT_URL and the link")
        } else if !self.is_delivering(now) {
            Some("messages are not acknowledged; check the link, and the broker's log and limits")
        } else if self.subscriptions.is_denied {
            Some("a subscription is denied; allow it there, or remove it from MQTT_SUBSCRIBE")
        } else if self.presence.is_failing() {
            Some("the state is not acknowledged; allow MQTT_STATUS_TOPIC there, or set MQTT_STATUS_RETAIN=false")
        } else {
            None
        }
    }

    /// Returns the buffers of the connection. If there are none, the driver has to close its socket.
    pub(crate) fn wire(&mut self) -> Option<&mut Wire> {
        self.connection.as_mut().map(|connection| &mut connection.wire)
    }

    /// Starts the MQTT handshake on a new socket.
    pub(crate) fn open(&mut self, now: Duration) {
        let will = self.settings.status.as_ref().map(|status| status.offline.clone());
        let connect = Connect {
            // With a persistent session, the broker keeps subscribed messages during an outage.
            clean_session: self.subscriptions.is_empty(),
            username: self.username.reload().map(Into::into),
            password: self.password.reload().map(Into::into),
            last_will: will
                .map(|will| LastWill { retain: will.retain, ..LastWill::new(QoS::Level1, will.topic, will.payload) }),
            ..Connect::new(self.settings.client_id.as_str().into(), 0)
        };
        self.connection = Some(Connection::new(connect, self.keep_alive, now));
    }

    /// Sends the last packets of a graceful stop.
    pub(crate) fn disconnect(&mut self) {
        let Some(connection) = &mut self.connection else { return };
        connection.send_acks();

        // DISCONNECT discards the will.
        if let Some(status) = &self.settings.status {
            connection.wire.send(status.offline.to_publish(QosPid::Level1(request_pid(0))));
        }
        connection.wire.send(Packet::Disconnect);
    }

    pub(crate) fn receive(
        &mut self,
        bytes: &[u8],
        queue: &mut Queue,
        local: &mut Server,
        now: Duration,
    ) -> Result<(), Failure> {
        let Some(mut connection) = self.connection.take() else { return Ok(()) };
        connection.received_at = now;
        connection.wire.receive(bytes);

        let result = self.handle_input(&mut connection, queue, local, now);
        self.connection = Some(connection);
        result
    }

    /// Applies the timeouts, and sends whatever is due.
    pub(crate) fn poll(&mut self, queue: &mut Queue, local: &mut Server, now: Duration) -> Result<(), Failure> {
        let Some(connection) = &mut self.connection else { return Ok(()) };
        let is_established = connection.phase == Phase::Established;
        let interval = self.settings.keep_alive;
        let timeout = 2 * if is_established && !self.outbox.is_empty() { connection.keep_alive } else { interval };
        connection.check_liveness(interval, timeout, now)?;
        connection.send_acks();

        // A wrong login must show during the trial of its edit, and not at the next outage.
        if is_established && now >= self.check_login_at {
            self.check_login_at = now + LOGIN_INTERVAL;
            if self.username.has_changed() || self.password.has_changed() {
                return Err(Failure::LoginChanged);
            }
        }

        if is_established {
            self.subscriptions.poll(connection, local, now);
            self.presence.poll(connection, now);
            self.outbox.check_timeouts(connection, &mut self.backlog, now)?;
            self.outbox.send(connection, &mut self.backlog, queue, now);
        }
        Ok(())
    }

    /// Ends the connection or the attempt, and schedules the next one.
    pub(crate) fn fail(&mut self, failure: &Failure, now: Duration) {
        self.counters.failures += 1;
        let text = failure.to_string();
        let message = format_args!("broker {}:{}: {text}", self.settings.host, self.settings.port);
        self.is_rejected = matches!(failure, Failure::Rejected(_));
        let is_raised = self.is_rejected && self.rejection.raise(now, message);
        if !is_raised && text != self.last_failure {
            warn!("{message}");
        }
        self.last_failure = text;
        self.symptom = Some(failure.symptom());

        match self.connection.take() {
            Some(connection) => self.diagnose(&connection, failure, now),
            None => self.backlog.breakers.reset_delays(),
        }
        self.outbox.interrupt();

        // The jitter keeps a fleet from reconnecting all at once.
        self.backoff = (self.backoff * 2).max(INITIAL_BACKOFF).min(self.settings.max_backoff);
        self.retry_at = now + self.backoff * self.rng.u32(500..=1000) / 1000;
    }

    /// Adapts the next connection to the way in which one has failed.
    fn diagnose(&mut self, connection: &Connection, failure: &Failure, now: Duration) {
        if connection.received_at - connection.opened_at >= STABLE_AFTER {
            self.backoff = Duration::ZERO;
        }
        if let Failure::Rejected(_) = failure {
            // The broker may limit the keep-alive.
            self.keep_alive = self.settings.keep_alive;
        }

        if let Failure::Unacknowledged | Failure::LoginChanged = failure {
            return;
        }

        // The broker's timer started at the previous packet, up to one keep-alive before the message.
        if let Some((size, transit)) = self.outbox.in_transit(now)
            && (matches!(failure, Failure::Silent) || transit >= connection.keep_alive / 2)
        {
            let longest_transfer = Duration::from_secs(size as u64 / MIN_LINK_SPEED);
            self.keep_alive = (connection.keep_alive * 2).min(self.settings.keep_alive + longest_transfer);
            if self.keep_alive > connection.keep_alive {
                return;
            }
        }
        if self.outbox.blame(connection, &mut self.backlog, now) {
            self.backoff = Duration::ZERO;
        }
    }

    fn handle_input(
        &mut self,
        connection: &mut Connection,
        queue: &mut Queue,
        local: &mut Server,
        now: Duration,
    ) -> Result<(), Failure> {
        loop {
            match connection.wire.decode(self.settings.max_packet_size) {
                Ok(Some(packet)) => self.handle_packet(connection, packet, queue, local, now)?,
                Ok(None) => return Ok(()),
                Err(error @ DecodeError::TooLarge(_)) => {
                    let Some(Skipped(pid)) = connection.wire.skip_publish()? else { return Ok(()) };
                    warn!("dropped a message from the broker: {error}");
                    self.counters.too_large += 1;

                    // Without an acknowledgement, the broker would send it again on every connection.
                    drop(pid.map(|pid| connection.defer_ack(pid)));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn handle_packet(
        &mut self,
        connection: &mut Connection,
        packet: Packet,
        queue: &mut Queue,
        local: &mut Server,
        now: Duration,
    ) -> Result<(), Failure> {
        match (connection.phase, packet) {
            (Phase::AwaitingConnack, Packet::Connack(connack)) => {
                if connack.code != ConnectReturnCode::Accepted {
                    return Err(Failure::Rejected(connack.code));
                }

                self.subscriptions.subscribe(connection, local, now);
                if connack.session_present {
                    self.subscriptions.remove_obsolete(connection);
                    self.outbox.echoes.resume(now);
                }
                self.presence.connected(connection, now);
                connection.ping(now);
                connection.phase = Phase::AwaitingPing;
            }
            (Phase::AwaitingConnack, _) => return Err(Failure::UnexpectedPacket),
            (phase, Packet::Pingresp) => {
                if phase == Phase::AwaitingPing {
                    info!("connected to the broker {}:{}", self.settings.host, self.settings.port);
                    self.last_failure.clear();
                    self.symptom = None;
                    self.is_rejected = false;
                }
                connection.phase = Phase::Established;
                connection.ping_responses += 1;
                self.outbox.echoes.expire(now);
            }
            (_, Packet::Puback(pid)) if pid == status_pid() => self.presence.acknowledge(),
            (_, Packet::Puback(pid)) => {
                if self.outbox.acknowledge(pid, &mut self.backlog, queue, now) {
                    connection.delivered += 1;
                    self.keep_alive = self.settings.keep_alive;
                    self.backoff = Duration::ZERO;
                }
            }
            (_, Packet::Publish(publish)) if publish.qos_pid.qos() != QoS::Level2 => {
                self.handle_publish(connection, publish, local, now)
            }
            (_, Packet::Suback(suback)) => self.subscriptions.acknowledge(&suback, now),
            (_, Packet::Unsuback(_)) => {}
            _ => return Err(Failure::UnexpectedPacket),
        }
        Ok(())
    }

    fn handle_publish(&mut self, connection: &mut Connection, publish: Publish, local: &mut Server, now: Duration) {
        let Publish { qos_pid, dup, .. } = publish;
        let guard = qos_pid.pid().map(|pid| connection.defer_ack(pid));
        self.counters.inbound += 1;

        // Retained messages follow those that the broker has kept during an outage.
        let remote = Message::from(publish);
        if remote.retain || now - connection.opened_at < STABLE_AFTER {
            self.subscriptions.received(now);
        }

        let Some(topic) = self.settings.topics.to_local(&remote.topic) else { return };
        let delivery = Delivery { guard, ..Delivery::new(Message { topic, ..remote.clone() }, qos_pid.qos()) };
        if remote.retain {
            local.deliver_retained(delivery, &remote.topic);
        } else if self.outbox.echoes.take(&remote, now) {
            local.record_live(&delivery.message, qos_pid.pid());
        } else {
            local.deliver_live(delivery, qos_pid.pid(), dup, now);
        }
    }
}
