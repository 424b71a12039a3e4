//! Replaces the directory of a provisioned claim that a file system check has removed.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use husk_engine::Warning;
use husk_util::sync_dir;

use super::drives::mount_point;
use super::{create_private_dir, set_mode};

/// Restores the directory if it is certainly missing, and returns the warning for the pod. Its drive must be mounted.
pub(super) fn replace_if_missing(dir: &Path) -> io::Result<Option<Warning>> {
    // A dangling symlink leads to an absent drive, and an unreadable directory may be intact.
    let is_missing = fs::symlink_metadata(dir).is_err_and(|error| error.kind() == ErrorKind::NotFound);
    let Some(parent) = dir.parent().filter(|_| is_missing) else { return Ok(None) };
    create_private_dir(parent)?;

    let lost_and_found = mount_point(parent).join("lost+found");
    let is_recovered = match find(&lost_and_found, dir).and_then(|found| fs::rename(found, dir)) {
        Ok(()) => true,
        // An unprivileged or confined agent cannot take files from there.
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::PermissionDenied | ErrorKind::CrossesDevices
            ) =>
        {
            fs::create_dir(dir)?;
            set_mode(dir, 0o777)?;
            false
        }
        Err(error) => return Err(error),
    };
    // The loss must be reported even if this fails.
    let _ = sync_dir(parent);

    let (reason, outcome) = match is_recovered {
        true => ("VolumeRecovered", "was moved back from"),
        false => ("VolumeLost", "was created empty; restore a backup, or search for its files in"),
    };
    let message =
        format!("The claim's directory {} was missing, and {outcome} {}", dir.display(), lost_and_found.display());
    Ok(Some(Warning { reason, message }))
}

/// Finds a directory that has kept its name, because only its parent was disconnected.
fn find(lost_and_found: &Path, dir: &Path) -> io::Result<PathBuf> {
    // Only a name with a uid identifies a claim.
    let name =
        dir.file_name().filter(|name| name.as_encoded_bytes().starts_with(b"pvc-")).ok_or(ErrorKind::NotFound)?;
    for entry in fs::read_dir(lost_and_found)? {
        let entry = entry?;
        let candidate = entry.path().join(name);
        if entry.file_type()?.is_dir() && fs::symlink_metadata(&candidate).is_ok_and(|found| found.is_dir()) {
            return Ok(candidate);
        }
    }
    Err(ErrorKind::NotFound.into())
}
