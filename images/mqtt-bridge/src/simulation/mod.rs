//! The bridge in virtual time, with a simulated disk, link and broker, for the tests of its publishers.

pub(crate) mod rig;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use mqtt_client::link::{Link, LinkError, Wakeup};

use self::rig::{Rig, Verdict};
use crate::local::ConnectionId;
use crate::message::Message;

/// The behaviour of the simulated broker.
#[derive(Clone, Copy, Debug)]
pub enum Broker {
    /// It acknowledges each message at once.
    Prompt,
    /// It acknowledges each message this much later.
    Slow(Duration),
    /// It accepts no connections.
    Absent,
}

/// A bridge and its broker.
pub struct Simulation {
    pub(crate) rig: Rc<RefCell<Rig>>,
    /// The caller's time at the bridge's last start.
    started: Duration,
    arrived: Rc<RefCell<Vec<Message>>>,
    dropped_earlier: u64,
}

impl Simulation {
    /// Starts a bridge with these environment variables, in addition to the required ones.
    pub fn new(variables: &[(&str, &str)]) -> Self {
        let arrived = Rc::<RefCell<Vec<Message>>>::default();
        let sink = arrived.clone();

        let mut rig = Rig::new(variables);
        rig.verdict = Box::new(move |message| {
            sink.borrow_mut().push(message.clone());
            Verdict::Accept
        });
        Self { rig: Rc::new(rig.into()), started: Duration::ZERO, arrived, dropped_earlier: 0 }
    }

    /// Returns a link to the bridge's local port. Dropping it closes its connection.
    pub fn link(&self) -> Box<dyn Link> {
        Box::new(LocalLink { rig: self.rig.clone(), connection: None, unsent: Vec::new() })
    }

    /// Changes the broker's behaviour.
    pub fn set_broker(&mut self, broker: Broker) {
        let mut rig = self.rig.borrow_mut();
        rig.is_reachable = !matches!(broker, Broker::Absent);
        rig.ack_delay = if let Broker::Slow(delay) = broker { delay } else { Duration::ZERO };
    }

    /// Advances to `now` in one round trip, and returns the topics and payloads that have reached the broker.
    pub fn advance(&mut self, now: Duration) -> Vec<(String, Vec<u8>)> {
        let mut rig = self.rig.borrow_mut();
        rig.tick = now - self.started - rig.now;
        rig.step();
        rig.publishes.clear();
        rig.delivered.clear();

        self.arrived.take().into_iter().map(|message| (message.topic.to_string(), message.payload.into())).collect()
    }

    /// Stops the bridge gracefully, and starts it again.
    pub fn restart(&mut self) {
        let now = self.rig.borrow().now;
        self.rig.borrow_mut().bridge.stop(now);
        self.cut_power(0);
    }

    /// Starts the bridge again with only the data that it has synced.
    pub fn cut_power(&mut self, seed: u64) {
        self.dropped_earlier = self.dropped();
        self.started += self.rig.borrow().now;
        self.rig.borrow_mut().cut_power(seed);
    }

    /// Returns the number of messages that the bridge has counted as lost, in all its runs.
    pub fn dropped(&self) -> u64 {
        self.dropped_earlier + self.rig.borrow().bridge.drops().iter().map(|(_, count, _)| count).sum::<u64>()
    }

    /// Returns the number of messages that wait in the bridge.
    pub fn undelivered(&self) -> u64 {
        self.rig.borrow().undelivered()
    }

    /// Returns whether the queue accepts no messages.
    pub fn is_full(&self) -> bool {
        !self.rig.borrow().bridge.queue.has_room()
    }
}

struct LocalLink {
    rig: Rc<RefCell<Rig>>,
    /// The bridge's number of restarts, and the connection within that run.
    connection: Option<(u32, ConnectionId)>,
    unsent: Vec<u8>,
}

impl LocalLink {
    fn id(&self) -> Result<ConnectionId, LinkError> {
        let rig = self.rig.borrow();
        match self.connection {
            Some((restarts, id)) if restarts == rig.restarts && rig.bridge.local.clients.contains_key(&id) => Ok(id),
            _ => Err(LinkError("connection closed by the bridge".into())),
        }
    }
}

impl Link for LocalLink {
    fn open(&mut self, _: Duration) -> Result<bool, LinkError> {
        if self.connection.is_none() {
            let rig = &mut *self.rig.borrow_mut();
            self.connection = rig.bridge.local.accept(rig.now).map(|id| (rig.restarts, id));
        }
        self.id().map(|_| true)
    }

    fn receive(&mut self) -> Result<Vec<u8>, LinkError> {
        self.send(&[])?;

        let id = self.id()?;
        let rig = &mut *self.rig.borrow_mut();
        let client = rig.bridge.local.clients.get_mut(&id).expect("the connection is open");
        client.flushed(rig.now);
        Ok(std::mem::take(&mut client.wire.output))
    }

    fn send(&mut self, bytes: &[u8]) -> Result<(), LinkError> {
        let id = self.id()?;
        self.unsent.extend_from_slice(bytes);

        let Rig { bridge, now, .. } = &mut *self.rig.borrow_mut();
        if !self.unsent.is_empty() && bridge.local.clients[&id].wants_input(bridge.settings.max_packet_size) {
            bridge.local.receive(id, &std::mem::take(&mut self.unsent), &mut bridge.queue, *now);
        }
        Ok(())
    }

    fn close(&mut self) {
        if let Ok(id) = self.id() {
            let Rig { bridge, now, .. } = &mut *self.rig.borrow_mut();
            bridge.local.connection_lost(id, &mut bridge.queue, *now);
        }
        self.connection = None;
        self.unsent.clear();
    }

    fn register(&self, _: &mut Wakeup) {}
}

impl Drop for LocalLink {
    fn drop(&mut self) {
        self.close();
    }
}
