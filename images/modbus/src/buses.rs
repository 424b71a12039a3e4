//! All buses of the container, each with the link that its endpoint needs.

use std::rc::Rc;

use mqtt_client::link::Wakeup;

use crate::bus::{Bus, Event, Poller};
use crate::host::Host;
use crate::map::{Endpoint, Map};

pub(crate) struct Buses {
    host: Rc<dyn Host>,
    buses: Vec<Bus>,
    /// Whether the buses emit [`Event::Trace`].
    pub(crate) is_traced: bool,
}

impl Buses {
    pub(crate) fn new(host: Rc<dyn Host>) -> Self {
        Self { host, buses: Vec::new(), is_traced: false }
    }

    /// Returns the bus of an endpoint. It is created on demand, and closed when it has nothing to do.
    pub(crate) fn get(&mut self, endpoint: &Endpoint) -> &mut Bus {
        let index = self.buses.iter().position(|bus| bus.endpoint == *endpoint).unwrap_or_else(|| {
            self.buses.push(Bus::new(endpoint.clone(), self.host.link(endpoint)));
            self.buses.len() - 1
        });
        &mut self.buses[index]
    }

    pub(crate) fn configure(&mut self, map: &Map) {
        for device in map {
            self.get(&device.endpoint);
        }
        self.buses.iter_mut().for_each(|bus| bus.configure(map));
    }

    /// Makes progress without blocking.
    pub(crate) fn advance(&mut self, wakeup: &mut Wakeup) -> Vec<(Endpoint, Event)> {
        self.buses.retain(|bus| !bus.is_finished());

        let mut events = Vec::new();
        for bus in &mut self.buses {
            bus.is_traced = self.is_traced;
            events
                .extend(bus.advance(self.host.uptime(), wakeup).into_iter().map(|event| (bus.endpoint.clone(), event)));
        }
        events
    }

    pub(crate) fn pollers(&self) -> impl Iterator<Item = &Poller> {
        self.buses.iter().flat_map(Bus::pollers)
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.buses.iter().all(Bus::is_finished)
    }

    pub(crate) fn is_writing(&self) -> bool {
        self.buses.iter().any(Bus::is_writing)
    }
}
