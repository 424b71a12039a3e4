//! Reports the pods whose scratch files have reached their limit, and evicts them when other data needs the space.

use std::collections::BTreeSet;
use std::sync::Arc;

use husk_core::Input;
use husk_core::eviction::Signal;
use husk_core::io::PodUid;
use husk_core::spec::RestartPolicy;

use super::pressure::bytes;
use super::{Driver, TaskResult};

const REFUSED: &str = "A write to an emptyDir or a container's root failed, because the rest of the node's disk is kept \
                       for claims. Delete files, or free space on the node";

impl Driver {
    /// Records an event for each pod with a refused write, and checks those that have filled the disk in the background.
    pub(super) fn check_scratch_files(&mut self) {
        let now = self.now();
        let mut culprits = Vec::new();
        for (uid, local) in &self.pods {
            let Some(sandbox) = &local.sandbox else { continue };
            if sandbox.scratch.take_refusal() {
                self.node.warn(now, uid, "ScratchSpaceFull", REFUSED.to_owned());
            }
            if sandbox.scratch.has_filled_disk() && self.may_evict_for_scratch(uid) {
                culprits.push(uid.clone());
            }
        }

        let is_static = |uid: &PodUid| self.pods.get(uid).is_some_and(|local| local.file().is_some());
        self.scratch.static_culprits.retain(is_static);
        self.scratch.static_culprits.extend(culprits.iter().filter(|uid| is_static(uid)).cloned());
        if culprits.is_empty() || Arc::strong_count(&self.scratch.permit) > 1 {
            return;
        }

        let permit = self.scratch.permit.clone();
        let pod_dirs = self.pod_dirs(culprits.iter());
        let machine = self.deps.machine.clone();
        let sender = self.result_sender.clone();
        drop(husk_util::task::spawn_blocking(move || {
            let _permit = permit;
            let space = machine.scratch_space(Signal::NodefsAvailable);
            let Some(space) = space.filter(|space| space.is_exhausted()) else { return };

            let usage = pod_dirs.into_iter().map(|(pod, dirs)| (pod, dirs.measure().total.bytes));
            let largest = usage.max_by_key(|(_, used)| *used).filter(|(_, used)| space.is_large(*used));
            let Some((pod, used)) = largest else { return };

            let message = format!(
                "The pod's scratch files have filled the node's disk: they use {}, and {} is left for claims. ",
                bytes(used),
                bytes(space.available)
            );
            // If the driver is gone, so are its pods.
            let _ = sender.send(TaskResult::Input(Input::LimitExceeded { pod, message }));
        }));
    }

    /// Returns `false` for a critical pod, and for a static one that would not start again.
    fn may_evict_for_scratch(&self, uid: &PodUid) -> bool {
        let (Some(spec), Some(local)) = (self.node.spec(uid), self.pods.get(uid)) else { return false };
        !spec.has_critical_priority() && (local.file().is_none() || spec.restart_policy == RestartPolicy::Always)
    }
}

/// The driver's state for [`Driver::check_scratch_files`].
#[derive(Default)]
pub(super) struct ScratchState {
    /// The static pods that have filled the disk. They start again after an eviction.
    pub(super) static_culprits: BTreeSet<PodUid>,
    /// The check in progress holds a clone.
    permit: Arc<()>,
}
