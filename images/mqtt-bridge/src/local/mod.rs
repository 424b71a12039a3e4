//! The MQTT server for local clients, without sockets or clocks.

mod client;
mod retained;
mod session;

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use husk_guest::warn;
use mqtt_proto::v3::{Connack, Connect, ConnectReturnCode, Packet, Publish, Suback, Subscribe, SubscribeReturnCode};
use mqtt_proto::{Error, QoS, QosPid};

use self::client::{Client, Close};
use self::retained::Retained;
pub(crate) use self::session::{AckGuard, Delivery};
use self::session::{MAX_BACKLOG, Session};
use crate::message::{Message, is_portable_topic, matches, matches_any};
use crate::queue::Queue;
use crate::settings::Settings;
use crate::wire::DecodeError;

/// Time after the start during which messages from the broker wait for a subscriber, whose pod may start later.
const STARTUP_GRACE: Duration = Duration::from_secs(60);
const MAX_CLIENT_ID: usize = 256;

pub(crate) type ConnectionId = u64;

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) received: u64,
    pub(crate) client_errors: u64,
    pub(crate) queue_full: u64,
    pub(crate) slow_subscriber: u64,
    pub(crate) no_subscriber: u64,
    pub(crate) retained_full: u64,
}

pub(crate) struct Server {
    settings: Rc<Settings>,
    pub(crate) clients: BTreeMap<ConnectionId, Client>,
    /// Connections that the driver has to close, with their last output.
    pub(crate) closed: Vec<(ConnectionId, Vec<u8>)>,
    last_id: ConnectionId,
    /// Persistent sessions without a connection, oldest first.
    offline: VecDeque<Session>,
    retained: Retained,
    /// Messages from the broker that wait for a subscriber during [`STARTUP_GRACE`].
    unclaimed: Vec<Delivery>,
    unclaimed_bytes: usize,
    /// Whether a new subscription needs the broker's retained messages.
    pub(crate) needs_retained: bool,
    pub(crate) counters: Counters,
}

impl Server {
    pub(crate) fn new(settings: Rc<Settings>) -> Self {
        Self {
            settings,
            clients: BTreeMap::new(),
            closed: Vec::new(),
            last_id: 0,
            offline: VecDeque::new(),
            retained: Retained::default(),
            unclaimed: Vec::new(),
            unclaimed_bytes: 0,
            needs_retained: false,
            counters: Counters::default(),
        }
    }

    /// Registers a new connection, unless there are too many.
    pub(crate) fn accept(&mut self, now: Duration) -> Option<ConnectionId> {
        if self.clients.len() >= self.settings.max_clients {
            warn!("rejected a connection: {} clients are connected; increase MAX_CLIENTS", self.clients.len());
            self.counters.client_errors += 1;
            return None;
        }

        self.last_id += 1;
        self.clients.insert(self.last_id, Client::new(now));
        Some(self.last_id)
    }

    pub(crate) fn receive(&mut self, id: ConnectionId, bytes: &[u8], queue: &mut Queue, now: Duration) {
        self.client(id).wire.receive(bytes);
        if let Err(reason) = self.handle_input(id, queue, now) {
            self.close(id, reason, queue, now);
        }
    }

    pub(crate) fn connection_lost(&mut self, id: ConnectionId, queue: &mut Queue, now: Duration) {
        self.close(id, Close::Lost, queue, now);
    }

    /// Passes a message from the broker to the local subscribers.
    pub(crate) fn deliver_inbound(&mut self, delivery: Delivery, now: Duration) {
        let message = &delivery.message;
        let known = self.retained.get(&message.topic);
        if known == Some(message) {
            // The broker repeats its retained messages after each SUBSCRIBE.
            return;
        }

        // MQTT 3.1.1 clears the retain flag of live messages, so an update looks like any other message.
        let is_retained = message.retain || known.is_some();
        if is_retained {
            self.retained.set(&delivery, &mut self.counters.retained_full);
        }

        let mut sessions = self.clients.values().map(|client| &client.session).chain(&self.offline);
        if is_retained || sessions.any(|session| session.granted_qos(&message.topic).is_some()) {
            self.route(delivery);
        } else if now < STARTUP_GRACE && self.unclaimed_bytes < MAX_BACKLOG {
            self.unclaimed_bytes += message.footprint();
            self.unclaimed.push(delivery);
        } else {
            self.counters.no_subscriber += 1;
        }
    }

    /// Applies the timeouts, and accepts the held messages for which the queue has room.
    pub(crate) fn poll(&mut self, queue: &mut Queue, now: Duration) {
        if now >= STARTUP_GRACE {
            self.counters.no_subscriber += std::mem::take(&mut self.unclaimed).len() as u64;
        }

        let mut ids = Vec::from_iter(self.clients.keys().copied());
        ids.retain(|&id| {
            self.client(id).check_timeouts(now).map_err(|reason| self.close(id, reason, queue, now)).is_ok()
        });

        // The clients take turns, so that one of them cannot use all the room.
        while !ids.is_empty() {
            ids.retain(|&id| self.accept_held(id, queue, now));
        }
    }

    /// Returns the time at which [`Self::poll`] and [`Self::transmit`] are next due without further input.
    pub(crate) fn next_timer(&self, now: Duration) -> Duration {
        let grace = if self.unclaimed.is_empty() { Duration::MAX } else { STARTUP_GRACE };
        self.clients.values().map(|client| client.next_timer(now)).fold(grace, Duration::min)
    }

    pub(crate) fn transmit(&mut self, queue: &Queue, now: Duration) {
        for client in self.clients.values_mut() {
            client.transmit(queue.durable_end(), now);
        }
    }

    fn client(&mut self, id: ConnectionId) -> &mut Client {
        self.clients.get_mut(&id).expect("the connection is open")
    }

    fn handle_input(&mut self, id: ConnectionId, queue: &mut Queue, now: Duration) -> Result<(), Close> {
        let max_size = self.settings.max_packet_size;
        loop {
            let client = self.client(id);
            let packet = match client.wire.decode(max_size) {
                Ok(Some(packet)) => packet,
                Ok(None) => return Ok(()),
                Err(error) => {
                    if let DecodeError::Malformed(Error::UnexpectedProtocol(_) | Error::InvalidProtocol(..)) = error {
                        client.wire.send(Connack::new(false, ConnectReturnCode::UnacceptableProtocolVersion));
                    }
                    return Err(Close::Undecodable(error));
                }
            };

            client.received_at = now;
            self.handle_packet(id, packet, queue, now)?;
        }
    }

    fn handle_packet(
        &mut self,
        id: ConnectionId,
        packet: Packet,
        queue: &mut Queue,
        now: Duration,
    ) -> Result<(), Close> {
        let client = self.client(id);
        match packet {
            Packet::Connect(connect) if !client.is_connected => self.connect(id, connect, queue, now)?,
            _ if !client.is_connected => return Err(Close::UnexpectedPacket),
            Packet::Publish(publish) => self.handle_publish(id, publish, queue, now)?,
            Packet::Puback(pid) => client.session.acknowledge(pid, now),
            Packet::Pubrel(pid) => {
                client.session.unreleased.remove(&pid);
                client.wire.send(Packet::Pubcomp(pid));
            }
            Packet::Subscribe(subscribe) => self.subscribe(id, subscribe),
            Packet::Unsubscribe(request) => {
                request.topics.iter().for_each(|filter| client.session.unsubscribe(filter));
                client.wire.send(Packet::Unsuback(request.pid));
            }
            Packet::Pingreq => client.wire.send(Packet::Pingresp),
            Packet::Disconnect => {
                client.will = None;
                return Err(Close::Disconnected);
            }
            _ => return Err(Close::UnexpectedPacket),
        }
        Ok(())
    }

    fn connect(&mut self, id: ConnectionId, connect: Connect, queue: &mut Queue, now: Duration) -> Result<(), Close> {
        let name = &*connect.client_id;
        if name.len() > MAX_CLIENT_ID || (name.is_empty() && !connect.clean_session) {
            self.client(id).wire.send(Connack::new(false, ConnectReturnCode::IdentifierRejected));
            return Err(Close::InvalidClientId);
        }
        if connect.last_will.as_ref().is_some_and(|will| !is_portable_topic(&will.topic_name)) {
            return Err(Close::InvalidTopic);
        }

        if !name.is_empty()
            && let Some((&previous, _)) = self.clients.iter().find(|(_, client)| client.session.client_id == name)
        {
            self.close(previous, Close::Replaced, queue, now);
        }
        let index = self.offline.iter().position(|session| session.client_id == name);
        let resumed = index.and_then(|index| self.offline.remove(index)).filter(|_| !connect.clean_session);

        if self.clients.len() + self.offline.len() > self.settings.max_clients
            && let Some(oldest) = self.offline.pop_front()
        {
            warn!("discarded the session of {:?}: there are too many sessions; increase MAX_CLIENTS", oldest.client_id);
            self.counters.slow_subscriber += oldest.undelivered();
        }

        let client = self.client(id);
        client.is_connected = true;
        client.keep_alive = Duration::from_secs(connect.keep_alive.into());
        client.will = connect.last_will.map(|will| Delivery {
            message: Message { topic: will.topic_name, payload: will.message, retain: will.retain },
            qos: will.qos,
            guard: None,
        });
        client.wire.send(Connack::new(resumed.is_some(), ConnectReturnCode::Accepted));

        client.session = resumed.unwrap_or_default();
        client.session.client_id = name.into();
        client.session.is_persistent = !connect.clean_session;
        client.session.resume(&mut client.wire, now);
        Ok(())
    }

    fn subscribe(&mut self, id: ConnectionId, request: Subscribe) {
        let client = self.clients.get_mut(&id).expect("the connection is open");
        let mut codes = Vec::new();

        for (filter, qos) in &request.topics {
            let code = client.session.subscribe(filter, *qos);
            codes.push(code);
            if code == SubscribeReturnCode::Failure {
                continue;
            }

            self.needs_retained |= matches_any(&self.settings.subscribe, filter);
            for delivery in self.unclaimed.extract_if(.., |delivery| matches(filter, &delivery.message.topic)) {
                self.unclaimed_bytes -= delivery.message.footprint();
                client.session.offer(&delivery, &mut self.counters.slow_subscriber);
            }
            for delivery in self.retained.matching(filter) {
                client.session.offer(delivery, &mut self.counters.slow_subscriber);
            }
        }

        client.wire.send(Suback::new(request.pid, codes));
    }

    fn handle_publish(
        &mut self,
        id: ConnectionId,
        publish: Publish,
        queue: &mut Queue,
        now: Duration,
    ) -> Result<(), Close> {
        if !is_portable_topic(&publish.topic_name) {
            return Err(Close::InvalidTopic);
        }

        match publish.qos_pid {
            QosPid::Level0 => {
                self.publish(Delivery { message: publish.into(), qos: QoS::Level0, guard: None }, queue, now)
            }
            qos_pid => {
                self.client(id).hold(publish.into(), qos_pid);
                self.accept_held(id, queue, now);
            }
        }
        Ok(())
    }

    /// Accepts a client's oldest held message if possible, and returns whether it did.
    fn accept_held(&mut self, id: ConnectionId, queue: &mut Queue, now: Duration) -> bool {
        let client = self.clients.get_mut(&id).expect("the connection is open");
        let is_forwarded = |message: &Message| matches_any(&self.settings.forward, &message.topic);
        let Some((message, qos_pid)) = client.take_held_if(|message| queue.has_room() || !is_forwarded(message)) else {
            return false;
        };

        let needs_commit = is_forwarded(&message);
        let is_duplicate = matches!(qos_pid, QosPid::Level2(pid) if !client.session.unreleased.insert(pid));
        if !is_duplicate {
            self.publish(Delivery { message, qos: qos_pid.qos(), guard: None }, queue, now);
        }

        // A duplicate waits too, because its original may not be durable yet.
        self.client(id).acknowledge_at(if needs_commit { queue.end() } else { 0 }, qos_pid);
        true
    }

    /// Passes a local client's message to the queue and to the subscribers.
    fn publish(&mut self, mut delivery: Delivery, queue: &mut Queue, now: Duration) {
        self.counters.received += 1;
        if matches_any(&self.settings.forward, &delivery.message.topic) {
            if queue.has_room() {
                queue.push(delivery.message.clone(), now);
            } else {
                self.counters.queue_full += 1;
            }
        }

        if std::mem::take(&mut delivery.message.retain) {
            self.retained.set(&delivery, &mut self.counters.retained_full);
        }
        self.route(delivery);
    }

    fn route(&mut self, mut delivery: Delivery) {
        for client in self.clients.values_mut() {
            client.session.offer(&delivery, &mut self.counters.slow_subscriber);
        }

        if delivery.qos != QoS::Level0 {
            delivery.guard = None;
            for session in &mut self.offline {
                session.offer(&delivery, &mut self.counters.slow_subscriber);
            }
        }
    }

    fn close(&mut self, id: ConnectionId, reason: Close, queue: &mut Queue, now: Duration) {
        let Some(mut client) = self.clients.remove(&id) else { return };
        if !matches!(reason, Close::Disconnected | Close::Lost) {
            warn!("disconnected the client {:?}: {reason}", client.session.client_id);
            self.counters.client_errors += 1;
        }
        self.counters.queue_full += client.held_count();
        self.closed.push((id, client.wire.output));

        if client.session.is_persistent {
            client.session.suspend();
            self.offline.push_back(client.session);
        } else {
            self.counters.slow_subscriber += client.session.undelivered();
        }

        if let Some(will) = client.will {
            self.publish(will, queue, now);
        }
    }
}
