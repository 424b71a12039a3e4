//! The rules by which a container may change the modes and the owners of files.
//!
//! The kernel cannot apply them alone. A thread of user 0 has all of the agent's capabilities, and that of a pod with
//! its own IDs has none, whatever the security context grants.

use rustix::fs::{FileType, Stat};
use rustix::io::{Errno, Result};
use rustix::process::{getegid, geteuid, getgroups};

use crate::spec::privileges::{FilePrivileges, IdMap};

/// The ID that a pod sees for a user or a group that it does not have.
const OVERFLOW_ID: u32 = 65_534;
const SET_GROUP_ID: u32 = 0o2000;

/// The host's IDs with which a container accesses files, and its privileges.
#[derive(Debug)]
pub(crate) struct Credentials {
    pub(super) user: u32,
    pub(super) group: u32,
    groups: Vec<u32>,
    privileges: FilePrivileges,
    is_agent_root: bool,
}

/// The credentials with which a permitted change is made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Actor {
    Container,
    /// The agent, on behalf of a container that has the capability.
    Agent,
}

impl Credentials {
    /// Returns the credentials of a container that uses those of the agent. It must be called on one of its threads.
    pub(crate) fn from_agent(privileges: FilePrivileges) -> Self {
        let groups = getgroups().unwrap_or_default().iter().map(|group| group.as_raw()).collect();
        let user = geteuid().as_raw();
        Self { user, group: getegid().as_raw(), groups, privileges, is_agent_root: user == 0 }
    }

    /// Replaces the IDs with those of a container's own user.
    pub(crate) fn with_ids(self, user: u32, group: u32, groups: &[u32]) -> Self {
        Self { user, group, groups: groups.to_vec(), ..self }
    }

    /// Converts the host's UID and GID to those of the pod.
    pub(super) fn to_pod(&self, user: u32, group: u32) -> (u32, u32) {
        match self.privileges.ids {
            IdMap::Host => (user, group),
            IdMap::Range { first, .. } => {
                let convert = |id| if self.is_mapped(id) { id - first } else { OVERFLOW_ID };
                (convert(user), convert(group))
            }
            IdMap::AgentOnly { user: shown_user, group: shown_group } => (
                if user == self.user { shown_user } else { user },
                if group == self.group { shown_group } else { group },
            ),
        }
    }

    /// Converts an ID of the pod to that of the host.
    pub(super) fn to_host(&self, id: u32) -> Result<u32> {
        let on_host = match self.privileges.ids {
            IdMap::Host => Some(id).filter(|id| *id != u32::MAX),
            IdMap::Range { first, .. } => first.checked_add(id).filter(|id| self.is_mapped(*id)),
            IdMap::AgentOnly { .. } => return Err(Errno::NOTSUP),
        };
        on_host.ok_or(Errno::INVAL)
    }

    /// Checks that the container may change the mode of a file.
    pub(super) fn check_chmod(&self, file: &Stat) -> Result<Actor> {
        if self.privileges.has_fowner && self.is_root_for(file) {
            return Ok(Actor::Agent);
        }
        if file.st_uid == self.user { Ok(Actor::Container) } else { Err(Errno::PERM) }
    }

    /// Checks that the container may give a file to a user and a group of the host.
    pub(super) fn check_chown(&self, file: &Stat, user: Option<u32>, group: Option<u32>) -> Result<Actor> {
        if self.privileges.has_chown && self.is_root_for(file) {
            return Ok(Actor::Agent);
        }

        let keeps_user = user.is_none_or(|user| user == file.st_uid);
        let is_own_group =
            group.is_none_or(|group| [file.st_gid, self.group].contains(&group) || self.groups.contains(&group));
        if file.st_uid == self.user && keeps_user && is_own_group { Ok(Actor::Container) } else { Err(Errno::PERM) }
    }

    /// Returns the mode that a file gets in place of `requested`.
    ///
    /// A set-ID program in a volume would give its IDs to a user of the host. The set-group-ID bit that a directory
    /// already has implements `fsGroup`.
    pub(super) fn permitted_mode(&self, file: &Stat, requested: u32) -> u32 {
        let kind = FileType::from_raw_mode(file.st_mode);
        let inherited = if kind == FileType::Directory { file.st_mode & SET_GROUP_ID } else { 0 };
        requested & (0o1777 | inherited) | self.kept_bits(kind)
    }

    /// Returns the permissions that the owner of a file cannot lose. Without them, an unprivileged agent could neither
    /// measure, back up nor remove a volume, and user 0 could be locked out of a directory.
    pub(super) fn kept_bits(&self, kind: FileType) -> u32 {
        match kind {
            FileType::Directory => {
                if !self.is_agent_root || self.is_emulated_root() {
                    0o700
                } else {
                    0
                }
            }
            _ => {
                if self.is_agent_root {
                    0
                } else {
                    0o400
                }
            }
        }
    }

    /// Returns whether the container is user 0 of its pod, but an ordinary user to the kernel.
    pub(super) fn is_emulated_root(&self) -> bool {
        self.user != 0 && self.to_pod(self.user, self.group).0 == 0
    }

    /// Returns whether the container is user 0, and its capabilities extend to a file.
    fn is_root_for(&self, file: &Stat) -> bool {
        match self.privileges.ids {
            IdMap::Host => self.user == 0,
            IdMap::Range { first, .. } => {
                self.user == first && self.is_mapped(file.st_uid) && self.is_mapped(file.st_gid)
            }
            IdMap::AgentOnly { .. } => false,
        }
    }

    fn is_mapped(&self, id: u32) -> bool {
        match self.privileges.ids {
            IdMap::Range { first, last } => (first..=last).contains(&id),
            IdMap::Host | IdMap::AgentOnly { .. } => true,
        }
    }
}
