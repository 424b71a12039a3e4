//! A container's root directory.
//!
//! The root is a scratch directory whose changes end with the container. The files of a directory image are its
//! [lower layer](crate::vfs). It has a `/tmp`, and a missing working directory is created, as in runc.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::code::image::follow_symlinks;
use crate::error::RootError;
use crate::host::fs::DEFERRED_DIR;
use crate::instance::config::ContainerConfig;
use crate::instance::scratch::Scratch;
use crate::spec::mount::{Mount, relative_path};
use crate::spec::owner::Owner;

const DIR_FLAGS: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// Mounts the container's private root, which is the first of `scratch_dirs` if there is one, and creates the working
/// directory.
pub(crate) fn add(config: &mut ContainerConfig, scratch_dirs: &[Arc<Scratch>]) -> Result<(), RootError> {
    let has_root = find_mount("/", &config.mounts).is_some();
    let image = config.image.root().filter(|_| !has_root).map(Path::to_path_buf);
    // An outer mount moves first, so that the mounts below it follow the same symlink.
    let mut order = Vec::from_iter((0..config.mounts.len()).filter(|_| image.is_some()));
    order.sort_by_key(|n| relative_path(&config.mounts[*n].guest));
    for n in order {
        if let Some(target) = image.as_ref().and_then(|image| target_in_image(image, &config.mounts[n].guest, config)) {
            config.mounts[n].guest = target;
        }
    }
    if let Some(target) = image.as_ref().and_then(|image| target_in_image(image, config.last_words.as_ref()?, config)) {
        config.last_words = Some(target);
    }
    config.mounts.extend(scratch_dirs.first().map(|root| Mount::new(root.path(), "/", config.read_only_root)));
    if let Some(path) = &config.working_dir {
        let target = image.as_ref().and_then(|image| target_in_image(image, path, config));
        let path = target.as_ref().unwrap_or(path);
        let is_in_root = find_mount(path, &config.mounts).is_some_and(|(_, mount)| mount.guest == "/");
        if !(is_in_root && image.is_some_and(|image| image.join(relative_path(path)).is_dir())) {
            add_working_dir(path, &config.mounts, scratch_dirs)?;
        }
    }
    Ok(())
}

/// Returns the path to which the image's symlinks lead, if they change `path` and no volume hides them.
fn target_in_image(image: &Path, path: &str, config: &ContainerConfig) -> Option<String> {
    let path = Path::new("/").join(relative_path(path));
    let is_hidden = find_mount(path.parent()?.to_str()?, &config.mounts).is_some_and(|(_, mount)| mount.guest != "/");
    let target =
        follow_symlinks(image, &path).filter(|target| !is_hidden && *target != path && target.parent().is_some());
    target?.to_str().map(String::from)
}

/// Creates a private root in `dir`.
pub(crate) fn create(config: &ContainerConfig, dir: &Path) -> io::Result<Scratch> {
    let root = Scratch::new("container-", dir)?;
    // A directory in this layer would hide a symlink of the image.
    let tmp = config.image.root().and_then(|image| follow_symlinks(image, Path::new("/tmp")));
    create_dir_all_nofollow(root.path(), &relative_path(tmp.as_deref().and_then(Path::to_str).unwrap_or("/tmp")))?;
    Ok(root)
}

fn add_working_dir(path: &str, mounts: &[Mount], scratch_dirs: &[Arc<Scratch>]) -> Result<(), RootError> {
    let Some((rest, mount)) = find_mount(path, mounts) else { return Ok(()) };
    // In the container's own scratch directory it can be created even if the guest's mount is read-only.
    if !mount.read_only || scratch_dirs.iter().any(|scratch_dir| scratch_dir.path() == mount.host) {
        return create_dir_all_nofollow(&mount.host, &rest)
            .map_err(|source| RootError::WorkingDir { path: path.into(), source });
    }
    let host = mount.host.join(rest);
    match host == Path::new(DEFERRED_DIR) || host.is_dir() {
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

/// Changes the owner of a container's scratch directories.
pub(crate) fn chown_all(scratch_dirs: &[Arc<Scratch>], owner: &Owner) -> Result<(), RootError> {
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
    // A template in use has its owner already, and `chown` would write its inodes all the same.
    if fs::symlink_metadata(path).is_ok_and(|now| (now.uid(), now.gid()) == (owner.user, owner.group)) {
        return Ok(());
    }
    lchown(path, Some(owner.user), Some(owner.group)).map_err(failed)
}
