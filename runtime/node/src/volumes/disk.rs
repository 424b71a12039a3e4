//! Remembers which disk a volume was created on, and detects when that disk fails, is unmounted, is covered by another
//! or becomes read-only (PHASE-10).

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use husk_api::containers;
use husk_util::{Attributes, Shortage, attributes, is_disk_fault, refuses_writes};
use k8s_openapi::api::core::v1::{Pod, Volume};
use rustix::fs::{AtFlags, CWD, StatVfsMountFlags};

use super::drives::{is_mount_point, mount_point, nearest_dir};
use crate::ephemeral::ephemeral_containers;

/// The device number of a disk, which is stable for as long as it is mounted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct DiskNumber(pub(crate) u64);

/// The disk of one volume.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    pub(super) number: DiskNumber,
    pub(super) volume: String,
    /// The path as it is configured. Unlike a resolved or an open one, it leads to a disk that is mounted later.
    source: PathBuf,
    location: Location,
    /// The disk's mount point, unless it is the node's own disk.
    pub(super) drive: Option<PathBuf>,
    /// Whether the disk must stay writable: it is not the node's own disk, a container mounts it read-write, and it was
    /// writable at first.
    needs_write: bool,
}

/// The identity of a directory. That of a file is not used, because overlayfs changes it at the first write.
#[derive(Clone, Copy, Debug)]
struct Location {
    device: u64,
    /// The mount's ID, or 0 before Linux 5.8.
    mount: u64,
    inode: u64,
}

impl Location {
    fn from_path(path: &Path) -> io::Result<Self> {
        let Attributes { device, mount, inode, .. } = attributes(CWD, nearest_dir(path)?, AtFlags::empty())?;
        Ok(Self { device, mount, inode })
    }

    fn is_on_same_disk(self, other: Self) -> bool {
        self.device == other.device && (self.mount == other.mount || self.inode == other.inode)
    }
}

impl Disk {
    /// Identifies the disk of a newly created volume. The last argument is the directory for the pod's own volumes, on
    /// the node's disk. If that disk returns errors or becomes read-only, it is the node's problem and stops no pod.
    pub(super) fn for_volume(source: &Path, volume: &Volume, pod: &Pod, volumes_dir: &Path) -> io::Result<Self> {
        let location = Location::from_path(source)?;
        let above = volumes_dir.ancestors().find_map(|volumes_dir| fs::metadata(volumes_dir).ok());
        let is_node_disk = above.is_some_and(|above| above.dev() == location.device);
        let dir = nearest_dir(source)?;

        let all = containers(pod.spec.as_ref()).cloned().chain(ephemeral_containers(pod.spec.as_ref()));
        let mut mounts = all.flat_map(|container| container.volume_mounts.unwrap_or_default());
        let is_mounted_writable = mounts.any(|mount| mount.name == volume.name && mount.read_only != Some(true));
        Ok(Self {
            number: DiskNumber(location.device),
            volume: volume.name.clone(),
            source: source.to_owned(),
            location,
            drive: (!is_node_disk).then(|| mount_point(dir).to_owned()),
            needs_write: is_mounted_writable && !is_node_disk && !refuses_writes(dir),
        })
    }

    /// Checks that the volume is still usable at `path`: a directory can be listed and a file exists.
    pub(super) fn check(&self, path: &Path) -> Result<(), String> {
        self.judge(Location::from_path(&self.source).and_then(|now| match now.is_on_same_disk(self.location) {
            true => self.probe(path),
            false => Err(io::Error::other("the disk is not mounted any more, or was replaced")),
        }))
    }

    /// Checks that the volume can be set up again, on this disk or on one in its place.
    pub(super) fn check_recovered(&self) -> Result<(), String> {
        if let Some(drive) = self.drive.as_ref().filter(|drive| !is_mount_point(drive)) {
            return Err(format!("the disk at {} is not mounted; mount it, or create the pod again", drive.display()));
        }

        // The setup creates or reports a missing path.
        self.judge(nearest_dir(&self.source).and_then(|dir| self.probe(dir)))
    }

    /// Ignores the errors that do not show that the volume's disk has failed.
    fn judge(&self, result: io::Result<()>) -> Result<(), String> {
        match result {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            Err(error) if Shortage::from_error(&error).is_some() => Ok(()),
            Err(error) if self.drive.is_none() && is_disk_fault(&error) => Ok(()),
            result => result.map_err(|error| format!("{}: {error}", self.source.display())),
        }
    }

    fn probe(&self, path: &Path) -> io::Result<()> {
        if fs::metadata(path)?.is_dir() {
            fs::read_dir(path)?.next().transpose()?;
        }
        if self.needs_write && refuses_writes(nearest_dir(&self.source)?) {
            return Err(io::Error::other("the disk has become read-only"));
        }
        Ok(())
    }
}

/// Returns whether the path is on a read-only file system.
pub fn is_read_only(path: &Path) -> io::Result<bool> {
    Ok(rustix::fs::statvfs(path)?.f_flag.contains(StatVfsMountFlags::RDONLY))
}
