//! The rights of a container to change the modes and the owners of files.

/// The relation between the IDs of a pod and those of the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdMap {
    /// The IDs are the same.
    Host,
    /// The pod's IDs from 0 are these IDs of the host.
    Range {
        /// The host's ID for ID 0.
        first: u32,
        /// The highest ID of the host that the pod has.
        last: u32,
    },
    /// The node cannot change owners, so the container has the agent's IDs.
    AgentOnly {
        /// The UID as which the agent's user appears.
        user: u32,
        /// The GID as which the agent's group appears.
        group: u32,
    },
}

/// The parts of a security context that apply to `chmod` and `chown`. Only user 0 has capabilities.
#[derive(Clone, Copy, Debug)]
pub struct FilePrivileges {
    /// The IDs of the pod.
    pub ids: IdMap,
    /// Whether the container has `CAP_CHOWN`, and can change the owner of any file.
    pub has_chown: bool,
    /// Whether the container has `CAP_FOWNER`, and can change the mode of any file.
    pub has_fowner: bool,
}

impl Default for FilePrivileges {
    fn default() -> Self {
        Self { ids: IdMap::Host, has_chown: true, has_fowner: true }
    }
}
