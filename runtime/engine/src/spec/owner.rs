//! The user and groups under which a container accesses files.

/// A host user and its groups.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Owner {
    /// UID, which owns the files that the guest creates.
    pub user: u32,
    /// Primary GID.
    pub group: u32,
    /// Supplementary GIDs.
    pub groups: Vec<u32>,
}
