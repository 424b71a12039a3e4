//! The mapping of pods to host users, which determines who owns their files (META-06, META-07).
//!
//! A pod with `hostUsers: false` has a range of IDs that no other pod on the node has, and its user 0 is the first of
//! them. The range is recorded on the pod's directory, whose owner is the first ID and whose group is the last. A pod
//! therefore keeps its range across agent restarts for as long as the directory exists, and the range is freed with the
//! directory. (Nothing prevents a pod that shares the host's users from running as one of those IDs.)
//!
//! Pods that mount a claim have a fixed range instead: see `IdScope`.

use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt as _, fchown, lchown};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::{fs, io};

use husk_engine::{IdMap, Owner};
use husk_util::{Shortage, is_disk_fault};
use k8s_openapi::api::core::v1::{Container, LinuxContainerUser, Pod};
use rustix::fs::{MemfdFlags, memfd_create};

use crate::security::{self, RequestedUser};

/// Default number of IDs per pod. Ranges start at multiples of it, and the IDs below it are left to the host.
pub const IDS_PER_POD: u32 = 65_536;

/// Name of the subdirectory of the data directory that holds the pods' directories.
pub const PODS_DIR: &str = "pods";

/// The conventional ID of the user `nobody`.
const NOBODY: i64 = 65_534;

/// The node's allocator of user IDs.
#[derive(Clone, Debug)]
pub(crate) struct Users {
    /// The parent of the pods' directories.
    pods: PathBuf,
    ids_per_pod: u32,
    /// Whether the agent can change file ownership, which requires root. Otherwise all files belong to the agent's
    /// user.
    can_chown: bool,
    /// Serialises the allocation of ranges, and holds those that the disk did not accept, by pod directory.
    unrecorded: Arc<Mutex<Vec<(PathBuf, UserRange)>>>,
}

/// The range of host IDs of one pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UserRange {
    first: u32,
    last: u32,
}

/// The pods with which a pod that has `hostUsers: false` shares its IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IdScope {
    /// It shares them with none.
    Own,
    /// It mounts a claim, whose files have the host's IDs as in Kubernetes. It can reach no file of the host.
    Host,
    /// It mounts a claim and also files of the host, which it must not own. All such pods have the first range.
    Common,
}

/// The user that a container runs as.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RunAs {
    /// The host user, or `None` for the agent's own user.
    pub(crate) owner: Option<Owner>,
    /// The user as shown in the status, in the pod's own IDs.
    pub(crate) shown: LinuxContainerUser,
    /// The user that the container has requested, even if the agent cannot switch to it.
    pub(crate) requested: LinuxContainerUser,
}

/// The owner of a pod's volumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct VolumeOwner {
    range: Option<UserRange>,
    /// The pod's `fsGroup`.
    fs_group: Option<u32>,
}

impl Users {
    /// Creates the allocator for the pods in the given data directory.
    pub(crate) fn new(data_dir: &Path, ids_per_pod: u32) -> Self {
        let can_chown = rustix::process::geteuid().is_root() && can_chown(data_dir, ids_per_pod);
        Self { pods: data_dir.join(PODS_DIR), ids_per_pod, can_chown, unrecorded: Arc::default() }
    }

    /// Returns whether a pod requests its own IDs and the node can provide them.
    pub(crate) fn assigns_range(&self, pod: &Pod) -> bool {
        self.can_chown && pod.spec.as_ref().and_then(|spec| spec.host_users) == Some(false)
    }

    /// Returns the range of the pod with this directory, allocating one if needed, or `None` if it uses the host's
    /// users.
    pub(crate) fn range(&self, pod: &Pod, scope: IdScope, dir: &Path) -> io::Result<Option<UserRange>> {
        let number = match scope {
            _ if !self.assigns_range(pod) => return Ok(None),
            IdScope::Own => return self.allocate(dir).map(Some),
            IdScope::Host => 0,
            // A pod from before an upgrade keeps its range. Its successors get the one that it most likely has.
            IdScope::Common => match UserRange::of(dir)? {
                Some(recorded) => return Ok(Some(recorded)),
                None => 1,
            },
        };
        UserRange::new(number, self.ids_per_pod).map(Some).ok_or_else(|| io::Error::other("idsPerPod is too large"))
    }

    /// Frees the range of a terminated pod if it is not recorded on the pod's directory.
    pub(crate) fn release(&self, dir: &Path) {
        self.unrecorded.lock().unwrap_or_else(PoisonError::into_inner).retain(|(known, _)| known != dir);
    }

    fn allocate(&self, dir: &Path) -> io::Result<UserRange> {
        let mut unrecorded = self.unrecorded.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(existing) = UserRange::of(dir)? {
            return Ok(existing);
        }

        let range = match unrecorded.iter().position(|(known, _)| known == dir) {
            Some(index) => unrecorded.swap_remove(index).1,
            None => self.free_range(unrecorded.iter().map(|(_, range)| *range).collect())?,
        };
        match fs::create_dir_all(dir).and_then(|()| lchown(dir, Some(range.first), Some(range.last))) {
            Err(error) if Shortage::from_error(&error) == Some(Shortage::DiskFull) || is_disk_fault(&error) => {
                unrecorded.push((dir.to_owned(), range));
            }
            recorded => recorded?,
        }
        Ok(range)
    }

    /// Returns a range that is neither in `taken` nor recorded on a pod's directory.
    fn free_range(&self, mut taken: Vec<UserRange>) -> io::Result<UserRange> {
        if self.pods.try_exists()? {
            for entry in fs::read_dir(&self.pods)? {
                taken.extend(UserRange::of(&entry?.path())?);
            }
        }

        let ranges = (1..).map_while(|n| UserRange::new(n, self.ids_per_pod));
        let free = ranges.into_iter().find(|range| !taken.iter().any(|other| range.overlaps(*other)));
        free.ok_or_else(|| io::Error::other("all user ID ranges are in use by other pods"))
    }

    /// Returns the IDs in which a container that has requested `user` reads and changes the owners of files.
    pub(crate) fn id_map(&self, user: &LinuxContainerUser, range: Option<UserRange>) -> IdMap {
        let id = |id: i64| u32::try_from(id).unwrap_or_default();
        match (self.can_chown, range) {
            (false, _) => IdMap::AgentOnly { user: id(user.uid), group: id(user.gid) },
            (true, Some(range)) => IdMap::Range { first: range.first, last: range.last },
            (true, None) => IdMap::Host,
        }
    }

    /// Returns the user to show for a container, if it can be determined without the image.
    pub(crate) fn user_from_manifest(&self, pod: &Pod, container: &Container) -> Option<LinuxContainerUser> {
        let is_determined = !self.can_chown || security::requested_user(pod, container).user.is_some();
        is_determined.then(|| self.run_as(pod, container, None, None).ok().map(|resolved| resolved.shown)).flatten()
    }

    /// Resolves the user that a container runs as. `image_user` is the image's user
    /// ([`Image::user`](husk_engine::Image::user)). The error is a message for the user, with upstream's wording where
    /// it exists.
    pub(crate) fn run_as(
        &self,
        pod: &Pod,
        container: &Container,
        image_user: Option<&str>,
        range: Option<UserRange>,
    ) -> Result<RunAs, String> {
        let RequestedUser { user, group } = security::requested_user(pod, container);
        let must_not_be_root = security::must_not_be_root(pod, container);
        let parse_image_user = image_user.filter(|_| user.is_none()).map(parse_image_user);
        let container_description = || security::describe_container(pod, container);
        let (user, group) = match (user, parse_image_user) {
            (Some(0), _) if must_not_be_root => {
                return Err(format!("container's runAsUser breaks non-root policy {}", container_description()));
            }
            (Some(user), _) => (user, group.unwrap_or(0)),
            (None, Some(Ok((0, _)))) if must_not_be_root => {
                return Err(format!(
                    "container has runAsNonRoot and image will run as root {}",
                    container_description()
                ));
            }
            (None, Some(Ok((user, image_group)))) => (user, group.or(image_group).unwrap_or(0)),
            (None, Some(Err(name))) if must_not_be_root => {
                return Err(format!(
                    "container has runAsNonRoot and image has non-numeric user ({name}), cannot verify user is non-root {}",
                    container_description()
                ));
            }
            (None, Some(Err(name))) if self.can_chown => {
                return Err(format!(
                    "the image's user {name:?} is a name, but this node supports only numeric IDs: set runAsUser"
                ));
            }
            // Run as nobody. Upstream rejects this case, because it can get the user only from the image.
            (None, None) if must_not_be_root => (NOBODY, group.unwrap_or(NOBODY)),
            (None, _) => (0, group.unwrap_or(0)),
        };
        // As in container runtimes, the primary group is listed among the supplementary groups.
        let more = security::supplementary_groups(pod).map(|(_, id)| id);
        let shown = user_and_groups(user, group, more);
        let requested = shown.clone();
        if !self.can_chown {
            return Ok(RunAs { owner: None, shown: node_user(), requested });
        }
        if (user, group, range) == (0, 0, None) {
            return Ok(RunAs { owner: None, shown, requested });
        }
        let to_host_id = |field: &str, id: i64| {
            let id = u32::try_from(id).map_err(|_| format!("{field}: {id} is not a valid ID"))?;
            match range {
                Some(range) => range.to_host_id(id).ok_or_else(|| {
                    format!("{field}: {id} is outside the {} IDs of a pod with hostUsers: false", range.length())
                }),
                None => Ok(id),
            }
        };
        let groups = security::supplementary_groups(pod).map(|(field, id)| to_host_id(field, id));
        let owner = Owner {
            user: to_host_id("runAsUser", user)?,
            group: to_host_id("runAsGroup", group)?,
            groups: groups.collect::<Result<_, _>>()?,
        };
        Ok(RunAs { owner: Some(owner), shown, requested })
    }
}

/// Returns the agent's own user, as which guests access files if it cannot change ownership.
fn node_user() -> LinuxContainerUser {
    let more = rustix::process::getgroups().unwrap_or_default();
    let id = |id: u32| i64::from(id);
    user_and_groups(
        id(rustix::process::geteuid().as_raw()),
        id(rustix::process::getegid().as_raw()),
        more.into_iter().map(|group| id(group.as_raw())),
    )
}

/// Builds a user whose group list starts with the primary group and has no duplicates.
fn user_and_groups(uid: i64, gid: i64, more: impl Iterator<Item = i64>) -> LinuxContainerUser {
    let mut groups = vec![gid];
    for group in more {
        if !groups.contains(&group) {
            groups.push(group);
        }
    }
    LinuxContainerUser { uid, gid, supplemental_groups: Some(groups) }
}

/// Parses an image's user and group. A non-numeric user name is returned as the error.
fn parse_image_user(written: &str) -> Result<(i64, Option<i64>), &str> {
    let (user, group) = written.split_once(':').map_or((written, None), |(user, group)| (user, Some(group)));
    let user = if user == "root" { Ok(0) } else { user.parse::<u32>().map(i64::from).map_err(|_| user) };
    Ok((user?, group.and_then(|group| group.parse::<u32>().ok()).map(i64::from)))
}

/// Returns whether files here can be assigned to a pod's users. Even root cannot do so in a container, or on a file
/// system without owners.
fn can_chown(data_dir: &Path, ids_per_pod: u32) -> bool {
    let chowned =
        UserRange::new(1, ids_per_pod).ok_or_else(|| io::Error::other("idsPerPod is too large")).and_then(|range| {
            // The result lasts for the whole run, and a full or failing disk must not make pods run as root. Only the
            // privilege is tested then.
            let in_memory = || fchown(memfd_create("probe", MemfdFlags::CLOEXEC)?, Some(range.first), Some(range.last));
            match tempfile::tempdir_in(data_dir).map(|probe| lchown(probe.path(), Some(range.first), Some(range.last)))
            {
                Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
                    Err(error)
                }
                Err(_) => in_memory(),
                Ok(Err(error)) if is_disk_fault(&error) => in_memory(),
                Ok(changed) => changed,
            }
        });
    chowned
        .inspect_err(|error| {
            let dir = data_dir.display();
            tracing::warn!(
                "all pod files will belong to the agent's user: can't change file ownership in {dir}: {error}"
            );
        })
        .is_ok()
}

impl UserRange {
    /// Returns the `n`th range of `length` IDs, or `None` if it does not fit.
    fn new(n: u32, length: u32) -> Option<Self> {
        let first = n.checked_mul(length)?;
        // The highest ID is reserved to mean no ID.
        let last = first.checked_add(length - 1).filter(|last| *last < u32::MAX)?;
        Some(Self { first, last })
    }

    /// Returns the range of the pod with this directory, if it has one.
    fn of(dir: &Path) -> io::Result<Option<Self>> {
        let metadata = match fs::symlink_metadata(dir) {
            // Another pod's directory was just removed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            metadata => metadata?,
        };
        let (first, last) = (metadata.uid(), metadata.gid());
        let is_range = first >= IDS_PER_POD && first % IDS_PER_POD == 0 && last > first;
        Ok((is_range && (last - first) % IDS_PER_POD == IDS_PER_POD - 1).then_some(Self { first, last }))
    }

    /// Returns whether this range was allocated to the pod with this directory, as opposed to being a fixed one.
    pub(crate) fn is_recorded_on(self, dir: &Path) -> bool {
        Self::of(dir).is_ok_and(|recorded| recorded == Some(self))
    }

    /// Returns the range of [`IdScope::Common`] in place of the host's, and any other unchanged.
    pub(crate) fn apart_from_host(self) -> Self {
        match self.first {
            // The agent assigns ranges only if this one fits: see `can_chown`.
            0 => Self { first: self.length(), last: self.length() + self.last },
            _ => self,
        }
    }

    fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    fn length(self) -> u32 {
        self.last - self.first + 1
    }

    /// Maps a host ID from any range to the same position in this one.
    pub(crate) fn rebase(self, id: u32) -> u32 {
        self.first + id % self.length()
    }

    /// Maps one of the pod's IDs to the host ID.
    fn to_host_id(self, id: u32) -> Option<u32> {
        self.first.checked_add(id).filter(|id| *id <= self.last)
    }
}

impl VolumeOwner {
    /// Returns the volume owner for a pod with the given range, or with the host's IDs.
    pub(crate) fn of(pod: &Pod, range: Option<UserRange>) -> Self {
        let fs_group = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref()?.fs_group);
        Self { range, fs_group: fs_group.and_then(|group| u32::try_from(group).ok()) }
    }

    pub(crate) fn range(self) -> Option<UserRange> {
        self.range
    }

    /// Returns whether the pod has an `fsGroup`, which can read the volumes and write to the writable ones.
    pub(crate) fn has_group(self) -> bool {
        self.fs_group.is_some()
    }

    /// Returns the host's ID of the pod's `fsGroup`.
    pub(crate) fn host_group(self) -> Option<u32> {
        self.fs_group.and_then(|group| self.range.map_or(Some(group), |range| range.to_host_id(group)))
    }

    /// Gives a directory to the pod's user 0 if the pod has its own IDs, and its owner is not one of them.
    pub(crate) fn claim_for_range(self, path: &Path) -> io::Result<()> {
        let Some(range) = self.range else { return Ok(()) };
        let is_own = (range.first..=range.last).contains(&fs::symlink_metadata(path)?.uid());
        if is_own { Ok(()) } else { self.chown_path(path, None) }
    }

    /// Changes the owner of a file or directory, to one of the pod's users if `user` is set.
    pub(crate) fn chown_path(self, path: &Path, user: Option<u32>) -> io::Result<()> {
        self.chown_with(user, |user, group| {
            // A waiting pod repeats its setup, and `chown` writes the inode even if it changes nothing.
            let now = fs::symlink_metadata(path)?;
            let is_set = user.is_none_or(|user| user == now.uid()) && group.is_none_or(|group| group == now.gid());
            if is_set { Ok(()) } else { lchown(path, user, group) }
        })
    }

    /// Changes the owner of an open file.
    pub(crate) fn chown_open(self, file: impl AsFd) -> io::Result<()> {
        self.chown_with(None, |user, group| fchown(file, user, group))
    }

    /// Applies the ownership with `chown`. A non-root agent can assign only its own groups, and one in a user namespace
    /// only the IDs that are mapped there. These two errors are ignored.
    fn chown_with(
        self,
        user: Option<u32>,
        chown: impl FnOnce(Option<u32>, Option<u32>) -> io::Result<()>,
    ) -> io::Result<()> {
        let to_host_id = |id: Option<u32>| match self.range {
            Some(range) => range.to_host_id(id.unwrap_or(0)),
            None => id,
        };
        let (user, group) = (to_host_id(user), to_host_id(self.fs_group));
        if user.is_none() && group.is_none() {
            return Ok(());
        }
        match chown(user, group) {
            Err(error) if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput) => {
                Ok(())
            }
            done => done,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_aligned_and_end_before_the_last_id() {
        let range = UserRange::new(3, IDS_PER_POD).expect("a range");
        assert_eq!((range.first, range.last, range.length()), (196_608, 262_143, 65_536));
        assert_eq!(
            (range.to_host_id(0), range.to_host_id(65_535), range.to_host_id(65_536)),
            (Some(196_608), Some(262_143), None)
        );
        let all = (1..).map_while(|n| UserRange::new(n, IDS_PER_POD)).count();
        // All 32-bit ranges except the host's and the one with the reserved highest ID.
        assert_eq!(all, 65_534);
        assert!(
            range.overlaps(UserRange { first: 0, last: 196_608 })
                && !range.overlaps(UserRange::new(4, IDS_PER_POD).expect("one"))
        );
    }

    #[test]
    fn image_user_must_be_numeric() {
        for (written, read) in [
            ("1000", Ok((1000, None))),
            ("1000:2000", Ok((1000, Some(2000)))),
            ("0", Ok((0, None))),
            ("root", Ok((0, None))),
            ("1000:staff", Ok((1000, None))),
            ("app:2000", Err("app")),
            ("-1", Err("-1")),
        ] {
            assert_eq!(parse_image_user(written), read, "{written}");
        }
    }
}
