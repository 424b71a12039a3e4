//! A bridge with a simulated disk, link and broker.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use mqtt_proto::v3::{Connack, Connect, ConnectReturnCode, Packet, Publish, Suback};
use mqtt_proto::{Pid, QoS, QosPid};

use crate::bridge::{Bridge, Storage};
use crate::budget::Budget;
use crate::message::Message;
use crate::queue::simulated::SimulatedDisk;
use crate::settings::{SettingError, Settings};
use crate::upstream::Failure;
use crate::wire::Wire;

const TICK: Duration = Duration::from_millis(250);

/// Parses these variables, together with the required ones.
pub(crate) fn settings(variables: &[(&str, &str)]) -> Result<Settings, SettingError> {
    let all = [variables, &[("MQTT_URL", "broker"), ("MQTT_CLIENT_ID", "site")]].concat();
    Settings::parse(&|name| all.iter().find(|(known, _)| *known == name).map(|(_, value)| value.to_string()))
}

pub(crate) fn number(message: &Message) -> u32 {
    u32::from_be_bytes(*message.payload.first_chunk().unwrap())
}

pub(crate) fn retained(message: Message) -> Message {
    Message { retain: true, ..message }
}

pub(crate) fn storage(disks: &[SimulatedDisk; 3]) -> Storage {
    let [queue, parked, snapshots] = disks.clone();
    Storage {
        queue: Box::new(queue),
        parked: Box::new(parked),
        refused: None,
        snapshots: Rc::new(snapshots),
        obsolete_filters: Vec::new(),
    }
}

/// The simulated broker's reaction to a message.
#[cfg_attr(not(test), expect(dead_code, reason = "only the bridge's own tests refuse messages"))]
pub(crate) enum Verdict {
    Accept,
    Close,
    Ignore,
}

pub(crate) struct Rig {
    pub(crate) bridge: Bridge,
    pub(crate) disks: [SimulatedDisk; 3],
    pub(crate) now: Duration,
    pub(crate) restarts: u32,
    pub(crate) is_reachable: bool,
    /// Bytes per tick towards the broker, behind a buffer of unlimited size.
    pub(crate) link_speed: usize,
    link: Vec<u8>,
    pub(crate) broker: Wire,
    broker_timeout: Duration,
    last_packet_at: Duration,
    pub(crate) verdict: Box<dyn FnMut(&Message) -> Verdict>,
    pub(crate) delivered: Vec<u32>,
    pub(crate) acks_at_broker: Vec<u16>,
    /// The step of the simulation, which is also the round trip.
    pub(crate) tick: Duration,
    /// Age at which the link drops a connection.
    pub(crate) lifetime: Duration,
    opened_at: Duration,
    /// The inverse of the broker's rate limit.
    pub(crate) message_cost: Duration,
    pub(crate) beyond_quota: Verdict,
    quota: Budget,
    pub(crate) ack_delay: Duration,
    delayed_acks: VecDeque<(Duration, Pid)>,
    pub(crate) retained: Option<Message>,
    pub(crate) connects: Vec<Connect>,
    pub(crate) publishes: Vec<Publish>,
}

impl Rig {
    pub(crate) fn new(variables: &[(&str, &str)]) -> Self {
        Self::with_disks(variables, Default::default())
    }

    pub(crate) fn with_disks(variables: &[(&str, &str)], disks: [SimulatedDisk; 3]) -> Self {
        Self {
            bridge: Bridge::open(Rc::new(settings(variables).unwrap()), storage(&disks), 1).unwrap(),
            disks,
            restarts: 0,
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

    pub(crate) fn step(&mut self) {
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
    pub(crate) fn cut_power(&mut self, seed: u64) {
        self.disks.iter().for_each(|disk| disk.cut_power(&mut fastrand::Rng::with_seed(seed)));
        self.bridge = Bridge::open(self.bridge.settings.clone(), storage(&self.disks), seed).unwrap();
        self.now = Duration::ZERO;
        self.restarts += 1;
        self.quota = Budget::new(Duration::from_secs(1));
    }

    pub(crate) fn undelivered(&self) -> u64 {
        self.bridge.queue.len() + self.bridge.parked().len()
    }

    pub(crate) fn serve_uplink(&mut self) -> Result<(), Failure> {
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
}
