//! Evaluates the eviction thresholds and reports them to the core, which selects the pods to evict (RES-09).
//!
//! The disk is checked in sequential background steps: measure the free space; if it is too low, remove unused images and
//! code and measure again; if it is still too low, measure each pod's usage. A hung disk therefore delays no other check.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use husk_core::Instant;
use husk_core::event::EventKind;
use husk_core::eviction::{
    EvictionConfig, EvictionManager, Observation, Observations, PodUsage, Pressure, Signal, Verdict,
};
use husk_core::io::PodUid;
use husk_core::quantity::{Notation, Quantity};
use husk_core::shortage::{Leftovers, Relief, Shared, Supply, Work, relief};
use husk_engine::StaleCode;

use super::disk_usage::PodDiskUsage;
use super::{Driver, TaskResult};
use crate::host::machine;
use crate::updates::NodeUpdate;
use crate::volumes::DiskUsage;

/// Interval between disk checks, and between the other checks when no pods run. It matches the kubelet's period.
pub(super) const PERIOD: Duration = Duration::from_secs(10);

/// Time for which cleanup and per-pod measurement are skipped after they found no pod to evict. Both cost disk I/O, and
/// whatever fills the disk is not a pod.
const RECLAIM_BACKOFF: Duration = Duration::from_secs(60);

/// The node's pressure state as of the latest checks.
pub(super) struct PressureState {
    eviction_manager: EvictionManager,
    config: EvictionConfig,
    /// The resources for which a pod must be evicted.
    urgent: BTreeSet<Pressure>,
    /// The permit that is held by the disk check in progress.
    permit: Weak<DiskCheckPermit>,
    /// The time at which a complete disk check last found no pod to evict.
    futile_reclaim: Option<Instant>,
    /// The earliest time at which a disk that is nearly full starts the image garbage collector.
    next_collection: Instant,
}

/// The permit for a disk check. At most one exists, and it is released however its holder ends.
pub(super) struct DiskCheckPermit;

/// The result of one step of a disk check.
pub(super) struct DiskCheck {
    /// The time of the oldest measurement in this result.
    at: Instant,
    observations: Observations,
    step: Step,
    permit: Arc<DiskCheckPermit>,
}

/// The last completed step of a disk check.
enum Step {
    /// The free space was measured.
    Measured,
    /// Unused images and code were removed before the measurement.
    Cleaned,
    /// Each pod's usage was also measured.
    PodsMeasured(Vec<(PodUid, PodDiskUsage)>),
}

impl PressureState {
    /// Creates the state without thresholds. No pod is evicted until they are set, when subscribers are ready for the
    /// events.
    pub(super) fn new(now: Instant) -> Self {
        let config = EvictionConfig { thresholds: Vec::new(), ..EvictionConfig::default() };
        Self {
            eviction_manager: EvictionManager::new(config.clone()),
            config,
            urgent: BTreeSet::new(),
            permit: Weak::new(),
            futile_reclaim: None,
            // Restored pods must load their code first.
            next_collection: now + PERIOD,
        }
    }

    /// Returns the supply of a resource, with the state of its signal's thresholds.
    pub(super) fn supply(&self, resource: Shared, signal: Signal, observation: Observation) -> Supply {
        Supply {
            threshold: self.config.reserved(signal, observation.capacity),
            is_exhausted: self.urgent.contains(&signal.pressure()),
            ..Supply::new(resource, observation)
        }
    }

    /// Returns the permit for a disk check, or `None` if a check is in progress.
    fn try_acquire_permit(&mut self) -> Option<Arc<DiskCheckPermit>> {
        if self.permit.strong_count() > 0 {
            return None;
        }
        let permit = Arc::new(DiskCheckPermit);
        self.permit = Arc::downgrade(&permit);
        Some(permit)
    }
}

impl Driver {
    /// Sets the eviction thresholds and checks them immediately.
    pub(super) fn set_evictions(&mut self, config: EvictionConfig) {
        self.pressure.eviction_manager.configure(config.clone());
        self.pressure.config = config;
        self.check_pressure();
    }

    /// Starts a disk check, and checks the other resources.
    pub(super) fn check_pressure(&mut self) {
        self.limit_idle_code();
        self.check_shortages();
        if let Some(permit) = self.pressure.try_acquire_permit() {
            let (at, data_dir) = (self.now(), self.config.data_dir.clone());
            self.spawn_blocking_task(move || {
                TaskResult::DiskMeasured(DiskCheck {
                    at,
                    observations: machine::observe_disk(&data_dir),
                    step: Step::Measured,
                    permit,
                })
            });
        }
    }

    /// Reports a disk measurement to the core, and starts the next step if a pod would otherwise have to be evicted.
    pub(super) fn handle_disk_check(&mut self, check: DiskCheck) {
        let DiskCheck { at, observations, step, permit } = check;
        let verdicts = self.evaluate(at, &observations);
        let is_urgent = verdicts.iter().any(Verdict::is_urgent);
        let before = self.node.last_evicted().cloned();
        for verdict in verdicts {
            let usage = match &step {
                Step::PodsMeasured(pods) if verdict.is_urgent() => Some(usage_of_disk(pods, verdict.pressure())),
                _ => None,
            };
            self.report_verdict(at, &verdict, usage);
        }

        self.shortages.disk.clear();
        for (resource, signal) in [(Shared::Disk, Signal::NodefsAvailable), (Shared::Inodes, Signal::NodefsInodesFree)]
        {
            let observation = observations.get(&signal).copied().flatten();
            self.shortages.disk.extend(observation.map(|it| self.pressure.supply(resource, signal, it)));
        }

        let leftovers = if matches!(step, Step::Measured) { Leftovers::Kept } else { Leftovers::Released };
        let needed = self.shortages.disk.iter().filter_map(|supply| relief(supply, leftovers, Work::Backlog)).max();
        let is_futile = self.pressure.futile_reclaim.is_some_and(|since| at < since + RECLAIM_BACKOFF);
        match (needed, step) {
            (Some(Relief::Release), _) if is_urgent && !is_futile => self.reclaim_disk_space(permit),
            // An offline node cannot pull an image again, so the settings of the collector apply until a pod is at stake.
            (Some(Relief::Release), _) if !is_urgent && at >= self.pressure.next_collection => {
                self.pressure.next_collection = at + RECLAIM_BACKOFF;
                let is_full = self.shortages.disk.iter().any(|it| relief(it, leftovers, Work::Restart(0)).is_some());
                self.collect_images(if is_full { StaleCode::Outdated } else { StaleCode::Orphaned });
            }
            (Some(Relief::End), Step::Cleaned) => self.measure_pod_disk_usage(permit),
            (Some(Relief::End), Step::PodsMeasured(_)) => {
                let futile_reclaim = self.node.last_evicted() == before.as_ref() && !self.node.has_terminating_pods();
                self.pressure.futile_reclaim = futile_reclaim.then_some(at);
            }
            _ => {}
        }
    }

    /// Removes unused images and compiled code, so that eviction may be avoided.
    fn reclaim_disk_space(&self, permit: Arc<DiskCheckPermit>) {
        let needed_images = self.pods.values().flat_map(|local| local.image_names()).collect();
        let (images, engine) = (self.deps.images.clone(), self.engine.clone());
        let (clock, data_dir) = (self.clock, self.config.data_dir.clone());
        self.spawn_blocking_task(move || {
            let freed = images.reclaim_unused(&needed_images).saturating_add(engine.forget_unused_code());
            if freed > 0 {
                tracing::info!(bytes = freed, "removed images and compiled code not in use, due to disk pressure");
            }
            let at = clock.now();
            TaskResult::DiskMeasured(DiskCheck {
                at,
                observations: machine::observe_disk(&data_dir),
                step: Step::Cleaned,
                permit,
            })
        });
    }

    /// Measures each pod's disk usage. Pods that are not set up are included, because their files from a previous run
    /// remain.
    fn measure_pod_disk_usage(&self, permit: Arc<DiskCheckPermit>) {
        let dirs = self.pod_dirs(self.pods.keys());
        let (at, data_dir) = (self.now(), self.config.data_dir.clone());
        self.spawn_blocking_task(move || {
            let pods = dirs.into_iter().map(|(pod, dirs)| (pod, dirs.measure())).collect();
            TaskResult::DiskMeasured(DiskCheck {
                at,
                observations: machine::observe_disk(&data_dir),
                step: Step::PodsMeasured(pods),
                permit,
            })
        });
    }

    /// Evaluates observations against the thresholds and publishes the node's pressure conditions.
    pub(super) fn evaluate(&mut self, now: Instant, observations: &Observations) -> Vec<Verdict> {
        let before = self.conditions();
        let verdicts = self.pressure.eviction_manager.judge(now, observations);
        let observed: BTreeSet<Pressure> = observations.keys().map(|signal| signal.pressure()).collect();
        let urgent = verdicts.iter().filter(|verdict| verdict.is_urgent());
        let urgent: BTreeMap<Pressure, &Verdict> = urgent.map(|verdict| (verdict.pressure(), verdict)).collect();
        self.pressure.urgent.retain(|pressure| !observed.contains(pressure) || urgent.contains_key(pressure));
        for (pressure, verdict) in urgent {
            if self.pressure.urgent.insert(pressure) {
                tracing::warn!("eviction threshold met: {verdict}");
                let message = format!("Attempting to reclaim {}", pressure.resource());
                self.record_node_event(EventKind::Warning, "EvictionThresholdMet", message);
            }
        }
        let after = self.conditions();
        for condition in before.symmetric_difference(&after) {
            let reason = condition_reason(condition, after.contains(condition));
            tracing::info!("the node's status is now: {reason}");
            let message = format!("Node {} status is now: {reason}", self.config.node_name);
            self.record_node_event(EventKind::Normal, reason, message);
        }
        self.pressure_conditions.send_if_modified(|known| std::mem::replace(known, after.clone()) != after);
        verdicts
    }

    /// Returns the node's pressure conditions that are true.
    fn conditions(&self) -> BTreeSet<&'static str> {
        self.pressure.eviction_manager.shortages().map(Pressure::condition).collect()
    }

    /// Reports a verdict to the core and counts the eviction, if it causes one.
    pub(super) fn report_verdict(&mut self, as_of: Instant, verdict: &Verdict, usage: Option<Vec<PodUsage>>) {
        let before = self.node.last_evicted().cloned();
        self.handle_input(verdict.input(as_of, usage));
        if let Verdict::Short { signal, .. } = verdict
            && self.node.last_evicted() != before.as_ref()
        {
            self.metrics.evicted(*signal);
        }
    }

    fn record_node_event(&self, kind: EventKind, reason: &'static str, message: String) {
        self.notify(NodeUpdate::Node { at: self.now(), kind, reason, message });
    }
}

fn usage_of_disk(pods: &[(PodUid, PodDiskUsage)], pressure: Pressure) -> Vec<PodUsage> {
    let amount = |used: &DiskUsage| match pressure {
        Pressure::Inodes => Quantity::new(i64::try_from(used.inodes).unwrap_or(i64::MAX), Notation::Decimal),
        Pressure::Disk | Pressure::Memory | Pressure::Pid => bytes(used.bytes),
    };
    let usage_of = |(pod, on_disk): &(PodUid, PodDiskUsage)| PodUsage {
        pod: pod.clone(),
        total: amount(&on_disk.total),
        containers: on_disk.containers.iter().map(|(name, used)| (name.clone(), amount(used))).collect(),
    };
    pods.iter().map(usage_of).collect()
}

pub(super) fn bytes(bytes: u64) -> Quantity {
    Quantity::new(i64::try_from(bytes).unwrap_or(i64::MAX), Notation::Binary)
}

/// Returns upstream's event reason for a change of a node condition.
fn condition_reason(condition: &str, is_true: bool) -> &'static str {
    match (condition, is_true) {
        ("MemoryPressure", true) => "NodeHasInsufficientMemory",
        ("MemoryPressure", false) => "NodeHasSufficientMemory",
        ("DiskPressure", true) => "NodeHasDiskPressure",
        ("DiskPressure", false) => "NodeHasNoDiskPressure",
        (_, true) => "NodeHasInsufficientPID",
        (_, false) => "NodeHasSufficientPID",
    }
}

#[cfg(test)]
mod tests {
    use super::super::disk_usage::PodDirs;
    use super::*;

    // spec: RES-09
    #[test]
    fn disk_check_permit_is_exclusive_and_released() {
        let mut state = PressureState::new(Instant::ZERO);
        let permit = state.try_acquire_permit().expect("no check is in progress");
        assert!(state.try_acquire_permit().is_none());
        let broken = std::thread::spawn(move || {
            let _permit = permit;
            // Simulate a panic in a check, without printing a panic message.
            std::panic::resume_unwind(Box::new("broken"));
        });
        assert!(broken.join().is_err());
        assert!(state.try_acquire_permit().is_some());
    }

    // spec: RES-09
    #[test]
    fn disk_usage_counts_volumes_and_root_directories() {
        let temp = tempfile::tempdir().expect("a directory");
        let make = |name: &str, sizes: &[usize]| {
            let dir = temp.path().join(name);
            std::fs::create_dir(&dir).expect("made");
            for (n, size) in sizes.iter().enumerate() {
                std::fs::write(dir.join(n.to_string()), vec![7; *size]).expect("written");
            }
            dir
        };
        let (dir, root) = (make("volumes", &[64 << 10, 1, 1]), make("root", &[256 << 10]));
        let containers = vec![("app".to_owned(), vec![root])];
        let measured = PodDirs { dir, containers }.measure();
        let gone = PodDirs { dir: temp.path().join("gone"), containers: vec![] }.measure();
        let pods = [("u1".into(), measured), ("u2".into(), gone)];
        let disk = usage_of_disk(&pods, Pressure::Disk);
        let usage_of = |usage: &Quantity| usage.value() >> 10;
        assert!((320..400).contains(&usage_of(&disk[0].total)), "{disk:?}");
        assert!((256..300).contains(&usage_of(&disk[0].containers[0].1)), "{disk:?}");
        assert!(disk[1].total.is_zero());
        let files = usage_of_disk(&pods, Pressure::Inodes);
        assert_eq!((files[0].total.value(), files[0].containers[0].1.value()), (4, 1));
    }
}
