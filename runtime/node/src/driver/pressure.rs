//! Detects node pressure periodically and reports it to the core, which selects the pods to evict (RES-09).
//!
//! Memory runs out quickly and is cheap to measure, so it is checked often. The disk is checked in sequential
//! background steps: measure the free space; if it is too low, remove unused images and code and measure again; if it
//! is still too low, measure each pod's usage. A slow or hung disk therefore never delays a memory check.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use husk_core::Instant;
use husk_core::event::EventKind;
use husk_core::eviction::{EvictionConfig, Judge, Look, PodUsage, Pressure, Verdict};
use husk_core::io::PodUid;
use husk_core::quantity::{Notation, Quantity};
use tokio::time::{Interval, MissedTickBehavior};

use super::on_disk::OnDisk;
use super::{Answer, Driver};
use crate::host::machine;
use crate::pod::LocalPod;
use crate::updates::Notice;
use crate::volumes::DiskUse;

/// Interval between memory checks while pods run. Polling is needed because there is no kernel notification for low
/// memory.
const MEMORY_PERIOD: Duration = Duration::from_secs(1);
/// Interval between disk checks, and between memory checks when no pods run. It matches the kubelet's period.
const PERIOD: Duration = Duration::from_secs(10);

/// Time for which cleanup and per-pod measurement are skipped after they found no pod to evict. Both cost disk I/O, and
/// whatever fills the disk is not a pod.
const IN_VAIN: Duration = Duration::from_secs(60);

/// The node's pressure state as of the latest checks.
pub(super) struct Shortages {
    judge: Judge,
    /// The resources for which a pod must be evicted.
    urgent: BTreeSet<Pressure>,
    /// The permit that is held by the disk check in progress.
    turn: Weak<Turn>,
    /// The time at which a complete disk check last found no pod to evict.
    in_vain: Option<Instant>,
}

/// The permit for a disk check. At most one exists, and it is released however its holder ends.
pub(super) struct Turn;

/// The result of one step of a disk check.
pub(super) struct Seen {
    /// The time of the oldest measurement in this result.
    at: Instant,
    look: Look,
    step: Step,
    turn: Arc<Turn>,
}

/// The last completed step of a disk check.
enum Step {
    /// The free space was measured.
    Look,
    /// Unused images and code were removed before the measurement.
    Cleaned,
    /// Each pod's usage was also measured.
    Walked(Vec<(PodUid, OnDisk)>),
}

impl Shortages {
    /// Creates the state without thresholds. No pod is evicted until they are set, when subscribers are ready for the
    /// events.
    pub(super) fn new() -> Self {
        let judge = Judge::new(EvictionConfig { thresholds: Vec::new(), ..EvictionConfig::default() });
        Self { judge, urgent: BTreeSet::new(), turn: Weak::new(), in_vain: None }
    }

    /// Returns the permit for a disk check, or `None` if a check is in progress.
    fn take_turn(&mut self) -> Option<Arc<Turn>> {
        if self.turn.strong_count() > 0 {
            return None;
        }
        let turn = Arc::new(Turn);
        self.turn = Arc::downgrade(&turn);
        Some(turn)
    }
}

/// Returns the timers for the memory check and for the full check.
pub(super) fn looks() -> [Interval; 2] {
    [MEMORY_PERIOD, PERIOD].map(|period| {
        let mut looks = tokio::time::interval(period);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        looks
    })
}

impl Driver {
    /// Sets the eviction thresholds and checks them immediately.
    pub(super) fn set_evictions(&mut self, config: EvictionConfig) {
        self.shortages.judge.configure(config);
        self.look_what_is_left();
    }

    /// Checks memory and starts a disk check.
    pub(super) fn look_what_is_left(&mut self) {
        self.look_at_memory();
        if let Some(turn) = self.shortages.take_turn() {
            let (at, data_dir) = (self.now(), self.config.data_dir.clone());
            self.answer_blocking(move || {
                Answer::SawDisk(Seen { at, look: machine::look_at_disk(&data_dir), step: Step::Look, turn })
            });
        }
    }

    pub(super) fn look_at_memory(&mut self) {
        let (now, look) = (self.now(), machine::look_at_memory());
        self.bound_memory();
        for verdict in self.judge(now, &look) {
            // Stop a running compilation before evicting a pod. The next check sees the freed memory.
            let goes = verdict.is_urgent() && !self.engine.stop_compiling();
            let usage = goes.then(|| self.memory_by_pod());
            self.press(now, &verdict, usage);
        }
    }

    /// Limits the guests' total memory to the allocatable amount and to what the machine has available. A guest that
    /// grows faster than the checks then hits this limit instead of the kernel's OOM killer, which would kill all
    /// guests.
    pub(super) fn bound_memory(&self) {
        let there_is = machine::memory().map(|memory| self.engine.memory_used().saturating_add(memory.available));
        let bounds = [self.ground.machine.memory_for_pods(), there_is];
        self.engine.set_memory_limit(bounds.into_iter().flatten().min());
    }

    /// Reports a disk measurement to the core, and starts the next step if a pod would otherwise have to be evicted.
    pub(super) fn saw_disk(&mut self, seen: Seen) {
        let Seen { at, look, step, turn } = seen;
        let verdicts = self.judge(at, &look);
        let is_urgent = verdicts.iter().any(Verdict::is_urgent);
        let before = self.node.last_evicted().cloned();
        for verdict in verdicts {
            let usage = match &step {
                Step::Walked(pods) if verdict.is_urgent() => Some(usage_of_disk(pods, verdict.pressure())),
                _ => None,
            };
            self.press(at, &verdict, usage);
        }
        match step {
            Step::Look if is_urgent && self.shortages.in_vain.is_none_or(|since| at >= since + IN_VAIN) => {
                self.clean(turn);
            }
            Step::Cleaned if is_urgent => self.walk(turn),
            Step::Walked(_) if is_urgent => {
                let in_vain = self.node.last_evicted() == before.as_ref() && !self.node.somebody_leaves();
                self.shortages.in_vain = in_vain.then_some(at);
            }
            _ => {}
        }
    }

    /// Removes unused images and compiled code, so that eviction may be avoided.
    fn clean(&self, turn: Arc<Turn>) {
        let wanted = self.pods.values().flat_map(LocalPod::image_names).collect();
        let (images, engine) = (self.ground.images.clone(), self.engine.clone());
        let (clock, data_dir) = (self.clock, self.config.data_dir.clone());
        self.answer_blocking(move || {
            let freed = images.give_up_unused(&wanted).saturating_add(engine.forget_unused_code());
            if freed > 0 {
                tracing::info!(bytes = freed, "removed images and compiled code not in use, due to disk pressure");
            }
            let at = clock.now();
            Answer::SawDisk(Seen { at, look: machine::look_at_disk(&data_dir), step: Step::Cleaned, turn })
        });
    }

    /// Measures each pod's disk usage. Pods that are not set up are included, because their files from a previous run
    /// remain.
    fn walk(&self, turn: Arc<Turn>) {
        let places = self.places(self.pods.keys());
        let (at, data_dir) = (self.now(), self.config.data_dir.clone());
        self.answer_blocking(move || {
            let pods = places.into_iter().map(|(pod, places)| (pod, places.measure())).collect();
            Answer::SawDisk(Seen { at, look: machine::look_at_disk(&data_dir), step: Step::Walked(pods), turn })
        });
    }

    /// Evaluates observations against the thresholds and publishes the node's pressure conditions.
    fn judge(&mut self, now: Instant, look: &Look) -> Vec<Verdict> {
        let before = self.conditions();
        let verdicts = self.shortages.judge.judge(now, look);
        let looked_at: BTreeSet<Pressure> = look.keys().map(|signal| signal.pressure()).collect();
        let urgent = verdicts.iter().filter(|verdict| verdict.is_urgent());
        let urgent: BTreeMap<Pressure, &Verdict> = urgent.map(|verdict| (verdict.pressure(), verdict)).collect();
        self.shortages.urgent.retain(|pressure| !looked_at.contains(pressure) || urgent.contains_key(pressure));
        for (pressure, verdict) in urgent {
            if self.shortages.urgent.insert(pressure) {
                tracing::warn!("eviction threshold met: {verdict}");
                let message = format!("Attempting to reclaim {}", pressure.resource());
                self.tell_of_node(EventKind::Warning, "EvictionThresholdMet", message);
            }
        }
        let after = self.conditions();
        for condition in before.symmetric_difference(&after) {
            let reason = said(condition, after.contains(condition));
            tracing::info!("the node's status is now: {reason}");
            let message = format!("Node {} status is now: {reason}", self.config.node_name);
            self.tell_of_node(EventKind::Normal, reason, message);
        }
        self.short_of.send_if_modified(|known| std::mem::replace(known, after.clone()) != after);
        verdicts
    }

    /// Returns the node's pressure conditions that are true.
    fn conditions(&self) -> BTreeSet<&'static str> {
        self.shortages.judge.shortages().map(Pressure::condition).collect()
    }

    /// Reports a verdict to the core and counts the eviction, if it causes one.
    fn press(&mut self, as_of: Instant, verdict: &Verdict, usage: Option<Vec<PodUsage>>) {
        let before = self.node.last_evicted().cloned();
        self.fact(verdict.input(as_of, usage));
        if let Verdict::Short { signal, .. } = verdict
            && self.node.last_evicted() != before.as_ref()
        {
            self.metrics.evicted(*signal);
        }
    }

    fn tell_of_node(&self, kind: EventKind, reason: &'static str, message: String) {
        self.tell(Notice::Node { at: self.now(), kind, reason, message });
    }

    /// Returns each pod's memory usage: its containers as counted by the engine, plus its memory-backed volumes. Pods
    /// that have not started are included with zero.
    fn memory_by_pod(&self) -> Vec<PodUsage> {
        let of = |(uid, local): (&PodUid, &LocalPod)| {
            let guests = local.share.as_ref().map_or(0, |share| share.memory().used);
            let volumes = local.sandbox.as_ref().map_or(0, |sandbox| sandbox.volumes.memory());
            let total = bytes(guests.saturating_add(volumes));
            (uid.clone(), PodUsage { pod: uid.clone(), total, containers: Vec::new() })
        };
        let mut pods: HashMap<PodUid, PodUsage> = self.pods.iter().map(of).collect();
        for (instance, container) in self.running() {
            if let Some(pod) = pods.get_mut(&instance.pod) {
                pod.containers.push((instance.container.to_string(), bytes(container.memory().used)));
            }
        }
        pods.into_values().collect()
    }
}

fn usage_of_disk(pods: &[(PodUid, OnDisk)], pressure: Pressure) -> Vec<PodUsage> {
    let amount = |used: &DiskUse| match pressure {
        Pressure::Inodes => Quantity::new(i64::try_from(used.inodes).unwrap_or(i64::MAX), Notation::Decimal),
        Pressure::Disk | Pressure::Memory | Pressure::Pid => bytes(used.bytes),
    };
    let of = |(pod, on_disk): &(PodUid, OnDisk)| PodUsage {
        pod: pod.clone(),
        total: amount(&on_disk.total),
        containers: on_disk.containers.iter().map(|(name, used)| (name.clone(), amount(used))).collect(),
    };
    pods.iter().map(of).collect()
}

fn bytes(bytes: u64) -> Quantity {
    Quantity::new(i64::try_from(bytes).unwrap_or(i64::MAX), Notation::Binary)
}

/// Returns upstream's event reason for a change of a node condition.
fn said(condition: &str, is_true: bool) -> &'static str {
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
    use super::super::on_disk::Places;
    use super::*;

    // spec: RES-09
    #[test]
    fn disk_check_permit_is_exclusive_and_released() {
        let mut shortages = Shortages::new();
        let turn = shortages.take_turn().expect("no check is in progress");
        assert!(shortages.take_turn().is_none());
        let broken = std::thread::spawn(move || {
            let _turn = turn;
            // Simulate a panic in a check, without printing a panic message.
            std::panic::resume_unwind(Box::new("broken"));
        });
        assert!(broken.join().is_err());
        assert!(shortages.take_turn().is_some());
    }

    // spec: RES-09
    #[test]
    fn disk_usage_counts_volumes_and_root_directories() {
        let place = tempfile::tempdir().expect("a directory");
        let make = |name: &str, sizes: &[usize]| {
            let folder = place.path().join(name);
            std::fs::create_dir(&folder).expect("made");
            for (n, size) in sizes.iter().enumerate() {
                std::fs::write(folder.join(n.to_string()), vec![7; *size]).expect("written");
            }
            folder
        };
        let (folder, root) = (make("volumes", &[64 << 10, 1, 1]), make("root", &[256 << 10]));
        let containers = vec![("app".to_owned(), vec![root])];
        let measured = Places { folder, containers }.measure();
        let gone = Places { folder: place.path().join("gone"), containers: vec![] }.measure();
        let pods = [("u1".into(), measured), ("u2".into(), gone)];
        let disk = usage_of_disk(&pods, Pressure::Disk);
        let of = |usage: &Quantity| usage.value() >> 10;
        assert!((320..400).contains(&of(&disk[0].total)), "{disk:?}");
        assert!((256..300).contains(&of(&disk[0].containers[0].1)), "{disk:?}");
        assert!(disk[1].total.is_zero());
        let files = usage_of_disk(&pods, Pressure::Inodes);
        assert_eq!((files[0].total.value(), files[0].containers[0].1.value()), (4, 1));
    }
}
