//! File operations that survive a power cut.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use husk_util::{Durability, FileMode, Replacement, is_disk_fault, parent_dir, spare, sync_dir};

use crate::Error;

/// Maximum size of a kubeconfig or of a file that it names.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Extension of a file that is being written.
const TEMPORARY: &str = "husk-tmp";
/// The files in the data directory that the agent repairs from spares.
const WITH_SPARE: [&str; 6] = [
    "cluster/authorities",
    "cluster/join",
    "cluster/kubeconfig",
    "cluster/kubelet-server-current.pem",
    "cluster/node-password",
    "cluster/recovery",
];

/// Reads a small regular file, or its spare if the file has a bad block.
pub(crate) fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    spare::fallback(path, read_regular(path))
}

/// Fails if the disk does not return a file, which may then be neither ignored nor replaced.
pub(crate) fn check_readable(path: &Path) -> Result<(), Error> {
    match read_file(path) {
        Err(error) if is_disk_fault(&error) => {
            Err(Error::Invalid(format!("{}: {error}; check the disk", path.display())))
        }
        _ => Ok(()),
    }
}

fn read_regular(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a FIFO would block.
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
        return Err(io::Error::other("expected a regular file of at most 1 MiB"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Replaces a file with one that only its owner can read, and creates its directory if necessary.
///
/// After a power cut the file has either its old or its new content.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let dir = parent_dir(path);
    if !dir.is_dir() {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        sync_dir(parent_dir(dir))?;
    }
    Replacement::new(path, FileMode::PRIVATE, Durability::New).via(path.with_added_extension(TEMPORARY)).write(bytes)
}

/// Like [`write_atomically`], with an error that names the file.
pub(crate) fn write(path: &Path, text: &[u8]) -> Result<(), Error> {
    let write = || write_atomically(path, text);
    let written = if WITH_SPARE.iter().any(|name| path.ends_with(name)) {
        spare::update(path, write)
    } else {
        spare::update_existing(path, write)
    };
    written.map_err(|error| unwritable(path, &error))
}

/// Durably removes a file, if it exists, and any copy that an interrupted write has left.
pub(crate) fn remove(path: &Path) -> Result<(), Error> {
    let _ = fs::remove_file(path.with_added_extension(TEMPORARY));
    match spare::update_existing(path, || fs::remove_file(path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_dir(parent_dir(path))).map_err(|error| unwritable(path, &error)),
    }
}

fn unwritable(path: &Path, error: &io::Error) -> Error {
    Error::Invalid(format!("{}: {error}; check the permissions and the free space", path.display()))
}
