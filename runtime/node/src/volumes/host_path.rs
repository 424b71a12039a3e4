//! `hostPath` volumes: a directory or file on the host.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use husk_engine::Warning;
use husk_images::{Beneath, HostPathError, HostPaths, PathUse};
use k8s_openapi::api::core::v1::HostPathVolumeSource;

use super::{FieldError, VolumeContext, drives};
use crate::references::bound::Origin;

/// A directory or file on the host.
pub(super) struct HostPath {
    pub(super) path: PathBuf,
    /// The descriptor to which `path` refers, if host paths are limited.
    pub(super) held: Option<Arc<OwnedFd>>,
}

impl HostPath {
    /// Opens a path in the way that the limit on host paths has decided.
    pub(super) fn open(path: PathBuf, beneath: Option<Beneath<'_>>) -> Result<Self, HostPathError> {
        let Some(beneath) = beneath else { return Ok(Self { path, held: None }) };
        beneath.open().map(|(path, held)| Self { path, held: Some(Arc::new(held)) })
    }
}

fn limit<'a>(path: &Path, origin: Origin, rules: &'a HostPaths) -> Result<Option<Beneath<'a>>, FieldError> {
    let decision = if origin == Origin::User { rules.resolve(path, PathUse::Volume) } else { Ok(None) };
    decision.map_err(|error| ("hostPath.path", error.to_string()))
}

/// Fails if a path without a type must wait for its drive. Returns the warning for one that may yet get a drive.
pub(super) fn check_drive(
    source: &HostPathVolumeSource,
    context: VolumeContext<'_>,
    waited: Duration,
) -> Result<Option<Warning>, FieldError> {
    let path = Path::new(&source.path);
    // A pod that mounts the mount point itself has always run without the drive.
    let Some(parent) = path.parent().filter(|_| kind(source).is_empty()) else { return Ok(None) };
    limit(path, Origin::User, &context.host_paths())?;
    context.drives.check_mounted(path, parent, context.pod, waited).map_err(|why| ("hostPath.path", why))?;

    Ok(drives::vacant_mount_point(path).map(|dir| Warning {
        reason: "HostPathCreated",
        message: format!(
            "Created the missing hostPath {}. A disk that is mounted at {} later will hide its files; set type: \
             Directory to wait for that disk",
            path.display(),
            dir.display()
        ),
    }))
}

/// Creates the path if its `type` requires that, then checks and returns it.
pub(super) fn create(
    source: &HostPathVolumeSource,
    origin: Origin,
    context: VolumeContext<'_>,
) -> Result<HostPath, FieldError> {
    let path = Path::new(&source.path);
    let rules = context.host_paths();
    let beneath = limit(path, origin, &rules)?;

    let made = match (kind(source), &beneath) {
        _ if path.exists() => Ok(()),
        // Container runtimes create a missing source of a bind mount.
        ("" | "DirectoryOrCreate", None) => fs::create_dir_all(path),
        ("" | "DirectoryOrCreate", Some(beneath)) => beneath.create_dir(),
        ("FileOrCreate", None) => File::create_new(path).map(drop),
        ("FileOrCreate", Some(beneath)) => beneath.create_file(),
        _ => Ok(()),
    };
    match made {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(("hostPath.path", format!("can't make {}: {error}", path.display()))),
    }

    HostPath::open(check(source, origin, context)?, beneath).map_err(|error| ("hostPath.path", error.to_string()))
}

/// Returns the path if it matches its `type` or can be created.
pub(super) fn check(
    source: &HostPathVolumeSource,
    origin: Origin,
    context: VolumeContext<'_>,
) -> Result<PathBuf, FieldError> {
    let path = PathBuf::from(&source.path);
    limit(&path, origin, &context.host_paths())?;

    let metadata = fs::metadata(&path);
    let failed =
        |problem: &str| Err(("hostPath.path", format!("hostPath type check failed: {} {problem}", path.display())));
    match (kind(source), metadata) {
        ("" | "DirectoryOrCreate" | "FileOrCreate", Err(error)) if error.kind() == io::ErrorKind::NotFound => Ok(path),
        ("" | "Directory" | "DirectoryOrCreate", Ok(metadata)) if metadata.is_dir() => Ok(path),
        ("" | "File" | "FileOrCreate", Ok(metadata)) if metadata.is_file() => Ok(path),
        ("Directory" | "DirectoryOrCreate", Ok(_)) => failed("is not a directory"),
        ("File" | "FileOrCreate", Ok(_)) => failed("is not a file"),
        ("", Ok(_)) => failed("is neither a directory nor a file: WASI can mount nothing else"),
        ("Directory", Err(error)) if error.kind() == io::ErrorKind::NotFound => {
            failed("does not exist on this machine: create it, or set type: DirectoryOrCreate")
        }
        ("File", Err(error)) if error.kind() == io::ErrorKind::NotFound => {
            failed("does not exist on this machine: create it, or set type: FileOrCreate")
        }
        ("" | "Directory" | "DirectoryOrCreate" | "File" | "FileOrCreate", Err(error)) => failed(&error.to_string()),
        (other, _) => {
            let message = format!("{other} is not supported: WASI can mount only directories and files");
            Err(("hostPath.type", message))
        }
    }
}

fn kind(source: &HostPathVolumeSource) -> &str {
    source.type_.as_deref().unwrap_or_default()
}
