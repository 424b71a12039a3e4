//! Detects a full data disk, which the node reports as `DiskPressure` even without an eviction threshold.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use husk_core::eviction::Signal;
use husk_node::host::clock::Clock;
use husk_node::host::machine;
use husk_store::Store;

use crate::health::Health;
use crate::node_events::NodeEvent;

/// The disk counts as full with fewer available bytes than this.
const MIN_AVAILABLE_BYTES: u64 = 256 << 10;

/// Tracks whether the disk of the data directory is full.
pub(crate) struct DiskMonitor {
    data_dir: PathBuf,
    health: Arc<Health>,
    store: Weak<Store>,
    clock: Clock,
    is_full: AtomicBool,
    has_polled: AtomicBool,
}

impl DiskMonitor {
    pub(crate) fn new(data_dir: PathBuf, health: Arc<Health>, store: &Arc<Store>, clock: Clock) -> Self {
        // The Node is reported before the first poll.
        let is_full = AtomicBool::new(has_no_space(&data_dir));
        Self { data_dir, health, store: Arc::downgrade(store), clock, is_full, has_polled: AtomicBool::new(false) }
    }

    /// Returns the result of the last [`poll`](Self::poll).
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Resolves when a write to the store fails for lack of space.
    pub(crate) async fn write_refused(&self) {
        self.health.store.disk_filled.notified().await;
    }

    /// Checks the disk and the store, and returns the node events for what has changed.
    pub(crate) async fn poll(&self) -> Vec<NodeEvent> {
        let mut events = Vec::from_iter(self.health.store.take_event(&self.data_dir));
        if self.health.store.is_full() {
            // A test write clears the failure once there is space. The outcome is in `health`.
            let _ = self.health.check_store(self.store.clone(), self.clock).await;
        }
        let is_full = self.health.store.is_full() || has_no_space(&self.data_dir);
        let is_first = !self.has_polled.swap(true, Ordering::Relaxed);
        if self.is_full.swap(is_full, Ordering::Relaxed) != is_full || (is_first && is_full) {
            events.push(self.event(is_full));
        }
        events
    }

    fn event(&self, is_full: bool) -> NodeEvent {
        let disk = format!("The disk of {}", self.data_dir.display());
        if is_full {
            let message = format!("{disk} is full: containers cannot start; delete pods or files to free space");
            tracing::warn!("{message}");
            NodeEvent::warning("DiskFull", message)
        } else {
            let message = format!("{disk} has free space again");
            tracing::info!("{message}");
            NodeEvent::normal("DiskAvailable", message)
        }
    }
}

fn has_no_space(dir: &Path) -> bool {
    let disk = machine::observe_disk(dir);
    let is_below = |signal, minimum| {
        disk.get(&signal).copied().flatten().is_some_and(|left| left.capacity > 0 && left.available < minimum)
    };
    is_below(Signal::NodefsAvailable, MIN_AVAILABLE_BYTES) || is_below(Signal::NodefsInodesFree, 1)
}
