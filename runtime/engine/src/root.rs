//! A container's root directory.
//!
//! A Linux container sees its image at `/`, with a writable layer that lasts until it exits. In Husk, a container with
//! a single-file image gets an empty, writable `/`. One with a directory image gets that directory at `/`, read-only
//! because containers share it, and a writable `/tmp`. Anything written is deleted when the container exits. A missing
//! working directory is created, as in runc.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::lchown;
use std::path::{Component, Path, PathBuf};
use std::thread;
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::container::ContainerConfig;
use crate::files::{self, FileError};
use crate::mount::Mount;
use crate::owner::Owner;
use crate::remove::{Scratch, remove_tree};

/// Name prefix of an engine's scratch directory. The PID and boot ID follow.
const PREFIX: &str = "husk-";

const DIR_FLAGS: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// Error returned when a container's root or working directory cannot be set up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RootError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{}: root directory of the container: {source}", dir.display())]
    Root { dir: PathBuf, source: io::Error },
    #[error("{}: cannot change owner to user {}: {source}", path.display(), owner.user)]
    Owner { path: PathBuf, owner: Owner, source: io::Error },
    #[error("termination message file {path}: cannot be created: {source}")]
    TerminationMessage { path: String, source: io::Error },
    #[error("workingDir {path}: cannot be created: {source}")]
    WorkingDir { path: String, source: io::Error },
    #[error(
        "workingDir {path}: does not exist, and {place} is read-only; mount a volume there, or create the directory in the source of {place}"
    )]
    ReadOnly { path: String, place: String },
}

/// Maximum number of abandoned scratch directories for which removal is delayed.
const MAX_ABANDONED: usize = 4;

/// Creates this engine's scratch directory in `place`, or in the system's temporary directory.
///
/// Directories abandoned by engines that died are removed in the background after `removed_after`. A node that boots
/// after a power failure has more urgent disk I/O, and some file systems create files slowly just after many were
/// removed. There is no delay if abandoned directories have piled up.
pub(crate) fn scratch(place: Option<&Path>, removed_after: Duration) -> io::Result<Scratch> {
    let temporary = std::env::temp_dir();
    let place = place.unwrap_or(&temporary);
    fs::create_dir_all(place)?;
    let entries = fs::read_dir(place)?.flatten().filter(|entry| entry.file_name().to_str().is_some_and(is_abandoned));
    let abandoned: Vec<PathBuf> =
        entries.map(|entry| entry.path()).filter(|path| path.is_dir() && !path.is_symlink()).collect();
    if !abandoned.is_empty() {
        let wait = if abandoned.len() > MAX_ABANDONED { Duration::ZERO } else { removed_after };
        thread::Builder::new().name("husk-leftovers".into()).spawn(move || {
            thread::sleep(wait);
            for path in abandoned {
                let _ = remove_tree(&path);
            }
        })?;
    }
    Scratch::new(&format!("{PREFIX}{}-{}-", std::process::id(), boot_id()), place)
}

/// Returns whether `name` is the scratch directory of an engine whose process has exited.
fn is_abandoned(name: &str) -> bool {
    let parts: Vec<&str> = name.strip_prefix(PREFIX).unwrap_or_default().split('-').collect();
    // PIDs repeat from one boot to the next, so the boot ID is checked too.
    let is_from_another_boot = matches!(parts[..], [_, id, _] if id != boot_id());
    parts[0].parse::<u32>().is_ok() && (is_from_another_boot || !Path::new("/proc").join(parts[0]).exists())
}

/// Returns a prefix of the kernel's boot ID.
fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().chars().take(8).collect()
}

/// Adds a root directory to a container's mounts unless one is mounted at `/`, and creates the working directory.
/// Returns the container's scratch directories, which are removed on drop.
pub(crate) fn add(config: &mut ContainerConfig, dir: &Path) -> Result<Vec<Scratch>, RootError> {
    let files = files::take_file_mounts(config)?;
    let root = add_root(config, dir).map_err(|source| RootError::Root { dir: dir.to_path_buf(), source })?;
    let mut scratch_dirs: Vec<_> = root.into_iter().collect();
    files::mount_files(files, config, dir, &mut scratch_dirs)?;
    if let Some(path) = &config.working_dir {
        add_working_dir(path, &config.mounts, &scratch_dirs)?;
    }
    Ok(scratch_dirs)
}

fn add_root(config: &mut ContainerConfig, dir: &Path) -> io::Result<Option<Scratch>> {
    let has_mount = |config: &ContainerConfig, guest: &str| config.mounts.iter().any(|mount| mount.guest == guest);
    if has_mount(config, "/") {
        return Ok(None);
    }
    if let Some(root) = config.image.root() {
        config.mounts.push(Mount::new(root, "/", true));
        if config.read_only_root || has_mount(config, "/tmp") {
            return Ok(None);
        }
        return mount_scratch_dir(config, dir, "/tmp").map(Some);
    }
    let scratch_dir = mount_scratch_dir(config, dir, "/")?;
    // Create mount points so that they appear in a listing of the root.
    for guest in config.mounts.iter().map(|mount| mount.guest.as_str()).chain(["/tmp"]) {
        fs::create_dir_all(scratch_dir.path().join(relative_path(guest)))?;
    }
    Ok(Some(scratch_dir))
}

fn add_working_dir(path: &str, mounts: &[Mount], scratch_dirs: &[Scratch]) -> Result<(), RootError> {
    let Some((rest, mount)) = find_mount(path, mounts) else { return Ok(()) };
    // In the container's own scratch directory it can be created even if the guest's mount is read-only.
    if !mount.read_only || scratch_dirs.iter().any(|scratch_dir| scratch_dir.path() == mount.host) {
        return create_dir_all_nofollow(&mount.host, &rest)
            .map_err(|source| RootError::WorkingDir { path: path.into(), source });
    }
    match mount.host.join(rest).is_dir() {
        true => Ok(()),
        false => Err(RootError::ReadOnly { path: path.into(), place: mount.guest.clone() }),
    }
}

/// Returns the innermost mount that contains `path`, and the path relative to that mount.
pub(crate) fn find_mount<'a>(path: &str, mounts: &'a [Mount]) -> Option<(PathBuf, &'a Mount)> {
    let target = relative_path(path);
    let below = |mount: &Mount| target.strip_prefix(relative_path(&mount.guest)).map(Path::to_path_buf).ok();
    let nearest = mounts.iter().filter_map(|mount| below(mount).map(|rest| (rest, mount)));
    nearest.min_by_key(|(rest, _)| rest.components().count())
}

/// Creates a directory and its parents. Guests control symlinks, so none is followed: creation stops at the first one.
pub(crate) fn create_dir_all_nofollow(base: &Path, rest: &Path) -> io::Result<()> {
    let mut dir = rustix::fs::open(base, DIR_FLAGS, Mode::empty())?;
    for part in rest {
        match rustix::fs::mkdirat(&dir, part, Mode::from_raw_mode(0o755)) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
        }
        dir = match rustix::fs::openat(&dir, part, DIR_FLAGS | OFlags::NOFOLLOW, Mode::empty()) {
            Ok(next) => next,
            Err(Errno::NOTDIR | Errno::LOOP) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
    }
    Ok(())
}

/// Opens a directory below `base` without following symlinks.
pub(crate) fn open_dir_nofollow(base: &Path, rest: &Path) -> io::Result<OwnedFd> {
    let mut dir = rustix::fs::open(base, DIR_FLAGS, Mode::empty())?;
    for part in rest {
        dir = rustix::fs::openat(&dir, part, DIR_FLAGS | OFlags::NOFOLLOW, Mode::empty())?;
    }
    Ok(dir)
}

/// Changes the owner of a container's scratch directories. Files in them are mounted from elsewhere and keep their
/// owners.
pub(crate) fn chown_all(scratch_dirs: &[Scratch], owner: &Owner) -> Result<(), RootError> {
    scratch_dirs.iter().try_for_each(|scratch_dir| chown_tree(scratch_dir.path(), owner))
}

fn chown_tree(path: &Path, owner: &Owner) -> Result<(), RootError> {
    let failed = |source| RootError::Owner { path: path.to_path_buf(), owner: owner.clone(), source };
    for entry in fs::read_dir(path).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if entry.file_type().map_err(failed)?.is_dir() {
            chown_tree(&entry.path(), owner)?;
        }
    }
    lchown(path, Some(owner.user), Some(owner.group)).map_err(failed)
}

fn mount_scratch_dir(config: &mut ContainerConfig, dir: &Path, guest: &str) -> io::Result<Scratch> {
    let scratch_dir = Scratch::new("container-", dir)?;
    config.mounts.push(Mount::new(scratch_dir.path(), guest, config.read_only_root));
    Ok(scratch_dir)
}

/// Converts a path to a relative one by dropping the root and all `.` and `..` components.
pub(crate) fn relative_path(path: &str) -> PathBuf {
    Path::new(path).components().filter(|part| matches!(part, Component::Normal(_))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_from_earlier_boot_is_abandoned() {
        let name = |boot: &str| format!("{PREFIX}{}-{boot}-AbCdEf", std::process::id());
        assert!(is_abandoned(&name("earlier")));
        assert!(!is_abandoned(&name(&boot_id())));
        assert!(!is_abandoned("husk-of-somebody-else") && !is_abandoned("other"));
    }
}
