//! Single-file mounts. WASI can only mount directories, so each file is placed in a directory that the guest already
//! sees.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, AtFlags, CWD, accessat, linkat};
use rustix::io::Errno;

use crate::container::ContainerConfig;
use crate::mount::Mount;
use crate::remove::Scratch;
use crate::root::{self, find_mount, relative_path};

/// Maximum size of a file that is mounted by copying, in bytes.
const MAX_COPY: u64 = 64 << 20;

/// Error returned when a file cannot be mounted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("mount {guest}: {}: only directories and regular files can be mounted", host.display())]
    Special { host: PathBuf, guest: String },
    #[error(
        "mount {guest}: a file can't be mounted into {place}, which is a volume; mount it elsewhere, or put it into that volume"
    )]
    InVolume { guest: String, place: String },
    #[error("mount {guest}: {}: {source}", host.display())]
    Failed { host: PathBuf, guest: String, source: io::Error },
}

/// Removes the single-file mounts from a container's mounts and returns them. Missing paths stay, and fail when they
/// are opened.
pub(crate) fn take_file_mounts(config: &mut ContainerConfig) -> Result<Vec<Mount>, FileError> {
    let mut files = Vec::new();
    for mount in std::mem::take(&mut config.mounts) {
        match fs::metadata(&mount.host) {
            Ok(metadata) if metadata.is_file() => files.push(mount),
            Ok(metadata) if !metadata.is_dir() => {
                return Err(FileError::Special { host: mount.host, guest: mount.guest });
            }
            _ => config.mounts.push(mount),
        }
    }
    Ok(files)
}

/// Places files at their guest paths. Directories created for this are added to `scratch_dirs`.
pub(crate) fn mount_files(
    files: Vec<Mount>,
    config: &mut ContainerConfig,
    scratch: &Path,
    scratch_dirs: &mut Vec<Scratch>,
) -> Result<(), FileError> {
    let mut into_image: BTreeMap<PathBuf, Vec<Mount>> = BTreeMap::new();
    for file in files {
        let Some((rest, mount)) = find_mount(&file.guest, &config.mounts) else { continue };
        if scratch_dirs.iter().any(|scratch_dir| scratch_dir.path() == mount.host) && rest.file_name().is_some() {
            let dir = rest.parent().unwrap_or(Path::new(""));
            root::create_dir_all_nofollow(&mount.host, dir).map_err(|source| failed(&file, source))?;
            link_or_copy(&file, &mount.host.join(&rest), !mount.read_only).map_err(|source| failed(&file, source))?;
        } else if config.image.root() == Some(&*mount.host) && rest.file_name().is_some() {
            let dir = relative_path(&file.guest).parent().map(Path::to_path_buf).unwrap_or_default();
            into_image.entry(dir).or_default().push(file);
        } else {
            return Err(FileError::InVolume { place: mount.guest.clone(), guest: file.guest });
        }
    }
    for (dir, files) in into_image {
        let first = files[0].clone();
        let overlay_dir = overlay(config, &dir, &files, scratch).map_err(|source| failed(&first, source))?;
        scratch_dirs.push(overlay_dir);
    }
    Ok(())
}

fn failed(file: &Mount, source: io::Error) -> FileError {
    FileError::Failed { host: file.host.clone(), guest: file.guest.clone(), source }
}

/// Overlays a directory of the image with a new one that contains both its entries and `files`.
fn overlay(config: &mut ContainerConfig, dir: &Path, files: &[Mount], scratch: &Path) -> io::Result<Scratch> {
    let overlay_dir = Scratch::new("files-", scratch)?;
    let guest = |rest: &Path| Path::new("/").join(dir).join(rest).display().to_string();
    let writable = !config.read_only_root && files.iter().any(|file| !file.read_only);
    let names: Vec<_> =
        files.iter().filter_map(|file| relative_path(&file.guest).file_name().map(PathBuf::from)).collect();
    for (name, target) in image_entries(config, dir) {
        let place = overlay_dir.path().join(&name);
        if names.contains(&name) {
            continue;
        }
        if target.is_dir() {
            fs::create_dir(&place)?;
            let guest_path = guest(&name);
            if !config.mounts.iter().any(|mount| relative_path(&mount.guest) == relative_path(&guest_path)) {
                config.mounts.push(Mount::new(target, guest_path, true));
            }
        } else {
            link_or_copy(&Mount::new(target, guest(&name), true), &place, writable)?;
        }
    }
    for (file, name) in files.iter().zip(&names) {
        link_or_copy(file, &overlay_dir.path().join(name), writable)?;
    }
    // Create mount points so that nested mounts appear in listings.
    for rest in
        config.mounts.iter().filter_map(|mount| relative_path(&mount.guest).strip_prefix(dir).ok().map(PathBuf::from))
    {
        fs::create_dir_all(overlay_dir.path().join(rest))?;
    }
    config.mounts.retain(|mount| relative_path(&mount.guest) != dir);
    config.mounts.push(Mount::new(overlay_dir.path(), guest(Path::new("")), !writable));
    Ok(overlay_dir)
}

/// Returns the name and resolved path of each entry in a directory of the image. Entries that resolve to outside the
/// image are skipped.
fn image_entries(config: &ContainerConfig, dir: &Path) -> Vec<(PathBuf, PathBuf)> {
    let Some(root) = config.image.root() else { return Vec::new() };
    let Ok(resolved_dir) = root.join(dir).canonicalize() else { return Vec::new() };
    let entries = fs::read_dir(resolved_dir).into_iter().flatten().flatten();
    let inside = |path: &PathBuf| path.starts_with(root) && (path.is_dir() || path.is_file());
    entries.filter_map(|e| Some((e.file_name().into(), e.path().canonicalize().ok().filter(inside)?))).collect()
}

/// Hard-links a file to `target`, or copies it if the guest's writes must not reach the original.
fn link_or_copy(file: &Mount, target: &Path, is_writable: bool) -> io::Result<()> {
    if file.read_only && is_writable {
        return copy(file, target);
    }
    match linkat(CWD, &file.host, CWD, target, AtFlags::SYMLINK_FOLLOW) {
        Ok(()) => Ok(()),
        // A copy is equivalent if the file is read-only or the agent cannot write it anyway.
        Err(Errno::XDEV | Errno::PERM | Errno::ACCESS | Errno::MLINK)
            if file.read_only || accessat(CWD, &file.host, Access::WRITE_OK, AtFlags::empty()).is_err() =>
        {
            copy(file, target)
        }
        Err(Errno::XDEV) => Err(io::Error::other(
            "cannot be mounted writable because it is not on the file system of the node's data directory; set readOnly: true, or mount its directory",
        )),
        Err(error) => Err(error.into()),
    }
}

fn copy(file: &Mount, target: &Path) -> io::Result<()> {
    let mut from = File::open(&file.host)?;
    let metadata = from.metadata()?;
    if metadata.len() > MAX_COPY {
        return Err(io::Error::other(format!("exceeds the copy limit of {MAX_COPY} bytes; mount its directory")));
    }
    let mut to = File::create_new(target)?;
    io::copy(&mut io::Read::take(&mut from, MAX_COPY), &mut to)?;
    // The copy keeps the original's owner and read permissions, and is not writable. Without root, changing the owner
    // may be denied.
    match fchown(&to, Some(metadata.uid()), Some(metadata.gid())) {
        Err(error) if error.kind() != io::ErrorKind::PermissionDenied => return Err(error),
        _ => {}
    }
    to.set_permissions(Permissions::from_mode(metadata.mode() & 0o555))
}
