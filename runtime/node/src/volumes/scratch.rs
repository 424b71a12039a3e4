//! Limits a pod's scratch files, so that they leave a part of the node's disk to claims.
//!
//! A write beyond the limit fails. The driver evicts the pod only if other data then needs the space.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use husk_core::eviction::Signal;
use husk_engine::{DiskShare, Quota};
use husk_util::resolve_symlinks;

use super::DiskUsage;
use crate::host::machine::ThisMachine;

/// The share of the node's disk that one pod's `emptyDir` volumes and container roots have.
#[derive(Debug)]
pub(crate) struct ScratchShare {
    machine: ThisMachine,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    measured: DiskUsage,
    has_unreported_refusal: bool,
    has_filled_disk: bool,
}

impl ScratchShare {
    /// Creates the share of the pod with this directory, and the quota that enforces it.
    pub(crate) fn with_quota(machine: ThisMachine, pod_dir: &Path) -> (Arc<Self>, Arc<Quota>) {
        let share = Arc::new(Self { machine, state: Mutex::default() });
        (share.clone(), Arc::new(Quota::for_scratch(resolve_symlinks(pod_dir), share)))
    }

    /// Returns whether a write has failed since the last call.
    pub(crate) fn take_refusal(&self) -> bool {
        std::mem::take(&mut self.state().has_unreported_refusal)
    }

    /// Returns whether the pod's own writes have taken the disk down to its reserve.
    pub(crate) fn has_filled_disk(&self) -> bool {
        self.state().has_filled_disk
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DiskShare for ScratchShare {
    fn measure(&self, dirs: &[PathBuf]) -> u64 {
        let mut total = DiskUsage::default();
        dirs.iter().for_each(|dir| total += DiskUsage::measure_lengths(dir));
        self.state().measured = total;
        total.bytes
    }

    fn room(&self, used: u64) -> u64 {
        // Each block that was charged since the measurement may be a new file.
        let measured = self.state().measured;
        let inodes = measured.inodes + used.saturating_sub(measured.bytes) / Quota::BLOCK;

        let room = |signal, used| self.machine.scratch_space(signal).map_or(u64::MAX, |space| space.room(used));
        if room(Signal::NodefsInodesFree, inodes) == 0 { 0 } else { room(Signal::NodefsAvailable, used) }
    }

    fn record_refusal(&self, used: u64) {
        let space = self.machine.scratch_space(Signal::NodefsAvailable);
        let mut state = self.state();
        state.has_unreported_refusal = true;
        state.has_filled_disk |= space.is_some_and(|space| space.is_filled_by(used));
    }
}
