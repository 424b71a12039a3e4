//! The memory that a container may spend on larger socket buffers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::account::{Account, Charge};

/// The grown buffers of a container may use its memory limit divided by this number.
const SHARE_DIVISOR: u64 = 8;
/// Buffers grow only while each memory limit, divided by this number, stays free.
const RESERVE_DIVISOR: u64 = 4;
/// Maximum number of a container's connections with grown buffers. Each holds a second descriptor, also after its close.
const MAX_CONNECTIONS: usize = 16;

/// The budget of one container.
#[derive(Debug)]
pub(crate) struct BufferBudget {
    account: Arc<Account>,
    /// Bytes that are leased.
    used: AtomicU64,
    connections: Arc<Semaphore>,
    pub(super) threads: Handle,
}

/// A part of the budget, which is charged to the container until it is dropped.
#[derive(Debug)]
pub(super) struct Lease {
    budget: Arc<BufferBudget>,
    charge: Charge,
    bytes: u64,
}

impl BufferBudget {
    pub(crate) fn new(account: Arc<Account>, threads: Handle) -> Arc<Self> {
        let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        Arc::new(Self { account, used: AtomicU64::new(0), connections, threads })
    }

    /// Returns the permit that a connection needs to grow its buffers, unless all are in use.
    pub(super) fn admit(&self) -> Option<OwnedSemaphorePermit> {
        self.connections.clone().try_acquire_owned().ok()
    }

    /// Returns a lease of zero bytes.
    pub(super) fn lease(self: &Arc<Self>) -> Lease {
        Lease { budget: self.clone(), charge: Charge::new(self.account.clone()), bytes: 0 }
    }
}

impl Lease {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Grows the lease towards `wanted` bytes, as far as the budget allows.
    pub(super) fn grow(&mut self, wanted: u64) {
        let BufferBudget { account, used, .. } = &*self.budget;
        let share = account.effective_limit() / SHARE_DIVISOR;
        let wanted = wanted.saturating_sub(self.bytes).min(account.room_beyond_reserve(RESERVE_DIVISOR));

        let mut more = 0;
        let _ = used.try_update(Ordering::Relaxed, Ordering::Relaxed, |used| {
            more = wanted.min(share.saturating_sub(used));
            Some(used + more)
        });

        match self.charge.set(self.bytes + more) {
            Ok(()) => {
                account.mark_transient(self.bytes, self.bytes + more);
                self.bytes += more;
            }
            Err(_) => _ = used.fetch_sub(more, Ordering::Relaxed),
        }
    }

    /// Reduces the lease to at most `bytes`.
    pub(super) fn shrink(&mut self, bytes: u64) {
        let bytes = bytes.min(self.bytes);
        self.budget.account.mark_transient(self.bytes, bytes);

        // Lowering a charge cannot fail.
        let _ = self.charge.set(bytes);
        self.budget.used.fetch_sub(self.bytes - bytes, Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.shrink(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 32 << 20;

    fn budget() -> Arc<BufferBudget> {
        let pod = Account::for_pod(Arc::new(Account::for_node(None)), Some(LIMIT));
        BufferBudget::new(Arc::new(Account::for_container(Arc::new(pod), Some(LIMIT))), Handle::current())
    }

    #[tokio::test]
    async fn grown_buffers_leave_the_guest_its_whole_limit() {
        let budget = budget();
        let mut lease = budget.lease();
        lease.grow(u64::MAX);
        assert_eq!(budget.account.usage().used, LIMIT / SHARE_DIVISOR);

        let mut guest = Charge::new(budget.account.clone());
        assert!(guest.set(LIMIT).is_ok());
        assert!(guest.set(LIMIT + 1).is_err());

        drop(lease);
        assert!(guest.set(LIMIT + 1).is_err());
        assert_eq!(budget.account.usage().used, LIMIT);
    }

    #[tokio::test]
    async fn connections_are_limited() {
        let budget = budget();
        let mut permits: Vec<_> = (0..=MAX_CONNECTIONS).map_while(|_| budget.admit()).collect();
        assert_eq!(permits.len(), MAX_CONNECTIONS);

        permits.pop();
        assert!(budget.admit().is_some());
    }
}
