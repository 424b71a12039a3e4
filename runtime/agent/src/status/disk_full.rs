//! Detects a full data disk, which the node reports as `DiskPressure` even without an eviction threshold, and an
//! unwritable one, which it reports as `ReadonlyFilesystem`.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use husk_core::eviction::Signal;
use husk_node::host::clock::Clock;
use husk_node::host::machine;
use husk_store::Store;
use husk_util::refuses_writes;

use crate::health::Health;
use crate::node_events::NodeEvent;

/// The disk counts as full with fewer available bytes than this.
const MIN_AVAILABLE_BYTES: u64 = 256 << 10;

/// Tracks whether the disk of the data directory is full or unwritable.
pub(crate) struct DiskMonitor {
    data_dir: PathBuf,
    health: Arc<Health>,
    store: Weak<Store>,
    clock: Clock,
    is_full: AtomicBool,
    has_polled: AtomicBool,
    /// Whether writes were failing at the last poll.
    was_failing: AtomicBool,
}

impl DiskMonitor {
    pub(crate) fn new(data_dir: PathBuf, health: Arc<Health>, store: &Arc<Store>, clock: Clock) -> Self {
        // The Node is reported before the first poll.
        let is_full = AtomicBool::new(has_no_space(&data_dir));
        health.is_unwritable.send_replace(refuses_writes(&data_dir));

        Self {
            data_dir,
            health,
            store: Arc::downgrade(store),
            clock,
            is_full,
            has_polled: false.into(),
            was_failing: false.into(),
        }
    }

    /// Returns the result of the last [`poll`](Self::poll).
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Returns the message of the condition `ReadonlyFilesystem`, if the disk was unwritable at the last poll.
    pub(crate) fn write_problem(&self) -> Option<String> {
        self.health.is_unwritable.borrow().then(|| {
            format!(
                "the file system of {} is read-only or fails writes, so no change is stored; remount it, reboot with a \
                 file system check, or replace the disk",
                self.data_dir.display()
            )
        })
    }

    /// Resolves when a write to the store fails for lack of space.
    pub(crate) async fn write_refused(&self) {
        self.health.store.disk_filled.notified().await;
    }

    /// Checks the disk and the store, and returns the node events for what has changed.
    pub(crate) async fn poll(&self) -> Vec<NodeEvent> {
        let is_read_only = refuses_writes(&self.data_dir);
        if is_read_only {
            self.health.store.record_read_only(&self.data_dir);
        }

        let mut events = Vec::from_iter(self.health.store.take_event());
        if !is_read_only {
            // After a failure, a test write shows whether the disk has recovered. The outcome is in `health`.
            let _ = self.health.check_store(self.store.clone(), self.clock).await;
        }

        // A single failed write does not make a condition.
        let is_failing = self.health.store.is_failing();
        let is_unwritable = (self.was_failing.swap(is_failing, Ordering::Relaxed) && is_failing) || is_read_only;
        if *self.health.is_unwritable.borrow() != is_unwritable && self.health.is_unwritable.send_replace(is_unwritable)
        {
            let message = format!("The disk of {} is writable again", self.data_dir.display());
            tracing::info!("{message}");
            events.push(NodeEvent::normal("DiskWritable", message));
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
            let message = format!("{disk} is full: files cannot be written; delete pods or files to free space");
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
