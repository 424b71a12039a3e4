//! File access under a container's user and groups (META-06, META-07).
//!
//! An *owner* is the UID, primary GID and supplementary GIDs that a container runs as. It owns the files that the
//! container's guest creates, and its permissions apply to the guest's file access.
//!
//! A guest is not a process and has no credentials, but the kernel checks the credentials of the thread that accesses a
//! file. A guest's file system calls run on blocking threads, so each owner gets its own, with the owner's UID and
//! groups and, unless the UID is 0, no capabilities. Everything else runs on the threads that all guests share.
//!
//! No thread is ever spawned from an owner's thread, so none inherits its credentials: blocking threads are requested
//! by guests, which run on the shared threads.

use std::collections::HashMap;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use rustix::process::{Gid, Uid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

use crate::limits::threads::Threads;
use crate::spec::owner::Owner;

/// Error returned when the agent cannot switch to an owner's credentials.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot access files as user {} and group {}: {source}; run the agent as root, with CAP_SETUID and CAP_SETGID",
    owner.user, owner.group
)]
pub(crate) struct OwnerError {
    owner: Owner,
    source: io::Error,
}

impl Owner {
    /// Sets the calling thread's effective UID and groups. The real UID stays root, so that the user cannot signal the
    /// thread.
    fn apply_to_thread(&self) -> io::Result<()> {
        let groups: Vec<Gid> = self.groups.iter().copied().map(Gid::from_raw).collect();
        set_thread_groups(&groups)?;
        set_thread_res_gid(None, Gid::from_raw(self.group), None)?;
        set_thread_res_uid(None, Uid::from_raw(self.user), None)?;
        Ok(())
    }

    /// Checks on a temporary thread that the credentials can be set.
    fn check(&self) -> io::Result<()> {
        let owner = self.clone();
        let check_thread =
            std::thread::Builder::new().name("husk-owner".into()).spawn(move || owner.apply_to_thread())?;
        check_thread.join().unwrap_or_else(|_| Err(io::Error::other("the credential check panicked")))
    }
}

/// The thread pools of the owners that have containers.
#[derive(Debug, Default)]
pub(crate) struct Owners(Mutex<HashMap<Owner, Weak<Threads>>>);

/// Handle to an owner's thread pool, which stops when the last handle is dropped.
#[derive(Clone, Debug)]
pub(crate) struct OwnerThreads(Arc<Threads>);

impl Owners {
    /// Returns the thread pool for an owner, starting it if needed.
    pub(crate) fn threads_for(&self, owner: &Owner) -> Result<OwnerThreads, OwnerError> {
        let failed = |source| OwnerError { owner: owner.clone(), source };
        let mut pools = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(threads) = pools.get(owner).and_then(Weak::upgrade) {
            return Ok(OwnerThreads(threads));
        }
        owner.check().map_err(failed)?;
        pools.retain(|_, threads| threads.strong_count() > 0);
        let credentials = owner.clone();
        let threads = Threads::start(1, move || {
            if let Err(error) = credentials.apply_to_thread() {
                // Unexpected, because the check just succeeded. Park forever: a thread that is still root must never
                // work for this owner.
                tracing::error!("cannot switch thread to user {}: {error}", credentials.user);
                loop {
                    std::thread::park();
                }
            }
        });
        let threads = Arc::new(threads.map_err(failed)?);
        pools.insert(owner.clone(), Arc::downgrade(&threads));
        Ok(OwnerThreads(threads))
    }
}

impl OwnerThreads {
    /// Runs a guest so that its blocking operations use the owner's threads.
    pub(crate) async fn run<T>(&self, guest: impl Future<Output = T>) -> T {
        let mut guest = pin!(guest);
        std::future::poll_fn(|context| {
            let _entered = self.0.handle().enter();
            guest.as_mut().poll(context)
        })
        .await
    }
}
