//! The memory that a container may spend on larger socket buffers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::runtime::Handle;

use crate::account::{Account, Charge};

/// The grown buffers of a container may use its memory limit divided by this number.
const SHARE_DIVISOR: u64 = 8;
/// Buffers grow only while each memory limit, divided by this number, stays free.
const RESERVE_DIVISOR: u64 = 4;

/// The budget of one container.
#[derive(Debug)]
pub(crate) struct BufferBudget {
    account: Arc<Account>,
    /// Bytes that are leased.
    used: AtomicU64,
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
        Arc::new(Self { account, used: AtomicU64::new(0), threads })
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
        let _ = used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |used| {
            more = wanted.min(share.saturating_sub(used));
            Some(used + more)
        });

        match self.charge.set(self.bytes + more) {
            Ok(()) => self.bytes += more,
            Err(_) => _ = used.fetch_sub(more, Ordering::Relaxed),
        }
    }

    /// Reduces the lease to at most `bytes`.
    pub(super) fn shrink(&mut self, bytes: u64) {
        let bytes = bytes.min(self.bytes);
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
