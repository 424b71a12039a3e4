//! State that outlives the agent: how pod records are saved, and how pods are restored from them.

use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use husk_core::io::{PodUid, Urgency};
use husk_core::record::{Interruption, PodRecord};
use husk_core::{Input, Instant};
use k8s_openapi::api::core::v1::Pod;

use crate::volumes::MemoryVolumes;
use crate::write_budget::WriteBudget;

/// The state from the agent's previous run with which a node resumes.
pub struct RestoredState {
    /// The current node time.
    pub now: Instant,
    /// The kind of interruption since the previous run, which determines what happened to the containers.
    pub after: Interruption,
    /// The pods of the previous run with their records, in the order in which the node accepted them.
    pub pods: Vec<Restored>,
    /// Records that are restored only when their pod is applied: those of static pods without a mirror pod, and those
    /// of pending pods that must not take the resources of pods that are created again.
    pub deferred: Vec<PodRecord>,
    /// The checkpointer that persists records during this run.
    pub keeper: Arc<dyn Checkpointer>,
    /// The location of memory-backed volumes.
    pub memory: MemoryVolumes,
}

/// A pod from the agent's previous run.
pub struct Restored {
    /// The pod's persisted record.
    pub record: PodRecord,
    /// The Pod object.
    pub pod: Pod,
    /// The input that deletes the pod, if a deletion was requested that the record does not show yet.
    pub deletion: Option<Input>,
    /// The directory against which the pod's image paths are resolved.
    pub base: PathBuf,
}

/// Persists pod records across restarts of the agent. A record is kept until the owner of the pod's object receives
/// [`NodeUpdate::Forgotten`](crate::NodeUpdate::Forgotten). The methods are called on the kubelet's main task and must
/// not block on the disk.
pub trait Checkpointer: Send + Sync {
    /// Schedules a write of the pod's current record.
    fn persist(&self, now: Instant, record: &PodRecord, urgency: Urgency);

    /// Returns a future that makes all records persisted so far durable. The default does nothing.
    fn flush(&self) -> Pin<Box<dyn Future<Output = io::Result<()>> + Send + '_>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Like [`flush`](Self::flush), but the records of other pods may keep waiting.
    fn flush_pod(&self, _pod: &PodUid) -> Pin<Box<dyn Future<Output = io::Result<()>> + Send + '_>> {
        self.flush()
    }

    /// Returns `false` if records of the previous run may be unreadable. The logs of unknown pods are then kept.
    fn has_all_records(&self) -> bool {
        true
    }

    /// Returns the budget that the records share with the kubelet's files.
    fn write_budget(&self) -> WriteBudget {
        WriteBudget::default()
    }
}
