//! The clocks and links of the node, which the simulation replaces.

use std::io;
use std::time::{Duration, Instant, UNIX_EPOCH};

use guest_support::net;
use mqtt_client::link::{Link, TcpLink, Wakeup};

use crate::map::Endpoint;
use crate::serial::SerialLink;

pub(crate) trait Host {
    /// Returns the monotonic time since the container's start.
    fn uptime(&self) -> Duration;

    /// Returns the time since the Unix epoch.
    fn wall(&self) -> Duration;

    /// Returns a link that is not open yet.
    fn link(&self, endpoint: &Endpoint) -> Box<dyn Link>;

    /// Blocks until a condition is met or a stop signal arrives.
    fn wait(&self, wakeup: &Wakeup) -> io::Result<()>;
}

pub(crate) struct Node {
    pub(crate) started: Instant,
}

impl Host for Node {
    fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    fn wall(&self) -> Duration {
        UNIX_EPOCH.elapsed().unwrap_or_default()
    }

    fn link(&self, endpoint: &Endpoint) -> Box<dyn Link> {
        match endpoint {
            Endpoint::Serial(name) => Box::new(SerialLink::new(name)),
            Endpoint::Tcp(address) | Endpoint::RtuOverTcp(address) => Box::new(TcpLink::new(address.clone())),
        }
    }

    fn wait(&self, wakeup: &Wakeup) -> io::Result<()> {
        net::wait_or_stop(&wakeup.descriptors, wakeup.timeout)
    }
}
