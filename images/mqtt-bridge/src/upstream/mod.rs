//! The client of the upstream broker, without sockets or clocks.

mod connection;
mod failure;
mod refusal;

use std::rc::Rc;
use std::time::Duration;

use husk_guest::{error, info, warn};
use mqtt_proto::v3::{ConnectReturnCode, Packet, Suback, Subscribe, SubscribeReturnCode, Unsubscribe};
use mqtt_proto::{Pid, QoS, TopicFilter};

use self::connection::{Connection, MAX_MESSAGE_PID, Phase};
pub(crate) use self::failure::Failure;
use self::refusal::{Mode, RefusalDetector};
use crate::local::{Delivery, Server};
use crate::message::matches_any;
use crate::queue::{Queue, Record};
use crate::settings::Settings;
use crate::wire::{DecodeError, Skipped, Wire};

const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
/// Age at which a connection resets the back-off even though it has delivered nothing.
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// Speed of the slowest link for which the keep-alive is extended, in bytes per second.
const MIN_LINK_SPEED: u64 = 20;

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) forwarded: u64,
    pub(crate) inbound: u64,
    pub(crate) failures: u64,
    pub(crate) too_large: u64,
}

pub(crate) struct Upstream {
    settings: Rc<Settings>,
    /// Filters of earlier configurations, which the broker's session may still have.
    obsolete_filters: Vec<TopicFilter>,
    connection: Option<Connection>,
    detector: RefusalDetector,
    /// The keep-alive for the next connection. It grows while a message takes longer than that to transmit.
    keep_alive: Duration,
    backoff: Duration,
    retry_at: Duration,
    /// The last logged failure, which is not logged again during the same outage.
    last_failure: String,
    rng: fastrand::Rng,
    pub(crate) counters: Counters,
}

impl Upstream {
    pub(crate) fn new(settings: Rc<Settings>, obsolete_filters: Vec<TopicFilter>, seed: u64) -> Self {
        Self {
            keep_alive: settings.keep_alive,
            settings,
            obsolete_filters,
            connection: None,
            detector: RefusalDetector::default(),
            backoff: Duration::ZERO,
            retry_at: Duration::ZERO,
            last_failure: String::new(),
            rng: fastrand::Rng::with_seed(seed),
            counters: Counters::default(),
        }
    }

    pub(crate) fn should_dial(&self, now: Duration) -> bool {
        self.connection.is_none() && now >= self.retry_at
    }

    /// Returns the time of the next attempt, ping or timeout. It has passed while an attempt is in progress.
    pub(crate) fn next_timer(&self) -> Duration {
        self.connection.as_ref().map_or(self.retry_at, |connection| connection.next_timer(self.settings.keep_alive))
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.phase == Phase::Established)
    }

    /// Returns the buffers of the connection. If there are none, the driver has to close its socket.
    pub(crate) fn wire(&mut self) -> Option<&mut Wire> {
        self.connection.as_mut().map(|connection| &mut connection.wire)
    }

    /// Starts the MQTT handshake on a new socket.
    pub(crate) fn open(&mut self, queue: &Queue, now: Duration) {
        let mode = self.detector.initial_mode(queue.durable_end(), &mut self.rng);
        self.connection = Some(Connection::new(&self.settings, self.keep_alive, mode, now));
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

        let result = self.handle_input(&mut connection, local, now);
        while let Some(record) = connection.take_acknowledged(now) {
            if !matches!(connection.mode, Mode::Control(_)) {
                queue.release(record.sequence);
                self.counters.forwarded += 1;
                self.keep_alive = self.settings.keep_alive;
            }
            self.backoff = Duration::ZERO;
            connection.mode = self.detector.delivered(&record, connection.mode);
        }

        self.connection = Some(connection);
        result
    }

    /// Applies the timeouts, and sends whatever is due.
    pub(crate) fn poll(&mut self, queue: &mut Queue, local: &mut Server, now: Duration) -> Result<(), Failure> {
        let Some(connection) = &mut self.connection else { return Ok(()) };
        connection.check_liveness(self.settings.keep_alive, now)?;
        connection.send_acks();

        if connection.phase == Phase::Established {
            if local.needs_retained && !connection.is_subscribing {
                subscribe(connection, &self.settings.subscribe, local);
            }
            connection.forward(queue, self.settings.max_in_flight, now);
        }
        Ok(())
    }

    /// Ends the connection or the attempt, and schedules the next one. Returns the oldest record if the broker refuses it.
    pub(crate) fn fail(&mut self, failure: &Failure, now: Duration) -> Option<Record> {
        self.counters.failures += 1;
        let text = failure.to_string();
        if text != self.last_failure {
            warn!("broker {}:{}: {text}", self.settings.host, self.settings.port);
            self.last_failure = text;
        }

        let refused = self.connection.take().and_then(|connection| self.diagnose(&connection, failure, now));
        if refused.is_some() {
            self.backoff = Duration::ZERO;
            return refused;
        }

        // The jitter keeps a fleet from reconnecting all at once.
        self.backoff = (self.backoff * 2).max(INITIAL_BACKOFF).min(self.settings.max_backoff);
        self.retry_at = now + self.backoff * self.rng.u32(500..=1000) / 1000;
        None
    }

    /// Adapts the next connection to the way in which one has failed. Returns a record that the broker refuses.
    fn diagnose(&mut self, connection: &Connection, failure: &Failure, now: Duration) -> Option<Record> {
        if connection.received_at - connection.opened_at >= STABLE_AFTER {
            self.backoff = Duration::ZERO;
        }
        if let Failure::Rejected(_) = failure {
            // The broker may limit the keep-alive.
            self.keep_alive = self.settings.keep_alive;
        }

        let Some(record) = connection.oldest_in_flight() else {
            self.detector.link_failed();
            return None;
        };
        if matches!(failure, Failure::Silent) || connection.is_transfer_overdue(now) {
            let longest_transfer = Duration::from_secs(record.message.size() as u64 / MIN_LINK_SPEED);
            self.keep_alive = (connection.keep_alive * 2).min(self.settings.keep_alive + longest_transfer);
            return None;
        }
        self.detector.failed(record, connection.mode).then(|| record.clone())
    }

    fn handle_input(&mut self, connection: &mut Connection, local: &mut Server, now: Duration) -> Result<(), Failure> {
        loop {
            match connection.wire.decode(self.settings.max_packet_size) {
                Ok(Some(packet)) => self.handle_packet(connection, packet, local, now)?,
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
        local: &mut Server,
        now: Duration,
    ) -> Result<(), Failure> {
        match (connection.phase, packet) {
            (Phase::AwaitingConnack, Packet::Connack(connack)) => {
                if connack.code != ConnectReturnCode::Accepted {
                    return Err(Failure::Rejected(connack.code));
                }

                subscribe(connection, &self.settings.subscribe, local);
                if connack.session_present && !self.obsolete_filters.is_empty() {
                    // One attempt only, because a broker may close the connection over a filter that it now forbids.
                    connection.wire.send(Unsubscribe::new(request_pid(2), std::mem::take(&mut self.obsolete_filters)));
                }
                connection.ping(now);
                connection.phase = Phase::AwaitingPing;
            }
            (Phase::AwaitingConnack, _) => return Err(Failure::UnexpectedPacket),
            (phase, Packet::Pingresp) => {
                if phase == Phase::AwaitingPing {
                    info!("connected to the broker {}:{}", self.settings.host, self.settings.port);
                    self.last_failure.clear();
                }
                connection.phase = Phase::Established;
                connection.ping_responses += 1;
            }
            (_, Packet::Puback(pid)) => connection.mark_acknowledged(pid),
            (_, Packet::Publish(publish)) if publish.qos_pid.qos() != QoS::Level2 => {
                let guard = publish.qos_pid.pid().map(|pid| connection.defer_ack(pid));
                self.counters.inbound += 1;
                if matches_any(&self.settings.subscribe, &publish.topic_name) {
                    local.deliver_inbound(Delivery { qos: publish.qos_pid.qos(), message: publish.into(), guard }, now);
                }
            }
            (_, Packet::Suback(suback)) => {
                connection.is_subscribing = false;
                self.log_denied_filters(&suback);
            }
            (_, Packet::Unsuback(_)) => {}
            _ => return Err(Failure::UnexpectedPacket),
        }
        Ok(())
    }

    fn log_denied_filters(&self, suback: &Suback) {
        for (filter, code) in self.settings.subscribe.iter().zip(&suback.topics) {
            if *code == SubscribeReturnCode::Failure {
                error!(
                    "the broker denied the subscription to {filter}; allow it there, or remove it from MQTT_SUBSCRIBE"
                );
            }
        }
    }
}

/// Subscribes to the filters, which also makes the broker send their retained messages.
fn subscribe(connection: &mut Connection, filters: &[TopicFilter], local: &mut Server) {
    local.needs_retained = false;
    if !filters.is_empty() {
        let topics = filters.iter().map(|filter| (filter.clone(), QoS::Level1)).collect();
        connection.wire.send(Subscribe::new(request_pid(1), topics));
        connection.is_subscribing = true;
    }
}

/// Returns a packet identifier that no message uses.
fn request_pid(number: u16) -> Pid {
    Pid::try_from(MAX_MESSAGE_PID + number).expect("not zero")
}
