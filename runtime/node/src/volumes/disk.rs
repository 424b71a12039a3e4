//! Remembers which disk a volume was created on, and detects when that disk fails, is unmounted or becomes read-only
//! (PHASE-10).

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use husk_api::containers;
use husk_engine::internal::Shortage;
use k8s_openapi::api::core::v1::{Pod, Volume};
use rustix::fs::StatVfsMountFlags;

use crate::container::ephemeral::ephemeral_containers;

/// The device number of a disk, which is stable for as long as it is mounted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct DiskNumber(pub(crate) u64);

/// A disk that can fail.
#[derive(Clone, Copy, Debug)]
pub(super) struct Disk {
    pub(super) number: DiskNumber,
    /// Whether the disk must stay writable: it is not the node's own disk, a container mounts it read-write, and it was
    /// writable at first.
    needs_write: bool,
}

impl Disk {
    /// Identifies the disk of a newly created volume. The last argument is the directory for the pod's own volumes, on
    /// the node's disk. If that disk becomes read-only, as during a remount, it is the node's problem and terminates no
    /// pod.
    pub(super) fn for_volume(path: &Path, volume: &Volume, pod: &Pod, volumes_dir: &Path) -> io::Result<Self> {
        let number = DiskNumber(fs::metadata(path)?.dev());
        let above = volumes_dir.ancestors().find_map(|volumes_dir| fs::metadata(volumes_dir).ok());
        let is_node_disk = above.is_some_and(|above| above.dev() == number.0);
        let all = containers(pod.spec.as_ref()).cloned().chain(ephemeral_containers(pod.spec.as_ref()));
        let mut mounts = all.flat_map(|container| container.volume_mounts.unwrap_or_default());
        let is_mounted_writable = mounts.any(|mount| mount.name == volume.name && mount.read_only != Some(true));
        Ok(Self { number, needs_write: is_mounted_writable && !is_node_disk && !is_read_only(path)? })
    }

    /// Checks that the volume is still usable: a directory can be listed and a file exists. Permission errors and
    /// shortages are ignored, because they do not show that the disk has failed.
    pub(super) fn check(self, path: &Path) -> io::Result<()> {
        match self.probe(path) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            Err(error) if Shortage::from_error(&error).is_some() => Ok(()),
            result => result,
        }
    }

    fn probe(self, path: &Path) -> io::Result<()> {
        let metadata = fs::metadata(path)?;
        if metadata.is_dir() {
            // Check only directories, because an overlayfs file changes its device number when it is first written.
            if metadata.dev() != self.number.0 {
                return Err(io::Error::other("the disk is not mounted any more, or was replaced"));
            }
            fs::read_dir(path)?.next().transpose()?;
        }
        if self.needs_write && is_read_only(path)? {
            return Err(io::Error::other("the disk has become read-only"));
        }
        Ok(())
    }
}

/// Returns whether the path is on a read-only file system.
pub fn is_read_only(path: &Path) -> io::Result<bool> {
    Ok(rustix::fs::statvfs(path)?.f_flag.contains(StatVfsMountFlags::RDONLY))
}
