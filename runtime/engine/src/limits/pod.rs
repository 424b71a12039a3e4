//! Pod-level CPU and memory limits (RES-12).

use std::sync::Arc;

use husk_core::cpu::{CpuShare, Usage};
use husk_core::memory::Reservation;

use crate::limits::account::{Account, InUse, MemoryUse};
use crate::limits::file_threads::FileThreads;
use crate::limits::quota::Quota;
use crate::limits::scheduler::{CpuScheduler, PodShare, SchedEntity};

/// The CPU share and memory account of a pod. Clones refer to the same pod, which exists until all clones and all its
/// containers are dropped.
#[derive(Clone, Debug)]
pub struct Pod {
    share: PodShare,
    memory: Arc<Account>,
    pub(crate) quotas: Vec<Arc<Quota>>,
    pub(crate) file_threads: FileThreads,
}

impl Pod {
    /// Makes the pod's new containers use an existing share of the file threads.
    pub fn set_file_threads(&mut self, threads: FileThreads) {
        self.file_threads = threads;
    }

    pub(crate) fn new(scheduler: &CpuScheduler, node: &Arc<Account>, cpu: CpuShare, memory_limit: Option<u64>) -> Self {
        let memory = Arc::new(Account::for_pod(node.clone(), memory_limit));
        Self { share: scheduler.pod(cpu), memory, quotas: Vec::new(), file_threads: FileThreads::default() }
    }

    /// Returns a handle to the same pod whose new containers are subject to the given directory quotas.
    #[must_use]
    pub fn with_quotas(self, quotas: Vec<Arc<Quota>>) -> Self {
        Self { quotas, ..self }
    }

    /// Creates the scheduler entity and memory account for a container that is its own pod. Changes to the container
    /// also apply to that pod.
    pub(crate) fn standalone(
        scheduler: &CpuScheduler,
        node: &Arc<Account>,
        cpu: CpuShare,
        memory_limit: Option<u64>,
    ) -> (SchedEntity, Account) {
        let pod = Arc::new(Account::for_pod(node.clone(), None));
        (scheduler.entity(cpu), Account::for_container(pod, memory_limit))
    }

    /// Creates the scheduler entity and memory account for a container in this pod.
    pub(crate) fn container(&self, cpu: CpuShare, memory_limit: Option<u64>) -> (SchedEntity, Account) {
        (self.share.entity(cpu), Account::for_container(self.memory.clone(), memory_limit))
    }

    /// Changes the pod's CPU weight and limit in place (RES-11).
    pub fn change_cpu(&self, cpu: CpuShare) {
        self.share.change(cpu);
    }

    /// Changes the pod's memory limit in place (RES-11).
    ///
    /// # Errors
    /// Fails, leaving the limit unchanged, if current usage exceeds the new limit.
    pub fn change_memory_limit(&self, limit: Option<u64>) -> Result<(), InUse> {
        self.memory.change_limit(limit)
    }

    /// Reserves memory for the pod. Other pods cannot use it, even while it is unused (RES-10).
    pub fn reserve_memory(&self, reservation: Reservation) {
        self.memory.set_reservation(reservation);
    }

    /// Sets the pod's memory request, in bytes. A full node grants host buffers within it.
    pub fn set_memory_request(&self, bytes: u64) {
        self.memory.set_request(bytes);
    }

    /// Returns whether the pod has a memory request that covers `more` bytes.
    pub fn is_within_request(&self, more: u64) -> bool {
        self.memory.is_within_request(more)
    }

    /// Returns the bytes that the pod's guests wait for, because the node is full.
    pub fn awaited(&self) -> u64 {
        self.memory.awaited()
    }

    /// Kills the pod's instances that wait for memory.
    pub fn deny_awaited(&self) {
        self.memory.deny_awaited();
    }

    /// Returns the CPU usage of the pod's containers, including those that have exited.
    pub fn cpu(&self) -> Usage {
        self.share.usage()
    }

    /// Returns the memory usage of the pod's containers.
    pub fn memory(&self) -> MemoryUse {
        self.memory.usage()
    }
}
