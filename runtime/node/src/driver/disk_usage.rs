//! Measures the disk usage of pods and enforces their ephemeral storage limits (RES-06).

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use husk_core::Input;
use husk_core::eviction::StorageLimits;
use husk_core::io::PodUid;

use super::{Driver, TaskResult};
use crate::pod::directory::pod_dir;
use crate::volumes::DiskUsage;

/// Interval at which pods with a storage limit are measured. It matches the kubelet's period.
pub(super) const PERIOD: Duration = Duration::from_secs(10);
/// Spend at most 1/50 of the time on measuring disk usage, because counting many files on flash is slow.
const PAUSE_FACTOR: u32 = 50;

/// The disk usage of a pod.
#[derive(Default)]
pub(super) struct PodDiskUsage {
    /// The pod's total usage.
    pub(super) total: DiskUsage,
    /// The part of the total in the root directory of each running container.
    pub(super) containers: Vec<(String, DiskUsage)>,
}

/// The directories that count towards a pod's disk usage.
pub(super) struct PodDirs {
    pub(super) dir: PathBuf,
    pub(super) containers: Vec<(String, Vec<PathBuf>)>,
}

/// Tracks whether a measurement, or the pause after it, is in progress. It is released however the measuring task ends.
#[derive(Default)]
pub(super) struct Measuring(Weak<()>);

impl Driver {
    /// Returns the directories of these pods. Pods that are not set up are included, because their files from a
    /// previous run remain.
    pub(super) fn pod_dirs<'a>(&self, pods: impl Iterator<Item = &'a PodUid>) -> HashMap<PodUid, PodDirs> {
        let entry = |pod: &PodUid| {
            let dir = pod_dir(&self.config.data_dir, pod);
            (pod.clone(), PodDirs { dir, containers: Vec::new() })
        };
        let mut pod_dirs: HashMap<PodUid, PodDirs> = pods.map(entry).collect();
        for (instance, container) in self.running() {
            if let Some(pod_dirs) = pod_dirs.get_mut(&instance.pod) {
                pod_dirs.containers.push((instance.container.to_string(), container.scratch_paths().to_vec()));
            }
        }
        pod_dirs
    }

    /// Measures the pods that have storage limits in the background, and terminates those that exceed them.
    pub(super) fn enforce_storage_limits(&mut self) {
        self.check_scratch_files();

        let limits = |pod: &PodUid| {
            let spec = self.node.spec(pod)?;
            // As upstream, pods that are exempt from eviction are exempt from this too.
            let is_evictable = !spec.has_critical_priority() && self.pods.get(pod)?.file().is_none();
            is_evictable.then(|| StorageLimits::of(spec))?
        };
        let limited: HashMap<PodUid, StorageLimits> =
            self.pods.keys().filter_map(|pod| Some((pod.clone(), limits(pod)?))).collect();
        if limited.is_empty() || self.measuring.0.strong_count() > 0 {
            return;
        }
        let measuring = Arc::new(());
        self.measuring.0 = Arc::downgrade(&measuring);
        let (pod_dirs, sender) = (self.pod_dirs(limited.keys()), self.result_sender.clone());
        let measure = move || {
            let started = Instant::now();
            for (pod, pod_dirs) in pod_dirs {
                let used = pod_dirs.measure();
                let containers = used.containers.iter().map(|(name, used)| (name.as_str(), used.bytes));
                let exceeded = limited.get(&pod).and_then(|limits| limits.exceeded(used.total.bytes, containers));
                if let Some(message) = exceeded {
                    // If the driver is gone, so are its pods.
                    let _ = sender.send(TaskResult::Input(Input::LimitExceeded { pod, message }));
                }
            }
            started.elapsed()
        };
        husk_util::task::spawn(async move {
            let took = husk_util::task::spawn_blocking(measure).await.unwrap_or_default();
            tokio::time::sleep(took * PAUSE_FACTOR).await;
            drop(measuring);
        });
    }
}

impl PodDirs {
    /// Measures the directories. The time it takes is proportional to the number of files.
    pub(super) fn measure(self) -> PodDiskUsage {
        let mut usage = PodDiskUsage { total: DiskUsage::measure(&self.dir), containers: Vec::new() };
        for (name, dirs) in self.containers {
            let mut root = DiskUsage::default();
            dirs.iter().for_each(|dir| root += DiskUsage::measure(dir));
            usage.total += root;
            usage.containers.push((name, root));
        }
        usage
    }
}
