//! Tests of the whole bridge in virtual time, with a simulated disk, link and broker.

mod clouds;
mod commands;
mod commits;
mod field;
mod idle;
mod local;
mod logins;
mod parking;
mod upstream;

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use mqtt_proto::v3::{Connack, Connect, ConnectReturnCode, Packet, Publish, Suback, Subscribe};
use mqtt_proto::{Pid, QoS, QosPid};

use crate::bridge::{Bridge, Storage};
use crate::budget::Budget;
use crate::local::ConnectionId;
use crate::message::Message;
use crate::queue::simulated::SimulatedDisk;
use crate::settings::tests::settings;
use crate::upstream::Failure;
use crate::wire::Wire;

const TICK: Duration = Duration::from_millis(250);

/// Returns a message whose payload is a number, padded to `size` bytes.
pub(crate) fn reading(number: u32, size: usize) -> Message {
    let mut payload = vec![0; size];
    payload[..4].copy_from_slice(&number.to_be_bytes());
    Message { topic: "meter".try_into().unwrap(), payload: payload.into(), retain: false }
}

pub(crate) fn number(message: &Message) -> u32 {
    u32::from_be_bytes(*message.payload.first_chunk().unwrap())
}

fn on(topic: &str, number: u32, size: usize) -> Message {
    Message { topic: topic.try_into().unwrap(), ..reading(number, size) }
}

fn retained(message: Message) -> Message {
    Message { retain: true, ..message }
}

fn persistent(name: &str) -> Connect {
    Connect { clean_session: false, ..Connect::new(name.into(), 0) }
}

fn storage(disks: &[SimulatedDisk; 3]) -> Storage {
    let [queue, parked, snapshots] = disks.clone();
    Storage {
        queue: Box::new(queue),
        parked: Box::new(parked),
        refused: None,
        snapshots: Rc::new(snapshots),
        obsolete_filters: Vec::new(),
    }
}

fn pid(value: u16) -> Pid {
    value.try_into().unwrap()
}

fn qos1(value: u16) -> QosPid {
    QosPid::Level1(pid(value))
}

/// The simulated broker's reaction to a message.
enum Verdict {
    Accept,
    Close,
    Ignore,
}

struct Rig {
    bridge: Bridge,
    disks: [SimulatedDisk; 3],
    now: Duration,
    is_reachable: bool,
    /// Bytes per tick towards the broker, behind a buffer of unlimited size.
    link_speed: usize,
    link: Vec<u8>,
    broker: Wire,
    broker_timeout: Duration,
    last_packet_at: Duration,
    verdict: Box<dyn FnMut(&Message) -> Verdict>,
    delivered: Vec<u32>,
    acks_at_broker: Vec<u16>,
    /// The step of the simulation, which is also the round trip.
    tick: Duration,
    /// Age at which the link drops a connection.
    lifetime: Duration,
    opened_at: Duration,
    /// The inverse of the broker's rate limit.
    message_cost: Duration,
    beyond_quota: Verdict,
    quota: Budget,
    ack_delay: Duration,
    delayed_acks: VecDeque<(Duration, Pid)>,
    retained: Option<Message>,
    connects: Vec<Connect>,
    publishes: Vec<Publish>,
}

impl Rig {
    fn new(variables: &[(&str, &str)]) -> Self {
        Self::with_disks(variables, Default::default())
    }

    fn with_disks(variables: &[(&str, &str)], disks: [SimulatedDisk; 3]) -> Self {
        Self {
            bridge: Bridge::open(Rc::new(settings(variables).unwrap()), storage(&disks), 1).unwrap(),
            disks,
            now: Duration::ZERO,
            is_reachable: true,
            link_speed: usize::MAX,
            link: Vec::new(),
            broker: Wire::default(),
            broker_timeout: Duration::MAX,
            last_packet_at: Duration::ZERO,
            verdict: Box::new(|_| Verdict::Accept),
            delivered: Vec::new(),
            acks_at_broker: Vec::new(),
            tick: TICK,
            lifetime: Duration::MAX,
            opened_at: Duration::ZERO,
            message_cost: Duration::ZERO,
            beyond_quota: Verdict::Ignore,
            quota: Budget::new(Duration::from_secs(1)),
            ack_delay: Duration::ZERO,
            delayed_acks: VecDeque::new(),
            retained: None,
            connects: Vec::new(),
            publishes: Vec::new(),
        }
    }

    fn run(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            self.step();
        }
    }

    fn step(&mut self) {
        let end = self.now + self.tick;
        while let Some(time) = self.bridge.upstream.next_send().filter(|time| *time < end) {
            self.bridge.poll(time.max(self.now));
        }
        self.now = end;

        let result = self.serve_uplink();
        if !self.broker.output.is_empty() {
            self.bridge.receive_upstream(&std::mem::take(&mut self.broker.output), self.now);
        }
        if let Err(failure) = result {
            self.bridge.upstream_failed(&failure, self.now);
        }
        self.bridge.poll(self.now);
    }

    /// Cuts the power, and starts the bridge again with a new clock.
    fn cut_power(&mut self, seed: u64) {
        self.disks.iter().for_each(|disk| disk.cut_power(&mut fastrand::Rng::with_seed(seed)));
        self.bridge = Bridge::open(self.bridge.settings.clone(), storage(&self.disks), seed).unwrap();
        self.now = Duration::ZERO;
        self.quota = Budget::new(Duration::from_secs(1));
    }

    fn push(&mut self, message: Message) {
        self.bridge.queue.push(message, self.now);
    }

    fn undelivered(&self) -> u64 {
        self.bridge.queue.len() + self.bridge.parked().len()
    }

    fn serve_uplink(&mut self) -> Result<(), Failure> {
        if self.bridge.upstream.should_dial(self.now) {
            self.bridge.upstream.open(self.now);
            self.opened_at = self.now;
            self.delayed_acks.clear();
            self.link.clear();
            self.broker = Wire::default();
            self.last_packet_at = self.now;
        }

        let Some(wire) = self.bridge.upstream.wire() else { return Ok(()) };
        if !self.is_reachable || (self.link_speed > 0 && self.now - self.last_packet_at > self.broker_timeout) {
            return Err(Failure::Closed);
        }
        if self.now - self.opened_at > self.lifetime {
            return Err(Failure::Closed);
        }
        while let Some((_, pid)) = self.delayed_acks.pop_front_if(|(due, _)| *due <= self.now) {
            self.broker.send(Packet::Puback(pid));
        }

        self.link.append(&mut wire.output);
        self.broker.receive(self.link.drain(..self.link_speed.min(self.link.len())).as_slice());

        while let Some(packet) = self.broker.decode(usize::MAX).unwrap() {
            self.last_packet_at = self.now;
            self.respond(packet)?;
        }
        Ok(())
    }

    fn respond(&mut self, packet: Packet) -> Result<(), Failure> {
        match packet {
            Packet::Connect(connect) => {
                self.broker_timeout = Duration::from_millis(1500) * connect.keep_alive.into();
                self.connects.push(connect);
                self.broker.send(Connack::new(false, ConnectReturnCode::Accepted));
            }
            Packet::Pingreq => self.broker.send(Packet::Pingresp),
            Packet::Subscribe(request) => {
                assert!(request.topics.len() <= 8);
                self.broker.send(Suback::new(request.pid, vec![QoS::Level1.into(); request.topics.len()]));
                if let Some(message) = self.retained.clone() {
                    self.broker.send(retained(message).to_publish(QosPid::Level0));
                }
            }
            Packet::Puback(pid) => self.acks_at_broker.push(pid.value()),
            Packet::Publish(publish) => self.handle_publish(publish)?,
            Packet::Disconnect => return Err(Failure::Closed),
            other => panic!("unexpected {other:?}"),
        }
        Ok(())
    }

    fn handle_publish(&mut self, publish: Publish) -> Result<(), Failure> {
        let pid = publish.qos_pid.pid().unwrap();
        self.publishes.push(publish.clone());
        if self.now < self.quota.available_at() {
            return if let Verdict::Close = self.beyond_quota { Err(Failure::Closed) } else { Ok(()) };
        }
        self.quota.spend(self.message_cost, self.now);

        let message = publish.into();
        match (self.verdict)(&message) {
            Verdict::Accept if self.ack_delay.is_zero() => self.broker.send(Packet::Puback(pid)),
            Verdict::Accept => self.delayed_acks.push_back((self.now + self.ack_delay, pid)),
            Verdict::Close => return Err(Failure::Closed),
            Verdict::Ignore => return Ok(()),
        }
        self.delivered.push(number(&message));
        Ok(())
    }

    /// Returns the delivered readings without duplicates, in the order of their first arrival.
    fn first_arrivals(&self) -> Vec<u32> {
        let mut seen = std::collections::BTreeSet::new();
        self.delivered.iter().copied().filter(|number| seen.insert(*number)).collect()
    }

    /// Queues one reading of each size, numbered from 0.
    fn enqueue(&mut self, sizes: &[usize]) {
        sizes.iter().zip(0..).for_each(|(size, number)| self.bridge.queue.push(reading(number, *size), self.now));
    }

    fn connect_with(&mut self, connect: Connect) -> ConnectionId {
        let id = self.bridge.local.accept(self.now).unwrap();
        self.send(id, connect);
        id
    }

    fn connect(&mut self) -> ConnectionId {
        let id = self.connect_with(Connect::new("".into(), 0));
        assert_eq!(self.read(id), [Connack::new(false, ConnectReturnCode::Accepted).into()]);
        id
    }

    fn subscribe(&mut self, id: ConnectionId, filter: &str) {
        self.send(id, Subscribe::new(pid(1), vec![(filter.try_into().unwrap(), QoS::Level2)]));
        assert_eq!(self.read(id).pop(), Some(Suback::new(pid(1), vec![QoS::Level1.into()]).into()));
    }

    fn send(&mut self, id: ConnectionId, packet: impl Into<Packet>) {
        self.send_bytes(id, packet.into().encode().unwrap().as_ref());
    }

    fn send_bytes(&mut self, id: ConnectionId, bytes: &[u8]) {
        self.bridge.local.receive(id, bytes, &mut self.bridge.queue, self.now);
    }

    fn read(&mut self, id: ConnectionId) -> Vec<Packet> {
        let mut wire = Wire::default();
        wire.receive(&std::mem::take(&mut self.bridge.local.clients.get_mut(&id).unwrap().wire.output));
        std::iter::from_fn(|| wire.decode(usize::MAX).unwrap()).collect()
    }

    fn is_open(&self, id: ConnectionId) -> bool {
        self.bridge.local.clients.contains_key(&id)
    }
}
