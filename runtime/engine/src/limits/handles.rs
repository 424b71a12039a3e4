//! Limits on open handles (files, directories, sockets, streams and timers). There is a limit per instance, and a
//! node-wide one that leaves the agent enough file descriptors (RES-06).
//!
//! Each handle is an entry in an instance's resource table and uses at most one file descriptor. Tables do not report
//! their size, so they are counted periodically before host calls. The more quota is left, the less often they are
//! counted.

use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use husk_core::shortage::share_left;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use wasmtime::component::{ResourceTable, ResourceTableError};

use super::account::{Account, Counted};

/// Number of handles guaranteed to each instance. Further handles come from the shared pool.
const GUARANTEED: usize = 64;
/// Minimum spare quota leased after a count. A quarter of the open handles is leased if that is more.
const MIN_HEADROOM: usize = 64;
/// Quota that an instance keeps beyond its headroom, so that a short request does not touch the pool that all threads share.
const MAX_SURPLUS: usize = 16;
/// Assumed number of handles that one host call adds. A call that adds more, such as a poll on many pollables, is
/// counted late.
const PER_CALL: usize = 8;
/// Number of connections that a server accepts even if the agent is short of descriptors.
const FEW_CONNECTIONS: usize = 4;

/// The node-wide pool of handles beyond those guaranteed to each instance.
#[derive(Debug)]
pub(crate) struct HandlePool {
    /// Maximum number of handles per instance.
    limit: usize,
    available: AtomicUsize,
}

impl HandlePool {
    /// Creates a pool of half of `open_files`, with the given per-instance limit. The other half is for the agent and
    /// the guaranteed handles.
    pub(crate) fn new(limit: usize, open_files: u64) -> Self {
        let pool_size = usize::try_from(open_files / 2).unwrap_or(usize::MAX);
        Self { limit, available: AtomicUsize::new(pool_size) }
    }

    /// Takes up to `requested` handles for an instance that has `held` from the pool, and returns their number.
    fn take(&self, held: usize, requested: usize) -> usize {
        let mut got = 0;
        let _ = self.available.try_update(Ordering::Relaxed, Ordering::Relaxed, |available| {
            got = requested.min(share_left(held as u64, available as u64) as usize);
            Some(available - got)
        });
        got
    }

    fn release(&self, handles: usize) {
        self.available.fetch_add(handles, Ordering::Relaxed);
    }
}

/// The part of the agent's last descriptors that an instance must leave to others when it opens a file or a socket.
///
/// The guaranteed handles of many instances can exceed the agent's limit, and do so faster than the kubelet measures.
#[derive(Clone, Copy)]
pub(crate) struct Margin {
    divisor: Option<u64>,
}

impl Margin {
    pub(crate) fn new(table: &mut ResourceTable, container: &Account) -> Self {
        let holds_many = table.iter_mut().nth(GUARANTEED / 2).is_some();
        let divisor = match (holds_many, container.pod_has_request()) {
            (true, false) => Some(16),
            // With so few left, the kubelet ends the largest holder.
            (true, true) | (false, false) => Some(40),
            (false, true) => None,
        };
        Self { divisor }
    }

    /// Returns the margin for an incoming connection. Clients must not cause a shortage for which their server is ended.
    pub(crate) fn for_connection(connections: usize) -> Self {
        Self { divisor: (connections > FEW_CONNECTIONS).then_some(16) }
    }

    /// Fails if only the margin is free. This must precede the call, which may truncate a file.
    pub(crate) fn check(self) -> Result<(), Errno> {
        let Some(divisor) = self.divisor else { return Ok(()) };
        let Some(limit) = rustix::process::getrlimit(rustix::process::Resource::Nofile).current else { return Ok(()) };

        // Linux assigns the lowest free number.
        let next = rustix::fs::open(c"/", OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?.as_raw_fd();
        if u64::from(next.cast_unsigned()) < limit - limit / divisor { Ok(()) } else { Err(Errno::MFILE) }
    }
}

/// An instance's current handle quota.
#[derive(Debug)]
pub(crate) struct Lease {
    pool: Arc<HandlePool>,
    /// Number of handles leased from the shared pool.
    shared: usize,
    /// Number of handles that can be added before the table is counted again.
    uncounted: usize,
    /// The account in which the open handles are counted, and their number there.
    counted: Option<(Arc<Account>, usize)>,
}

impl Lease {
    pub(crate) fn new(pool: Arc<HandlePool>) -> Self {
        Self { pool, shared: 0, uncounted: 0, counted: None }
    }

    /// Makes the lease count the open handles in a container's account.
    pub(crate) fn counted_in(mut self, account: Arc<Account>) -> Self {
        self.counted = Some((account, 0));
        self
    }

    fn recount(&mut self, open: usize) {
        if let Some((account, counted)) = &mut self.counted {
            account.recount(Counted::Handles, std::mem::replace(counted, open), open);
        }
    }

    /// Checks the quota before a host call, which may add entries to the table. Returns `true` if the table was
    /// counted.
    ///
    /// # Errors
    /// Fails if the instance holds more handles than it is allowed.
    pub(crate) fn check(&mut self, table: &mut ResourceTable) -> Result<bool, ResourceTableError> {
        if let Some(available) = self.uncounted.checked_sub(PER_CALL) {
            self.uncounted = available;
            return Ok(false);
        }
        table.set_max_capacity(self.pool.limit);
        let open_count = table.iter_mut().count();
        let wanted = open_count + MIN_HEADROOM.max(open_count / 4);
        if !(wanted..=wanted + MAX_SURPLUS).contains(&self.allowed()) {
            self.resize(wanted);
            self.recount(open_count);
        }

        let allowed = self.allowed();
        self.uncounted = allowed.checked_sub(open_count).ok_or(ResourceTableError::Full)?.saturating_sub(PER_CALL);
        Ok(true)
    }

    /// Grows or shrinks the quota to `handles`. Returns `false` if the quota is smaller because a limit is reached.
    pub(crate) fn resize(&mut self, handles: usize) -> bool {
        let needed_from_pool = handles.min(self.pool.limit).saturating_sub(GUARANTEED);
        match needed_from_pool.checked_sub(self.shared) {
            Some(more) => self.shared += self.pool.take(self.shared, more),
            None => self.release(self.shared - needed_from_pool),
        }
        handles <= self.allowed()
    }

    /// Grows the quota to at least `handles`. Returns `false` if a limit is reached.
    pub(crate) fn reserve(&mut self, handles: usize) -> bool {
        handles <= self.allowed() || self.resize(handles)
    }

    fn allowed(&self) -> usize {
        self.pool.limit.min(GUARANTEED + self.shared)
    }

    fn release(&mut self, handles: usize) {
        self.shared -= handles;
        self.pool.release(handles);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.release(self.shared);
        self.recount(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wasmtime::component::Resource;

    /// An instance that opens as many handles as it can.
    struct Hog {
        lease: Lease,
        table: ResourceTable,
        held: Vec<Resource<()>>,
    }

    impl Hog {
        fn new(pool: &Arc<HandlePool>) -> Self {
            Self { lease: Lease::new(pool.clone()), table: ResourceTable::new(), held: Vec::new() }
        }

        fn try_open(&mut self) -> bool {
            let opened = self.lease.check(&mut self.table).and_then(|_| self.table.push(()));
            let is_open = opened.is_ok();
            self.held.extend(opened);
            is_open
        }

        fn close_all(&mut self) {
            for handle in self.held.drain(..) {
                self.lease.check(&mut self.table).expect("closing stays within the quota");
                self.table.delete(handle).expect("handle exists");
            }
        }

        /// Opens handles until that fails, and returns how many are open.
        fn open_until_limit(&mut self) -> usize {
            while self.try_open() {}
            self.held.len()
        }
    }

    /// Returns whether `held` is at the limit or one above it, because the limit may be enforced one call late.
    fn is_about(held: usize, limit: usize) -> bool {
        (limit..=limit + 1).contains(&held)
    }

    // spec: RES-06
    #[test]
    fn per_instance_and_shared_limits_apply() {
        let handles = Arc::new(HandlePool::new(1000, 4000));
        let [mut first, mut second, mut third, mut late] = [(); 4].map(|()| Hog::new(&handles));
        assert_eq!(first.open_until_limit(), 1000);
        // The first instance holds 936 of the pool's 2,000 handles. Each later one gets four fifths of the rest.
        for (hog, shared) in [(&mut second, 851), (&mut third, 170), (&mut late, 34)] {
            let held = hog.open_until_limit();
            assert!(is_about(held, GUARANTEED + shared), "{held}");
        }
        drop((first, second, third, late));
        assert_eq!(handles.available.load(Ordering::Relaxed), 2000, "the pool is full again");
    }

    // spec: RES-06
    #[test]
    fn closed_handles_return_to_the_pool() {
        let handles = Arc::new(HandlePool::new(1000, 1250));
        let [mut first, mut second] = [(); 2].map(|()| Hog::new(&handles));
        for _ in 0..GUARANTEED + 500 {
            assert!(first.try_open());
        }
        first.close_all();
        for _ in 0..GUARANTEED + 400 {
            assert!(second.try_open(), "the first instance returned its unused quota: {handles:?}");
        }
        // The first instance's table still has its old capacity.
        let held = first.open_until_limit();
        assert!(held <= GUARANTEED + 181, "{held}");
    }

    #[test]
    fn repeated_requests_leave_the_pool_unchanged() {
        let handles = Arc::new(HandlePool::new(1000, 4000));
        let mut server = Hog::new(&handles);
        let mut leased = Vec::new();
        for _ in 0..100 {
            (0..5).for_each(|_| assert!(server.try_open()));
            server.close_all();
            leased.push(server.lease.shared);
        }

        leased.dedup();
        assert!(leased.len() <= 6, "{leased:?}");
    }

    #[test]
    fn guaranteed_handles_can_be_reopened_indefinitely() {
        let handles = Arc::new(HandlePool::new(1000, 0));
        let mut modest = Hog::new(&handles);
        for _ in 0..1000 {
            for _ in 0..GUARANTEED {
                assert!(modest.try_open());
            }
            modest.close_all();
        }
    }
}
