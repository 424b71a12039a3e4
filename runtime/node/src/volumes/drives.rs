//! Distinguishes a path that is missing from one whose drive is not mounted, so that no volume is created beneath a
//! mount point.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;

/// Subdirectory of the data directory with an empty file for each mount point that has held a volume.
const DRIVES_DIR: &str = "drives";
/// Mount points that are not those of drives.
const SYSTEM_MOUNTS: [&str; 7] = ["/", "/dev", "/dev/shm", "/proc", "/run", "/sys", "/tmp"];
/// Directories below which drives are usually mounted.
const DRIVE_PARENTS: [&str; 3] = ["/media", "/mnt", "/run/media"];
/// Time for which a pod awaits a drive that is in `/etc/fstab` or below one of the [`DRIVE_PARENTS`].
const LIKELY_DRIVE_TIMEOUT: Duration = Duration::from_secs(300);
/// Time for which a pod awaits a drive at any other empty directory.
const POSSIBLE_DRIVE_TIMEOUT: Duration = Duration::from_secs(30);

/// The drives that a node expects. The default, for a node without persistent state, expects none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Drives(Option<Known>);

#[derive(Clone, Debug)]
struct Known {
    dir: PathBuf,
}

impl Known {
    fn record(&self, mount_point: &Path) -> PathBuf {
        let normal: PathBuf = mount_point.components().collect();
        self.dir.join(normal.to_string_lossy().replace('%', "%25").replace('/', "%2F"))
    }
}

impl Drives {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self(Some(Known { dir: data_dir.join(DRIVES_DIR) }))
    }

    /// Records that a volume is on the drive at this mount point.
    pub(super) fn remember(&self, mount_point: &Path) {
        let Some(known) = &self.0 else { return };
        let record = known.record(mount_point);
        if record.exists() || SYSTEM_MOUNTS.map(Path::new).contains(&mount_point) {
            return;
        }

        // A pod also starts on a full disk. The next setup retries.
        let _ = fs::create_dir_all(&known.dir).and_then(|()| File::create(record)?.sync_all());
    }

    /// Fails if the volume at `path` must wait for a drive, whose mount point is `innermost` or a directory above it.
    pub(super) fn check_mounted(
        &self,
        path: &Path,
        innermost: &Path,
        pod: &Pod,
        waited: Duration,
    ) -> Result<(), String> {
        let Some(known) = &self.0 else { return Ok(()) };
        let is_missing = matches!(path.try_exists(), Ok(false));
        if !is_missing && !is_empty(path) {
            return Ok(());
        }

        let uses_fstab = is_missing && waited < LIKELY_DRIVE_TIMEOUT;
        let fstab = if uses_fstab { fs::read_to_string("/etc/fstab").unwrap_or_default() } else { String::new() };
        // Other pods move to a drive that is mounted later, but these may have ended by then.
        let policy = pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
        let is_cautious = is_missing && matches!(policy, Some("Never" | "OnFailure"));

        for dir in innermost.ancestors().take_while(|dir| !is_mount_point(dir)) {
            let record = known.record(dir);
            if record.exists() {
                let remedy = format!("mount it, or remove {} if it is gone for good", record.display());
                return Err(format!("the disk at {} is not mounted; {remedy}", dir.display()));
            }
            if is_listed(&fstab, dir) || (is_cautious && is_empty(dir) && waited < timeout_for_empty(dir)) {
                let remedy = "create the path to start at once";
                return Err(format!(
                    "{} is missing, and a disk may yet be mounted at {}; {remedy}",
                    path.display(),
                    dir.display()
                ));
            }
        }
        Ok(())
    }
}

/// Returns the empty directory, a possible mount point, in which a missing path would be created.
pub(super) fn vacant_mount_point(path: &Path) -> Option<&Path> {
    nearest_dir(path).ok().filter(|dir| *dir != path && is_empty(dir) && !is_mount_point(dir))
}

/// Returns the path if it is a directory, or else the nearest existing one above it.
pub(super) fn nearest_dir(path: &Path) -> io::Result<&Path> {
    for dir in path.ancestors() {
        match fs::metadata(dir) {
            Ok(metadata) if metadata.is_dir() => return Ok(dir),
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(Path::new("."))
}

/// Returns the ancestor at which the path of a directory enters its file system.
pub(super) fn mount_point(dir: &Path) -> &Path {
    dir.ancestors().find(|dir| is_mount_point(dir)).unwrap_or(dir)
}

/// Returns whether a directory, or the target of a symlink, is on another file system than the path's parent.
pub(super) fn is_mount_point(dir: &Path) -> bool {
    let device = |dir: &Path| fs::metadata(Path::new(".").join(dir)).ok().map(|metadata| metadata.dev());
    device(dir).is_some_and(|own| dir.parent().is_none_or(|parent| device(parent).is_some_and(|above| above != own)))
}

/// Returns the time for which an empty directory is assumed to be a mount point.
fn timeout_for_empty(dir: &Path) -> Duration {
    let is_likely = dir.parent().is_some_and(|parent| DRIVE_PARENTS.iter().any(|usual| parent.starts_with(usual)));
    if is_likely { LIKELY_DRIVE_TIMEOUT } else { POSSIBLE_DRIVE_TIMEOUT }
}

fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none())
}

/// Returns whether the text of an fstab has a disk for this directory. A bind mount may not be recognized once it is made.
fn is_listed(fstab: &str, dir: &Path) -> bool {
    fstab.lines().filter(|line| !line.trim_start().starts_with('#')).any(|line| {
        let mut fields = line.split_whitespace();
        fields.nth(1).is_some_and(|target| Path::new(&target.replace("\\040", " ")) == dir)
            && fields.nth(1).is_none_or(|options| !options.contains("bind"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fstab_lists_only_active_disks() {
        let fstab = "#/dev/a /old ext4\nLABEL=b\t/mnt/my\\040usb/ vfat nofail 0 0\n/srv /bound none bind";
        let listed = ["/old", "/mnt/my usb", "/mnt", "/bound"].map(|dir| is_listed(fstab, Path::new(dir)));
        assert_eq!(listed, [false, true, false, false]);
    }

    #[test]
    fn wait_for_a_possible_drive_is_limited() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut pod = Pod::default();
        pod.spec.get_or_insert_default().restart_policy = Some("Never".into());
        let check = |waited| Drives::new(dir.path()).check_mounted(&dir.path().join("sub"), dir.path(), &pod, waited);
        assert!(check(Duration::ZERO).is_err() && check(LIKELY_DRIVE_TIMEOUT).is_ok());

        let timeouts = ["/mnt", "/mnt/usb", "/srv/usb"].map(|dir| timeout_for_empty(Path::new(dir)).as_secs());
        assert_eq!(timeouts, [30, 300, 30]);
    }

    #[test]
    fn known_drive_is_awaited_unless_the_path_has_data() {
        let dir = tempfile::tempdir().expect("a directory");
        let usb = dir.path().join("usb");
        let path = usb.join("readings");
        let check = || Drives::new(dir.path()).check_mounted(&path, &usb, &Pod::default(), Duration::MAX);
        assert_eq!(check(), Ok(()));

        Drives::new(dir.path()).remember(&usb);
        assert!(check().expect_err("it waits").contains("is not mounted"));

        fs::create_dir_all(path.join("moved")).expect("created");
        assert_eq!(check(), Ok(()));
    }
}
