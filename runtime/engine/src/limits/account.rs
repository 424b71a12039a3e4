//! Hierarchical memory accounting for containers, pods and the node (RES-04, RES-10, RES-12).

mod waiting;

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use husk_core::memory::{Reservation, Throttle};
use husk_core::shortage::MemoryLimit;
use tokio::sync::Notify;

/// An allocation would exceed the memory limit of the container, the pod or the node.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("memory limit of {whose} ({limit} bytes) exceeded: {used} bytes in use, {asked} more requested{}", self.reservation_suffix())]
pub(crate) struct OutOfMemory {
    whose: Level,
    limit: u64,
    used: u64,
    /// Bytes reserved for other pods.
    reserved: u64,
    asked: u64,
}

impl OutOfMemory {
    /// Returns the limit that the allocation would exceed.
    pub(crate) fn limit(&self) -> MemoryLimit {
        match self.whose {
            Level::Node => MemoryLimit::Node,
            Level::Pod | Level::Container => MemoryLimit::Own,
        }
    }

    fn reservation_suffix(&self) -> String {
        if self.reserved == 0 { String::new() } else { format!(", {} reserved for other pods", self.reserved) }
    }
}

/// Level of an account in the hierarchy. As with cgroups, usage also counts against all ancestors (RES-04, RES-12).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Level {
    /// All pods together.
    Node,
    /// A pod.
    Pod,
    /// A container.
    Container,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Node => "the node",
            Self::Pod => "the pod",
            Self::Container => "the container",
        })
    }
}

/// Memory usage and limit of a container, pod or node, including its descendants.
#[derive(Debug)]
pub(crate) struct Account {
    level: Level,
    parent: Option<Arc<Account>>,
    state: Mutex<AccountState>,
    /// The numbers of the [`Counted`] resources.
    counts: [AtomicU64; 2],
    /// Notified when a guest begins to wait for memory. Only set for a node.
    arbiter: OnceLock<Arc<Notify>>,
}

/// A resource that accounts count without limiting it, so that the kubelet can find its largest user.
#[derive(Clone, Copy, Debug)]
pub enum Counted {
    /// Open files, sockets, streams and timers.
    Handles,
    /// Linear memories.
    Memories,
}

#[derive(Debug, Default)]
struct AccountState {
    limit: u64,
    used: u64,
    /// The part of `used` that does not reduce the room of a container or a pod for other charges.
    transient: u64,
    peak: u64,
    /// The part of `used` that measured probes and hooks hold. Only set for containers.
    execs: u64,
    /// Peak usage without `transient` and `execs`.
    main_peak: u64,
    /// Number of charges that the limit rejected.
    refused: u64,
    /// Throttle that slows memory growth. Only set for containers.
    throttle: Option<Throttle>,
    /// For a pod, its whole reservation, used or not. For the node, the sum of the pods' unused reservations.
    reserved: Reservation,
    /// The memory request of a pod.
    request: u64,
    /// Bytes that guests wait for, because the node is full.
    awaited: u64,
    /// Number of times that the waiting charges of a pod were denied.
    denials: u64,
    /// The usage at which the machine's memory would run out. Only set for the node.
    machine_limit: Option<u64>,
}

impl AccountState {
    fn is_within_request(&self, more: u64) -> bool {
        self.request > 0 && self.used.saturating_add(more) <= self.request
    }

    /// Returns the usage that is compared with the limit at this level.
    fn firm_usage(&self, level: Level) -> u64 {
        match level {
            Level::Node => self.used,
            Level::Pod | Level::Container => self.used.saturating_sub(self.transient),
        }
    }

    /// Returns the unused part of a pod's reservation.
    fn unused_reservation(&self) -> Reservation {
        self.reserved.without(Reservation { hard: self.used, soft: self.used })
    }
}

/// Memory usage statistics, modelled on cgroup v2.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUse {
    /// Bytes in use (`memory.current`).
    pub used: u64,
    /// Peak usage in bytes (`memory.peak`).
    pub peak: u64,
    /// Limit in bytes, or `None` if unlimited (`memory.max`).
    pub limit: Option<u64>,
    /// Number of allocations that the limit rejected (`max` in `memory.events`).
    pub refused: u64,
}

/// Error returned when a limit would be lowered below current usage. Memory cannot be reclaimed from a running guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the memory limit can't be lowered to {limit} bytes: {used} are in use")]
pub struct InUse {
    /// Requested limit in bytes.
    pub limit: u64,
    /// Bytes in use.
    pub used: u64,
}

/// Selects which limits can reject a charge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChargeKind {
    /// All limits apply.
    Ordinary,
    /// Like `Assured` while the pod is within its request. A host call cannot wait for a neighbour to be ended.
    Buffer,
    /// Only the container and pod limits apply. The node counts the charge but grants it even when full.
    Assured,
    /// No limit applies, because the memory is already in use.
    Spent,
}

/// Bytes charged to an account, and released on drop.
#[derive(Debug)]
pub(crate) struct Charge {
    account: Arc<Account>,
    kind: ChargeKind,
    bytes: u64,
}

impl Charge {
    /// Creates a charge of zero bytes.
    pub(crate) fn new(account: Arc<Account>) -> Self {
        Self { account, kind: ChargeKind::Buffer, bytes: 0 }
    }

    /// Creates a charge of zero bytes that is exempt from the node's limit.
    pub(crate) fn assured(account: Arc<Account>) -> Self {
        Self { account, kind: ChargeKind::Assured, bytes: 0 }
    }

    /// Resizes the charge to `bytes`. On error the charge is unchanged.
    pub(crate) fn set(&mut self, bytes: u64) -> Result<(), OutOfMemory> {
        let none = Reservation::default();
        match bytes.checked_sub(self.bytes) {
            Some(0) => {}
            Some(more) => self.account.charge_for_child(more, self.kind, none, none)?,
            None => self.account.release(self.bytes - bytes),
        }
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.account.release(self.bytes);
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.set_reservation(Reservation::default());
    }
}

impl Account {
    /// Creates the root account for the node.
    pub(crate) fn for_node(limit: Option<u64>) -> Self {
        Self::new(Level::Node, None, limit)
    }

    /// Creates a pod's account.
    pub(crate) fn for_pod(node: Arc<Self>, limit: Option<u64>) -> Self {
        Self::new(Level::Pod, Some(node), limit)
    }

    /// Creates a container's account.
    pub(crate) fn for_container(pod: Arc<Self>, limit: Option<u64>) -> Self {
        Self::new(Level::Container, Some(pod), limit)
    }

    pub(crate) fn new(level: Level, parent: Option<Arc<Self>>, limit: Option<u64>) -> Self {
        let state = AccountState { limit: limit.unwrap_or(u64::MAX), ..AccountState::default() };
        Self { level, parent, state: Mutex::new(state), counts: Default::default(), arbiter: OnceLock::new() }
    }

    /// Sets the limit unconditionally. If usage exceeds it, existing allocations remain and new ones fail.
    pub(crate) fn set_limit(&self, limit: Option<u64>) {
        self.state().limit = limit.unwrap_or(u64::MAX);
    }

    /// Records the node's usage at which the machine's memory would run out.
    pub(crate) fn set_machine_limit(&self, limit: Option<u64>) {
        self.state().machine_limit = limit;
    }

    /// Returns the bytes that the machine has left for all containers, whatever their limits and the allocatable amount.
    pub(crate) fn machine_room(&self) -> u64 {
        if let Some(parent) = &self.parent {
            return parent.machine_room();
        }

        let state = self.state();
        state.machine_limit.map_or(u64::MAX, |limit| limit.saturating_sub(state.used))
    }

    /// Sets the limit, or fails if current usage exceeds it (RES-11).
    pub(crate) fn change_limit(&self, limit: Option<u64>) -> Result<(), InUse> {
        let (limit, mut state) = (limit.unwrap_or(u64::MAX), self.state());
        if state.used > limit {
            return Err(InUse { limit, used: state.used });
        }
        state.limit = limit;
        Ok(())
    }

    /// Sets or clears the throttle on a container's memory growth.
    pub(crate) fn set_throttle(&self, throttle: Option<Throttle>) {
        self.state().throttle = throttle;
    }

    /// Sets a pod's reservation (`memory.min`, `memory.low`).
    pub(crate) fn set_reservation(&self, reserved: Reservation) {
        let mut state = self.state();
        let before = state.unused_reservation();
        state.reserved = reserved;
        self.update_node_reservation(before, state.unused_reservation());
    }

    /// Sets a pod's memory request.
    pub(crate) fn set_request(&self, bytes: u64) {
        self.state().request = bytes;
    }

    /// Returns whether a pod has a request that covers `more` bytes.
    pub(crate) fn is_within_request(&self, more: u64) -> bool {
        self.state().is_within_request(more)
    }

    /// Returns whether the pod of this container has a memory request.
    pub(crate) fn pod_has_request(&self) -> bool {
        self.parent.as_ref().is_some_and(|pod| pod.state().request > 0)
    }

    pub(crate) fn count(&self, counted: Counted) -> u64 {
        self.counts[counted as usize].load(Ordering::Relaxed)
    }

    /// Changes one holder's part of a count from `before` to `after`.
    pub(crate) fn recount(&self, counted: Counted, before: usize, after: usize) {
        self.counts[counted as usize].fetch_add((after as u64).wrapping_sub(before as u64), Ordering::Relaxed);
        if let Some(parent) = &self.parent {
            parent.recount(counted, before, after);
        }
    }

    /// Returns the node's account.
    pub(crate) fn root(self: &Arc<Self>) -> &Arc<Self> {
        self.parent.as_ref().map_or(self, Self::root)
    }

    /// Returns the current and peak usage.
    pub(crate) fn usage(&self) -> MemoryUse {
        let AccountState { limit, used, peak, refused, .. } = *self.state();
        MemoryUse { used, peak, limit: (limit < u64::MAX).then_some(limit), refused }
    }

    /// Returns the peak usage without the transient part and the memories of measured probes and hooks.
    pub(crate) fn main_peak(&self) -> u64 {
        self.state().main_peak
    }

    /// Changes the part of the usage that one probe or hook holds from `before` to `after` bytes.
    pub(crate) fn mark_exec(&self, before: u64, after: u64) {
        let mut state = self.state();
        state.execs = state.execs.wrapping_sub(before).wrapping_add(after);
    }

    /// Returns whether the limit of this container or of its pod has rejected a charge.
    pub(crate) fn has_refused(&self) -> bool {
        let refused = self.state().refused;
        self.level != Level::Node && (refused > 0 || self.parent.as_ref().is_some_and(|parent| parent.has_refused()))
    }

    /// Returns the lowest limit of this account and its ancestors.
    pub(crate) fn effective_limit(&self) -> u64 {
        let limit = self.state().limit;
        self.parent.as_ref().map_or(limit, |parent| parent.effective_limit().min(limit))
    }

    /// Returns the bytes that can be charged while each limit, divided by `divisor`, stays free.
    pub(crate) fn room_beyond_reserve(&self, divisor: u64) -> u64 {
        let AccountState { limit, used, .. } = *self.state();
        let room = (limit - limit / divisor).saturating_sub(used);
        self.parent.as_ref().map_or(room, |parent| parent.room_beyond_reserve(divisor).min(room))
    }

    /// Changes a transient part of the usage from `before` to `after` bytes.
    ///
    /// Such memory is optional, but cannot be reclaimed at once. It must not get a guest killed that fits without it.
    pub(crate) fn mark_transient(&self, before: u64, after: u64) {
        let mut state = self.state();
        state.transient = state.transient - before + after;
        if let Some(parent) = &self.parent {
            parent.mark_transient(before, after);
        }
    }

    /// Changes a transient charge that no limit can reject from `before` to `after` bytes.
    pub(crate) fn hold_transient(&self, before: u64, after: u64) {
        let none = Reservation::default();
        if after > before {
            self.mark_transient(before, after);
            let _ = self.charge_for_child(after - before, ChargeKind::Spent, none, none);
        } else {
            self.release(before - after);
            self.mark_transient(before, after);
        }
    }

    pub(crate) fn has_room(&self, requested: u64) -> bool {
        let state = self.state();
        let has_room = state.firm_usage(self.level).saturating_add(requested) <= state.limit;
        let is_requested = state.is_within_request(requested);
        drop(state);
        has_room && (is_requested || self.parent.as_ref().is_none_or(|parent| parent.has_room(requested)))
    }

    /// Checks that the node has `bytes` free for temporary use, ignoring the pod and container limits.
    pub(crate) fn check_node_headroom(&self, bytes: u64) -> Result<(), OutOfMemory> {
        match &self.parent {
            Some(parent) => parent.check_node_headroom(bytes),
            None => self.charge(bytes).map(|()| self.release(bytes)),
        }
    }

    /// Charges bytes to this account and its ancestors. Locks are only taken from child to parent, which prevents
    /// deadlock.
    pub(crate) fn charge(&self, asked: u64) -> Result<(), OutOfMemory> {
        self.charge_for_child(asked, ChargeKind::Ordinary, Reservation::default(), Reservation::default())
    }

    /// Like [`charge`](Self::charge), for the memory of a measured probe or hook.
    pub(crate) fn charge_exec(&self, asked: u64) -> Result<(), OutOfMemory> {
        self.mark_exec(0, asked);
        self.charge(asked).inspect_err(|_| self.mark_exec(asked, 0))
    }

    /// Charges bytes on behalf of a child whose unused reservation is `before` without the charge and `after` with it.
    fn charge_for_child(
        &self,
        asked: u64,
        kind: ChargeKind,
        before: Reservation,
        after: Reservation,
    ) -> Result<(), OutOfMemory> {
        let mut state = self.state();
        let AccountState { limit, used, .. } = *state;
        let total = used.saturating_add(asked);
        let others = match self.level {
            Level::Node => state.reserved.without(before),
            Level::Pod | Level::Container => Reservation::default(),
        };
        // Other pods' soft reservations yield to a request that the pod's own reservation covers.
        let is_within_reservation = before.hard + before.soft >= asked;
        let reserved = others.hard + if is_within_reservation { 0 } else { others.soft };
        let needed = state.firm_usage(self.level).saturating_add(asked).saturating_add(reserved);
        let is_exempt = kind == ChargeKind::Spent || (kind, self.level) == (ChargeKind::Assured, Level::Node);
        if needed > limit && !is_exempt {
            state.refused += 1;
            return Err(OutOfMemory { whose: self.level, limit, used, reserved, asked });
        }
        match &self.parent {
            Some(parent) => {
                let is_requested = kind == ChargeKind::Buffer && state.is_within_request(asked);
                let kind = if is_requested { ChargeKind::Assured } else { kind };
                parent.charge_for_child(
                    asked,
                    kind,
                    state.unused_reservation(),
                    AccountState { used: total, ..*state }.unused_reservation(),
                )?;
            }
            None => state.reserved = others.and(after),
        }
        state.used = total;
        state.peak = state.peak.max(total);
        state.main_peak = state.main_peak.max(total.saturating_sub(state.transient).saturating_sub(state.execs));
        Ok(())
    }

    pub(crate) fn release(&self, bytes: u64) {
        let mut state = self.state();
        let before = state.unused_reservation();
        state.used -= bytes;
        self.update_node_reservation(before, state.unused_reservation());
        if let Some(parent) = &self.parent {
            parent.release(bytes);
        }
    }

    /// Returns how long the container is throttled after growing by `grown` bytes.
    pub(crate) fn throttle_delay(&self, grown: u64) -> Duration {
        let state = self.state();
        state.throttle.map_or(Duration::ZERO, |throttle| throttle.delay(state.used, grown))
    }

    /// Updates the node's total after a pod's unused reservation has changed.
    fn update_node_reservation(&self, before: Reservation, after: Reservation) {
        if let (Level::Pod, Some(node)) = (self.level, &self.parent) {
            let mut node = node.state();
            node.reserved = node.reserved.without(before).and(after);
        }
    }

    fn state(&self) -> MutexGuard<'_, AccountState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_RESERVATION: Reservation = Reservation { hard: 0, soft: 0 };

    // spec: RES-10
    #[test]
    fn reserved_memory_stays_available_to_its_pod() {
        let node = Arc::new(Account::for_node(Some(100)));
        let pod = |reserved: Reservation| {
            let pod = Arc::new(Account::for_pod(node.clone(), None));
            pod.set_reservation(reserved);
            (Account::for_container(pod.clone(), None), pod)
        };
        let (guaranteed, _) = pod(Reservation { hard: 40, soft: 0 });
        let (burstable, burstable_pod) = pod(Reservation { hard: 0, soft: 20 });
        let (best_effort, _) = pod(NO_RESERVATION);
        assert!(best_effort.charge(40).is_ok());
        let refused = best_effort.charge(1).expect_err("60 bytes are reserved for other pods").to_string();
        let expected = "memory limit of the node (100 bytes) exceeded: 40 bytes in use, 1 more requested, 60 reserved for other pods";
        assert_eq!(refused, expected);
        assert_eq!(best_effort.charge(1).map_err(|error| error.limit()), Err(MemoryLimit::Node));
        assert!(burstable.charge(20).is_ok(), "within its reservation");
        assert!(burstable.charge(1).is_err(), "beyond its reservation");
        assert!(guaranteed.charge(40).is_ok());
        assert_eq!(node.usage().used, 100);
        // Released memory is reserved again for as long as the pod exists.
        burstable.release(20);
        assert!(best_effort.charge(1).is_err());
        drop((burstable, burstable_pod));
        assert!(best_effort.charge(20).is_ok());
    }

    // spec: RES-10
    #[test]
    fn soft_reservation_yields_to_requests_hard_does_not() {
        let node = Arc::new(Account::for_node(Some(100)));
        let pod = |reserved: Reservation| {
            let pod = Arc::new(Account::for_pod(node.clone(), None));
            pod.set_reservation(reserved);
            Account::for_container(pod, None)
        };
        let first = pod(Reservation { hard: 0, soft: 60 });
        // Reservations exceed the capacity, as happens when a node's memory shrinks.
        let second = pod(Reservation { hard: 70, soft: 0 });
        assert!(first.charge(31).is_err(), "hard");
        assert!(first.charge(30).is_ok());
        assert!(second.charge(70).is_ok(), "soft");
        assert_eq!(node.usage().used, 100);
    }
}
