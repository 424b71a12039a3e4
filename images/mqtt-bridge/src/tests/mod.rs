//! Tests of the whole bridge in virtual time, with a simulated disk, link and broker.

mod alarms;
mod clouds;
mod commands;
mod commits;
mod duties;
mod field;
mod idle;
mod local;
mod logins;
mod parking;
mod upstream;

use std::rc::Rc;
use std::time::Duration;

use mqtt_proto::v3::{Connack, Connect, ConnectReturnCode, Packet, Publish, Suback, Subscribe};
use mqtt_proto::{Pid, QoS, QosPid};

use crate::bridge::{Bridge, Storage};
use crate::local::ConnectionId;
use crate::message::Message;
pub(crate) use crate::simulation::rig::number;
use crate::simulation::rig::{Rig, Verdict, retained, storage};
use crate::upstream::Failure;
use crate::wire::Wire;

/// Returns a message whose payload is a number, padded to `size` bytes.
pub(crate) fn reading(number: u32, size: usize) -> Message {
    let mut payload = vec![0; size];
    payload[..4].copy_from_slice(&number.to_be_bytes());
    Message { topic: "meter".try_into().unwrap(), payload: payload.into(), retain: false }
}

fn on(topic: &str, number: u32, size: usize) -> Message {
    Message { topic: topic.try_into().unwrap(), ..reading(number, size) }
}

fn persistent(name: &str) -> Connect {
    Connect { clean_session: false, ..Connect::new(name.into(), 0) }
}

fn pid(value: u16) -> Pid {
    value.try_into().unwrap()
}

fn qos1(value: u16) -> QosPid {
    QosPid::Level1(pid(value))
}

impl Rig {
    fn run(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            self.step();
        }
    }

    fn push(&mut self, message: Message) {
        self.bridge.queue.push(message, self.now);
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
