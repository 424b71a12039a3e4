//! The table in which a UDP socket remembers its recent peers.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Number of recent peers that a socket remembers at least, in each direction.
const RECENT_PEERS: usize = 256;
/// Time without traffic after which a peer is forgotten. It is the default of Linux's connection tracking.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(120);

/// A map that keeps at least the [`RECENT_PEERS`] keys that were inserted last, and at most twice as many. An entry
/// expires when it has not been used for [`PEER_TIMEOUT`].
#[derive(Debug)]
pub(super) struct Recent<V> {
    current: HashMap<SocketAddr, (V, Instant)>,
    previous: HashMap<SocketAddr, (V, Instant)>,
}

impl<V> Default for Recent<V> {
    fn default() -> Self {
        Self { current: HashMap::new(), previous: HashMap::new() }
    }
}

impl<V> Recent<V> {
    pub(super) fn get(&mut self, peer: &SocketAddr) -> Option<&V> {
        let (value, used) = self.current.get_mut(peer).or_else(|| self.previous.get_mut(peer))?;
        (used.elapsed() < PEER_TIMEOUT).then(|| {
            *used = Instant::now();
            &*value
        })
    }

    pub(super) fn insert(&mut self, peer: SocketAddr, value: V) {
        if self.current.len() >= RECENT_PEERS && !self.current.contains_key(&peer) {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.insert(peer, (value, Instant::now()));
    }

    /// Returns the memory that the tables occupy, in bytes.
    pub(super) fn held_bytes(&self) -> u64 {
        // A hash table has one control byte per bucket, and fills seven eighths of its buckets.
        let buckets = (self.current.capacity() + self.previous.capacity()) * 8 / 7;
        (buckets * (size_of::<(SocketAddr, (V, Instant))>() + 1)) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_follows_the_peers_up_to_a_limit() {
        let mut recent = Recent::default();
        assert_eq!(recent.held_bytes(), 0);
        let peer = |port| SocketAddr::from(([192, 0, 2, 1], port));
        (0..=u16::MAX).for_each(|port| recent.insert(peer(port), peer(port)));
        let minimum = (RECENT_PEERS * 2 * size_of::<SocketAddr>()) as u64;
        assert!((minimum..128 << 10).contains(&recent.held_bytes()), "{}", recent.held_bytes());
        assert!(recent.get(&peer(u16::MAX - 255)).is_some() && recent.get(&peer(0)).is_none());
    }
}
