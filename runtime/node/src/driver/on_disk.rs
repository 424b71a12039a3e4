//! Measures the disk usage of pods and enforces their ephemeral storage limits (RES-06).

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use husk_core::Input;
use husk_core::eviction::StorageLimits;
use husk_core::io::PodUid;
use tokio::time::{Interval, MissedTickBehavior};

use super::{Answer, Driver};
use crate::pod::directory::pod_folder;
use crate::volumes::DiskUse;

/// Interval at which pods with a storage limit are measured. It matches the kubelet's period.
const PERIOD: Duration = Duration::from_secs(10);
/// Spend at most 1/50 of the time on measuring disk usage, because counting many files on flash is slow.
const SHARE: u32 = 50;

/// The disk usage of a pod.
#[derive(Default)]
pub(super) struct OnDisk {
    /// The pod's total usage.
    pub(super) total: DiskUse,
    /// The part of the total in the root directory of each running container.
    pub(super) containers: Vec<(String, DiskUse)>,
}

/// The directories that count towards a pod's disk usage.
pub(super) struct Places {
    pub(super) folder: PathBuf,
    pub(super) containers: Vec<(String, Vec<PathBuf>)>,
}

/// Tracks whether a measurement, or the pause after it, is in progress. It is released however the measuring task ends.
#[derive(Default)]
pub(super) struct Measuring(Weak<()>);

/// Returns the timer for the storage limit checks.
pub(super) fn looks() -> Interval {
    let mut looks = tokio::time::interval(PERIOD);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    looks
}

impl Driver {
    /// Returns the directories of these pods. Pods that are not set up are included, because their files from a
    /// previous run remain.
    pub(super) fn places<'a>(&self, pods: impl Iterator<Item = &'a PodUid>) -> HashMap<PodUid, Places> {
        let of = |pod: &PodUid| {
            let folder = pod_folder(&self.config.data_dir, pod);
            (pod.clone(), Places { folder, containers: Vec::new() })
        };
        let mut places: HashMap<PodUid, Places> = pods.map(of).collect();
        for (instance, container) in self.running() {
            if let Some(places) = places.get_mut(&instance.pod) {
                places.containers.push((instance.container.to_string(), container.folders().to_vec()));
            }
        }
        places
    }

    /// Measures the pods that have storage limits in the background, and terminates those that exceed them.
    pub(super) fn hold_to_storage_limits(&mut self) {
        let limits = |pod: &PodUid| {
            let spec = self.node.spec(pod)?;
            // As upstream, pods that are exempt from eviction are exempt from this too.
            let is_bound = !spec.has_critical_priority() && self.pods.get(pod)?.file().is_none();
            is_bound.then(|| StorageLimits::of(spec))?
        };
        let limited: HashMap<PodUid, StorageLimits> =
            self.pods.keys().filter_map(|pod| Some((pod.clone(), limits(pod)?))).collect();
        if limited.is_empty() || self.measuring.0.strong_count() > 0 {
            return;
        }
        let measuring = Arc::new(());
        self.measuring.0 = Arc::downgrade(&measuring);
        let (places, answer) = (self.places(limited.keys()), self.answer.clone());
        let measure = move || {
            let began = Instant::now();
            for (pod, places) in places {
                let used = places.measure();
                let containers = used.containers.iter().map(|(name, used)| (name.as_str(), used.bytes));
                let exceeded = limited.get(&pod).and_then(|limits| limits.exceeded(used.total.bytes, containers));
                if let Some(message) = exceeded {
                    // If the driver is gone, so are its pods.
                    let _ = answer.send(Answer::Fact(Input::LimitExceeded { pod, message }));
                }
            }
            began.elapsed()
        };
        husk_engine::task::spawn(async move {
            let took = husk_engine::task::spawn_blocking(measure).await.unwrap_or_default();
            tokio::time::sleep(took * SHARE).await;
            drop(measuring);
        });
    }
}

impl Places {
    /// Measures the directories. The time it takes is proportional to the number of files.
    pub(super) fn measure(self) -> OnDisk {
        let mut on_disk = OnDisk { total: DiskUse::of(&self.folder), containers: Vec::new() };
        for (name, folders) in self.containers {
            let mut root = DiskUse::default();
            folders.iter().for_each(|folder| root += DiskUse::of(folder));
            on_disk.total += root;
            on_disk.containers.push((name, root));
        }
        on_disk
    }
}
