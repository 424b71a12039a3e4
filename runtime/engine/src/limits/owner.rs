//! File access under a container's user and groups (META-06, META-07).
//!
//! An *owner* is the UID, primary GID and supplementary GIDs that a container runs as. A guest is not a process and has
//! no credentials, but the kernel checks those of the thread that accesses a file. The
//! [file threads](super::file_threads) of a container therefore have its owner and, unless the UID is 0, no capabilities.

use std::cell::Cell;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use rustix::process::{Gid, Uid, getegid, geteuid, getgroups};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

use crate::spec::owner::Owner;

thread_local! {
    /// Set while this thread has the credentials of an owner.
    static SWITCHED: Cell<Option<Switched>> = const { Cell::new(None) };
}

struct Switched {
    owner: Arc<Owner>,
    agent: Owner,
}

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
    /// Checks on a temporary thread that the credentials can be set. Consecutive replicas share one check.
    pub(crate) fn check(&self) -> Result<Arc<Self>, OwnerError> {
        static LATEST: Mutex<Option<Arc<Owner>>> = Mutex::new(None);

        let mut latest = LATEST.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = latest.as_ref().filter(|known| ***known == *self) {
            return Ok(known.clone());
        }

        let owner = Arc::new(self.clone());
        try_thread(Some(owner.clone())).map_err(|source| OwnerError { owner: self.clone(), source })?;
        Ok(latest.insert(owner).clone())
    }

    fn set_user(&self) -> io::Result<()> {
        // The real UID stays the agent's, so that the user cannot signal the thread, and the thread can switch back.
        Ok(set_thread_res_uid(None, Uid::from_raw(self.user), None)?)
    }

    fn set_groups(&self) -> io::Result<()> {
        let groups: Vec<Gid> = self.groups.iter().copied().map(Gid::from_raw).collect();
        set_thread_groups(&groups)?;
        Ok(set_thread_res_gid(None, Gid::from_raw(self.group), None)?)
    }
}

/// Checks that a thread can be started, and can switch to `owner`.
pub(super) fn try_thread(owner: Option<Arc<Owner>>) -> io::Result<()> {
    let thread = std::thread::Builder::new().spawn(move || owner.map_or(Ok(()), try_switch))?;
    thread.join().unwrap_or_else(|_| Err(io::Error::other("the credential check panicked")))
}

fn try_switch(owner: Arc<Owner>) -> io::Result<()> {
    let groups = getgroups()?.into_iter().map(Gid::as_raw).collect();
    let agent = Owner { user: geteuid().as_raw(), group: getegid().as_raw(), groups };

    owner.set_groups()?;
    owner.set_user()?;
    SWITCHED.set(Some(Switched { owner, agent }));
    Ok(())
}

/// Gives the calling thread the credentials of an owner that has been [checked](Owner::check).
pub(super) fn switch_to(owner: Arc<Owner>) {
    park_on_error(try_switch(owner));
}

/// Returns whether the calling thread has the credentials of an owner, which a thread that it starts would inherit.
pub(super) fn is_switched() -> bool {
    let switched = SWITCHED.take();
    let is_switched = switched.is_some();
    SWITCHED.set(switched);
    is_switched
}

/// Runs `work` on the calling thread, with the agent's credentials.
pub(crate) fn as_agent<T>(work: impl FnOnce() -> T) -> T {
    let _suspended = Suspended::new();
    work()
}

/// Guard that restores the credentials of the thread's owner, even after a panic.
struct Suspended(Arc<Owner>);

impl Suspended {
    fn new() -> Option<Self> {
        let Switched { owner, agent } = SWITCHED.take()?;
        // The UID comes first, because it restores the capability to change groups.
        park_on_error(agent.set_user().and_then(|()| agent.set_groups()));
        Some(Self(owner))
    }
}

impl Drop for Suspended {
    fn drop(&mut self) {
        switch_to(self.0.clone());
    }
}

/// Keeps a thread with the wrong credentials from doing any further work.
fn park_on_error(switched: io::Result<()>) {
    let Err(error) = switched else { return };
    tracing::error!("cannot change the user of a thread: {error}");
    loop {
        std::thread::park();
    }
}
