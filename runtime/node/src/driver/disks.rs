//! Monitors the disks that hold volumes. A pod is stopped when one of its volumes becomes inaccessible (PHASE-10).

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use husk_core::io::PodUid;
use husk_engine::FileThreads;

use super::{Driver, TaskResult};
use crate::pod::directory::remove_stale;
use crate::pod::sandbox::Sandbox;
use crate::volumes::DiskNumber;

/// Interval at which all disks are checked.
pub(super) const PERIOD: Duration = Duration::from_secs(5);
/// Number of checks between two retries of failed writes.
const CHECKS_PER_RETRY: u32 = 6;

/// The shared state of the disk checks.
#[derive(Clone, Debug, Default)]
pub(super) struct Disks(Arc<Mutex<CheckState>>);

#[derive(Debug, Default)]
struct CheckState {
    /// Disks with a check in progress. A check can hang with its disk, without blocking the checks of other disks.
    busy: HashSet<DiskNumber>,
    /// For each disk, the pods whose volumes failed its last check.
    suspects: HashMap<DiskNumber, HashSet<PodUid>>,
    /// Pods whose failure has been reported.
    reported: HashSet<PodUid>,
    /// Number of checks since the last retry of failed writes.
    checks: u32,
}

impl Driver {
    /// Checks the disks of all pods, each in its own background thread, so that a hung disk blocks nothing else.
    pub(super) fn check_disks(&mut self) {
        if self.disks.is_retry_due() {
            self.retry_writes();
        }

        let mut by_disk: BTreeMap<DiskNumber, Vec<(PodUid, Weak<Sandbox>)>> = BTreeMap::new();
        for (uid, local) in &self.pods {
            let Some(sandbox) = &local.sandbox else { continue };
            for disk in sandbox.volumes.disks() {
                by_disk.entry(disk).or_default().push((uid.clone(), Arc::downgrade(sandbox)));
            }
        }
        self.disks.retain(|disk| by_disk.contains_key(&disk), |pod| self.pods.contains_key(pod));
        for (disk, pods) in by_disk {
            if !self.disks.begin_check(disk) {
                continue;
            }
            let (disks, sender) = (self.disks.clone(), self.result_sender.clone());
            husk_util::task::spawn(FileThreads::default().run(move || {
                let failing =
                    |(pod, sandbox): (PodUid, Weak<Sandbox>)| Some((pod, sandbox.upgrade()?.volumes.failed_on(disk)?));
                for (pod, message) in disks.finish_check(disk, pods.into_iter().filter_map(failing).collect()) {
                    // If the driver is gone, so are its pods.
                    let _ = sender.send(TaskResult::VolumeFailed { pod, message });
                }
            }));
        }
    }

    /// Repeats the removals and the updates of volumes that the disk did not accept.
    fn retry_writes(&mut self) {
        remove_stale();
        if self.pods.values().filter_map(|local| local.sandbox.as_ref()).any(|sandbox| sandbox.volumes.is_outdated()) {
            self.update_volumes();
        }
    }
}

impl Disks {
    /// Counts a check, and returns whether failed writes are retried with it.
    fn is_retry_due(&self) -> bool {
        let mut state = self.state();
        state.checks = (state.checks + 1) % CHECKS_PER_RETRY;
        state.checks == 0
    }

    /// Lets a further failure be reported for a pod that starts again.
    pub(super) fn forget(&self, pod: &PodUid) {
        let mut state = self.state();
        state.reported.remove(pod);
        for suspects in state.suspects.values_mut() {
            suspects.remove(pod);
        }
    }

    /// Drops the state of disks and pods that no longer exist.
    fn retain(&self, is_disk: impl Fn(DiskNumber) -> bool, is_pod: impl Fn(&PodUid) -> bool) {
        let mut state = self.state();
        state.suspects.retain(|disk, _| is_disk(*disk));
        state.reported.retain(is_pod);
    }

    /// Starts a check of a disk. Returns `false` if one is already in progress.
    fn begin_check(&self, disk: DiskNumber) -> bool {
        self.state().busy.insert(disk)
    }

    /// Finishes a check and returns the pods that failed two checks in a row, each only once. Briefly unplugging a USB
    /// drive is therefore not a failure.
    fn finish_check(&self, disk: DiskNumber, failing: Vec<(PodUid, String)>) -> Vec<(PodUid, String)> {
        let mut state = self.state();
        state.busy.remove(&disk);
        let failing_pods = failing.iter().map(|(pod, _)| pod.clone()).collect();
        let failed_before = state.suspects.insert(disk, failing_pods).unwrap_or_default();
        failing
            .into_iter()
            .filter(|(pod, _)| failed_before.contains(pod) && state.reported.insert(pod.clone()))
            .collect()
    }

    fn state(&self) -> MutexGuard<'_, CheckState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USB_DRIVE: DiskNumber = DiskNumber(1);
    const OTHER: DiskNumber = DiskNumber(2);

    fn check(disks: &Disks, disk: DiskNumber, failing: &[&str]) -> Option<Vec<(PodUid, String)>> {
        let failing = failing.iter().map(|pod| (PodUid::from(*pod), "gone".to_owned())).collect();
        disks.begin_check(disk).then(|| disks.finish_check(disk, failing))
    }

    #[test]
    fn two_consecutive_failures_are_reported_once() {
        let (disks, reported) = (Disks::default(), vec![(PodUid::from("a"), "gone".to_owned())]);
        assert_eq!(check(&disks, USB_DRIVE, &["a"]), Some(vec![]));
        assert_eq!(check(&disks, OTHER, &[]), Some(vec![]), "disks are independent");
        assert_eq!(check(&disks, USB_DRIVE, &["a", "b"]), Some(reported.clone()));
        assert_eq!(check(&disks, USB_DRIVE, &["a"]), Some(vec![]));
        assert_eq!(check(&disks, USB_DRIVE, &["a", "b"]), Some(vec![]), "b passed a check in between");
        // A later pod with the same UID is reported again.
        disks.retain(|_| true, |_| false);
        assert_eq!(check(&disks, USB_DRIVE, &["a"]), Some(reported));
    }

    #[test]
    fn hung_disk_does_not_block_other_checks() {
        let disks = Disks::default();
        assert!(disks.begin_check(USB_DRIVE));
        assert_eq!(check(&disks, OTHER, &["a"]), Some(vec![]));
        assert_eq!(check(&disks, OTHER, &["a"]).map(|reported| reported.len()), Some(1));
        assert_eq!(check(&disks, USB_DRIVE, &["b"]), None, "a check is already in progress");
        assert_eq!(disks.finish_check(USB_DRIVE, Vec::new()), []);
        assert_eq!(check(&disks, USB_DRIVE, &[]), Some(vec![]));
    }
}
