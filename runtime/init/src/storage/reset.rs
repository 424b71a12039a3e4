//! The factory reset, which erases the data partition.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::thread;

use husk_util::remove_tree;

use crate::journal::log;
use crate::paths;
use crate::system::watchdog::Watchdog;

/// The file that requests a reset. It is removed last, so that the next boot completes an interrupted one.
pub(crate) const REQUEST: &str = "factory-reset";
/// The size up to which a file is overwritten, and the number of directory levels in which. That covers all keys.
const MAX_KEY_SIZE: u64 = 64 << 10;
pub(crate) const KEY_DEPTH: usize = 3;

/// Makes the next boot erase the data.
pub(crate) fn request() -> io::Result<()> {
    File::create(paths::partition_root().join(REQUEST))?;
    husk_util::sync_dir(paths::partition_root())
}

/// Erases the mounted partition if that has been requested.
pub(crate) fn perform_if_requested(watchdog: &Watchdog) {
    let root = paths::partition_root();
    if !root.join(REQUEST).exists() {
        return;
    }

    let erase = thread::spawn(|| {
        overwrite_keys(root, KEY_DEPTH);
        rustix::fs::sync();
        let is_kept = |path: &PathBuf| path.ends_with(REQUEST) || path.ends_with("lost+found");
        let remove =
            |path: PathBuf| if path.symlink_metadata()?.is_dir() { remove_tree(&path) } else { fs::remove_file(path) };
        let failed = entries(root)
            .filter(|path| !is_kept(path))
            .chain(entries(&root.join("lost+found")))
            .filter_map(|path| remove(path).err());

        match failed.last() {
            Some(error) => {
                log(format_args!("factory reset: some files remain: {error}; write a new image to the card"))
            }
            None => log("factory reset: all data has been erased"),
        }
        rustix::fs::sync();
        let _ = fs::remove_file(root.join(REQUEST));
        rustix::fs::sync();
    });
    watchdog.wait_for_long_step(|| erase.is_finished());
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Overwrites the small files in a directory, down to `depth` levels.
pub(crate) fn overwrite_keys(dir: &Path, depth: usize) {
    for path in entries(dir) {
        match path.symlink_metadata() {
            Ok(metadata) if metadata.is_dir() && depth > 1 => overwrite_keys(&path, depth - 1),
            Ok(metadata) if metadata.is_file() && metadata.len() <= MAX_KEY_SIZE => drop(overwrite(&path)),
            _ => {}
        }
    }
}

/// Fills a file with zeros in place.
pub(crate) fn overwrite(path: &Path) -> io::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    let size = file.metadata()?.len();
    io::copy(&mut io::Read::take(io::repeat(0), size), &mut file)?;
    file.flush()
}
