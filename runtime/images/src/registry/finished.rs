//! Layers that have been downloaded completely. They stay among the partial blobs until their image is in the store, so
//! that a pull which fails later does not lose them.
//!
//! Such a file has its own name and is never written again, because the store may have a hard link to it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::partial::Partial;
use crate::oci::Descriptor;
use crate::{Digest, files};

/// Returns the path of a finished layer in the directory of partial blobs.
pub(super) fn path(dir: &Path, blob: Digest) -> PathBuf {
    dir.join(format!("{}.done", blob.hex()))
}

/// Links a finished layer to `to`. Returns `false` if there is none, or if it is damaged or unreadable.
pub(super) fn reuse(dir: &Path, blob: Digest, to: &Path) -> io::Result<bool> {
    let from = path(dir, blob);
    match link(&from, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        linked => linked?,
    }
    let is_intact = match Digest::of_file(to) {
        Err(error) if husk_util::is_disk_fault(&error) => false,
        found => found? == blob,
    };
    if !is_intact {
        files::remove(to).and_then(|()| files::remove(&from))?;
    }
    Ok(is_intact)
}

/// Turns a complete download into a finished layer, and links it to `to`.
pub(super) fn keep(dir: &Path, blob: Digest, complete: Partial, to: &Path) -> io::Result<()> {
    let kept = path(dir, blob);
    complete.finish(&kept)?;
    link(&kept, to)
}

/// Creates a hard link, or a copy on a file system without them.
fn link(from: &Path, to: &Path) -> io::Result<()> {
    fs::hard_link(from, to).or_else(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists => Err(error),
        _ => fs::copy(from, to).and_then(|_| File::open(to)?.sync_all()),
    })
}

/// Returns the number of bytes of a blob that have been downloaded.
pub(super) fn downloaded(dir: &Path, blob: &Descriptor) -> u64 {
    let sizes = both_paths(dir, blob).into_iter().filter_map(|path| fs::metadata(path).ok());
    sizes.map(|metadata| metadata.len()).max().unwrap_or(0).min(blob.size)
}

/// Marks the downloads of these blobs as recent, so that they do not expire while their image is still being pulled.
pub(super) fn touch(dir: &Path, blobs: &[&Descriptor]) {
    for path in blobs.iter().flat_map(|blob| both_paths(dir, blob)) {
        // A missing file has not been started. Any other error only makes the file expire sooner.
        if let Some(file) = File::open(path).ok().filter(|file| !files::is_recent(file)) {
            let _ = file.set_modified(SystemTime::now());
        }
    }
}

/// Removes the finished layers among these blobs.
pub(super) fn remove<'a>(dir: &Path, blobs: impl Iterator<Item = &'a Descriptor>) {
    for blob in blobs {
        // A file that cannot be removed now expires later.
        let _ = fs::remove_file(path(dir, blob.digest));
    }
}

fn both_paths(dir: &Path, blob: &Descriptor) -> [PathBuf; 2] {
    [dir.join(blob.digest.hex()), path(dir, blob.digest)]
}
