//! Lets root run the subcommands that write an agent's files, although the agent runs as another user.
//!
//! The agent could not use private files of root, and root should not write where another user can place symlinks. The
//! process therefore becomes the agent's user. It keeps only the right to read any file, which its inputs may need.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{env, io};

use anyhow::{Context as _, Result};
use rustix::thread::{CapabilitySet, CapabilitySets};

/// Name of the store in a data directory. Only the agent writes it.
const STORE: &str = "state.redb";

/// An unprivileged user who owns an agent's files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AgentUser {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

impl AgentUser {
    /// Returns the owner of a file. Returns `None` if that is root, or if this process is not root.
    pub(crate) fn owner(file: &Metadata) -> Option<Self> {
        let is_other = file.uid() != 0 && rustix::process::geteuid().is_root();
        is_other.then(|| Self { uid: file.uid(), gid: file.gid() })
    }

    /// Returns the [owner](Self::owner) of the store in a data directory. Before the agent's first start, it returns
    /// that of the images, or else that of the directory.
    pub(crate) fn for_data_dir(dir: &Path) -> Option<Self> {
        if let Some(file) = [STORE, "images"].iter().find_map(|name| fs::symlink_metadata(dir.join(name)).ok()) {
            return Self::owner(&file);
        }
        // The caller of sudo may have created the directory for an agent that they also start with sudo.
        let caller = env::var("SUDO_UID").ok().and_then(|uid| uid.parse().ok());
        Self::owner(&fs::metadata(dir).ok()?).filter(|owner| Some(owner.uid) != caller)
    }

    /// Makes this process run as the user, who owns `path`. The calling thread, and the threads and processes that it
    /// starts later, can still read all files.
    pub(crate) fn assume(self, path: &Path) -> Result<()> {
        let (path, uid) = (path.display(), self.uid);
        self.switch().with_context(|| format!("{path}: it belongs to user {uid}; run the command as that user"))
    }

    fn switch(self) -> io::Result<()> {
        let permitted = rustix::thread::capabilities(None)?.permitted;
        // Container runtimes grant only the second capability by default.
        let candidates = [CapabilitySet::DAC_READ_SEARCH, CapabilitySet::DAC_OVERRIDE];
        let kept = candidates.into_iter().find(|candidate| permitted.contains(*candidate));
        rustix::thread::set_keep_capabilities(kept.is_some())?;
        // SAFETY: the list of groups is empty, and all other arguments are integers.
        let has_changed = unsafe {
            libc::setgroups(0, std::ptr::null()) == 0 && libc::setgid(self.gid) == 0 && libc::setuid(self.uid) == 0
        };
        if !has_changed {
            return Err(io::Error::last_os_error());
        }
        if let Some(kept) = kept {
            let sets = CapabilitySets { effective: kept, permitted: kept, inheritable: kept };
            rustix::thread::set_capabilities(None, sets)?;
            rustix::thread::configure_capability_in_ambient_set(kept, true)?;
        }
        Ok(())
    }
}

/// Makes root run as the user of the agent with this data directory. Does nothing for other users.
pub(crate) fn act_as_agent(data_dir: &Path) -> Result<()> {
    AgentUser::for_data_dir(data_dir).map_or(Ok(()), |user| user.assume(data_dir))
}

/// Logs a warning if root starts an agent in the data directory of another user's agent.
pub(crate) fn warn_if_foreign(data_dir: &Path) {
    if let Some(user) = fs::symlink_metadata(data_dir.join(STORE)).ok().as_ref().and_then(AgentUser::owner) {
        let (dir, uid) = (data_dir.display(), user.uid);
        tracing::warn!(
            "{dir} belongs to user {uid}, who cannot use the files that root creates; run the agent as that user, or \
             run `chown -R root: {dir}`"
        );
    }
}
