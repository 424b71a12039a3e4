//! Limits the connections whose peers are not authenticated yet.
//!
//! A new connection is always admitted, and displaces one from the address that has the most. Idle connections
//! therefore cannot lock out other peers.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

/// Time in which a peer must authenticate. It allows for a poor network and a slow CPU.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The connections that await authentication, oldest first.
pub(crate) struct PendingConnections {
    limit: usize,
    entries: Mutex<Vec<(IpAddr, oneshot::Sender<()>)>>,
}

/// A connection's place among the [`PendingConnections`]. Dropping it frees the place.
pub(crate) struct Ticket {
    /// The peer's address.
    pub(crate) from: IpAddr,
    displaced: oneshot::Receiver<()>,
    deadline: Instant,
}

impl PendingConnections {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, entries: Mutex::default() }
    }

    /// Admits a connection from an address.
    pub(crate) fn admit(&self, from: IpAddr) -> Ticket {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|(_, sender)| !sender.is_closed());
        if entries.len() >= self.limit {
            let count = |index: &usize| entries.iter().filter(|(address, _)| *address == entries[*index].0).count();
            // Among equal elements `max_by_key` returns the last, which is the oldest in this order.
            if let Some(index) = (0..entries.len()).rev().max_by_key(count) {
                entries.remove(index);
            }
        }
        let (sender, displaced) = oneshot::channel();
        entries.push((from, sender));
        Ticket { from, displaced, deadline: Instant::now() + TIMEOUT }
    }
}

impl Ticket {
    /// Resolves when the connection has timed out or been displaced. It must not be called again afterwards.
    pub(crate) async fn revoked(&mut self) {
        tokio::select! {
            _ = &mut self.displaced => {}
            () = sleep_until(self.deadline) => {}
        }
    }
}
