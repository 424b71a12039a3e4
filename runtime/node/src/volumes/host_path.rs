//! `hostPath` volumes: a directory or file on the host.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

use k8s_openapi::api::core::v1::HostPathVolumeSource;

use super::FieldError;

/// Creates the path if its `type` requires that, then checks and returns it.
pub(super) fn create(source: &HostPathVolumeSource) -> Result<PathBuf, FieldError> {
    let path = PathBuf::from(&source.path);
    let made = match kind(source) {
        // Container runtimes create a missing source of a bind mount.
        "" | "DirectoryOrCreate" if !path.exists() => fs::create_dir_all(&path),
        "FileOrCreate" if !path.exists() => File::create_new(&path).map(drop),
        _ => Ok(()),
    };
    match made {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(("hostPath.path", format!("can't make {}: {error}", path.display()))),
    }
    check(source)
}

/// Returns the path if it matches its `type` or can be created.
pub(super) fn check(source: &HostPathVolumeSource) -> Result<PathBuf, FieldError> {
    let path = PathBuf::from(&source.path);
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
