//! Keeps the images of pods in the store, and collects the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{self, Arc, PoisonError};
use std::time::Duration;

use husk_core::io::PodUid;
use husk_util::run_blocking;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::Images;
use crate::error::StoreError;
use crate::gc::Collected;
use crate::lease::Lease;

/// Maximum time for which a pause holds back the removal of images under disk pressure, and the interval of its checks.
const MAX_PAUSE: Duration = Duration::from_secs(30);
const PAUSE_INTERVAL: Duration = Duration::from_millis(100);

impl Images {
    /// Protects the stored images of a pod from removal, because the pod may be about to start.
    pub fn reserve(&self, pod: &PodUid, names: Vec<String>) {
        if !self.inner.store.folder().exists() {
            return;
        }
        self.reserved().entry(pod.clone()).or_default();
        let (images, pod) = (self.clone(), pod.clone());
        husk_util::task::detach(move || {
            if let Err(error) = images.add_leases(&pod, &names) {
                tracing::warn!("failed to reserve a pod's images: {error}");
            }
        });
    }

    /// Like [`reserve`](Self::reserve), but blocks until the images are protected.
    pub fn reserve_now(&self, pod: &PodUid, names: &[String]) -> Result<(), StoreError> {
        if !self.inner.store.folder().exists() {
            return Ok(());
        }
        self.reserved().entry(pod.clone()).or_default();
        self.add_leases(pod, names)
    }

    fn add_leases(&self, pod: &PodUid, names: &[String]) -> Result<(), StoreError> {
        let leases = self.inner.store.reserve(names)?;

        // The pod may have been released meanwhile. Keep its earlier leases, because those images may still be running.
        if let Some(reserved) = self.reserved().get_mut(pod) {
            for lease in leases {
                if !reserved.iter().any(|known| Arc::ptr_eq(known, &lease)) {
                    reserved.push(lease);
                }
            }
        }
        Ok(())
    }

    /// Pauses garbage collection until all clones of the result are dropped, for a caller that has yet to read its pods.
    pub fn pause_collection(&self) -> Arc<()> {
        self.inner.pause.clone()
    }

    fn is_paused(&self) -> bool {
        Arc::strong_count(&self.inner.pause) > 1
    }

    /// Releases the leases of a pod that has been removed.
    pub fn release(&self, pod: &PodUid) {
        self.reserved().remove(pod);
    }

    fn reserved(&self) -> sync::MutexGuard<'_, BTreeMap<PodUid, Vec<Arc<Lease>>>> {
        self.inner.reserved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs image garbage collection.
    pub async fn collect(&self, wanted: BTreeSet<String>) -> Result<Collected, StoreError> {
        if self.is_paused() {
            return Ok(Collected::default());
        }

        let images = self.clone();
        let collect = move || images.inner.store.collect(&images.settings().config, &wanted);
        match run_blocking(collect).await {
            Ok(collected) => collected,
            Err(panic) => std::panic::resume_unwind(panic.into_panic()),
        }
    }

    /// Removes all unused images under disk pressure. Returns the bytes freed. Blocks on disk I/O.
    pub fn reclaim_unused(&self, wanted: &BTreeSet<String>) -> u64 {
        // Returning early would cause evictions. The wait has a limit, because the pause may be due to the full disk.
        let start = std::time::Instant::now();
        while self.is_paused() && start.elapsed() < MAX_PAUSE {
            std::thread::sleep(PAUSE_INTERVAL);
        }

        match self.inner.store.collect_all(&self.settings().config, wanted) {
            Ok(collected) => collected.freed,
            Err(error) => {
                tracing::warn!("image garbage collection failed: {error}");
                0
            }
        }
    }

    /// Runs image garbage collection and logs the result. On failure, returns the reason and message of a node event.
    pub async fn collect_and_report(&self, wanted: BTreeSet<String>) -> Option<(&'static str, String)> {
        match self.collect(wanted).await {
            Ok(Collected { removed, freed, missing }) => {
                if !removed.is_empty() {
                    tracing::info!(images = removed.len(), bytes = freed, "removed unused images");
                }
                if missing == 0 {
                    return None;
                }
                tracing::warn!(
                    "disk usage exceeds imageGCLowThresholdPercent by {missing} bytes, and no image can be removed"
                );
                // This is the kubelet's message.
                let message = format!(
                    "Failed to garbage collect required amount of images. Attempted to free {} bytes, but only found {freed} bytes eligible to free.",
                    freed.saturating_add(missing)
                );
                Some(("FreeDiskSpaceFailed", message))
            }
            Err(error) => {
                tracing::warn!("image garbage collection failed: {error}");
                Some(("ImageGCFailed", error.to_string()))
            }
        }
    }

    /// Returns the garbage collection interval. The first tick is delayed, because a restarted agent does not know its
    /// pods yet.
    pub fn gc_interval(&self) -> Interval {
        let period = self.settings().config.gc_period.max(Duration::from_millis(1));
        let mut gc_interval = tokio::time::interval_at(Instant::now() + period, period);
        gc_interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        gc_interval
    }
}
