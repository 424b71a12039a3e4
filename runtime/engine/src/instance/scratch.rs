//! The directory in which an engine keeps the root directories of its containers.
//!
//! An engine starts without it on a full or failing disk, and creates it when a container needs it.

mod dir;
mod templates;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io, thread};

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

pub(crate) use self::dir::Scratch;
pub(crate) use self::templates::ContainerDirs;
use self::templates::Templates;
use husk_util::{refuses_writes, remove_tree};

/// Name prefix of an engine's scratch directory. The PID and boot ID follow.
const PREFIX: &str = "husk-";

/// Maximum number of abandoned scratch directories for which removal is delayed.
const MAX_ABANDONED: usize = 4;
/// Number of available blocks or inodes below which a disk counts as nearly full.
const MIN_AVAILABLE: u64 = 256;

/// An engine's scratch directory.
#[derive(Debug)]
pub(crate) struct ScratchArea {
    place: PathBuf,
    shares_roots: bool,
    templates: Mutex<Templates>,
    new_roots: Arc<AtomicU32>,
    /// The free blocks and inodes at which the last test write failed.
    full_at: Mutex<Option<(u64, u64)>>,
    own: Mutex<Option<Scratch>>,
    /// Ends the delay before abandoned directories are removed.
    remove_now: Sender<()>,
}

impl ScratchArea {
    /// Opens the area in `place`, or in the system's temporary directory. A full or failing disk is not an error.
    ///
    /// Directories abandoned by engines that died are removed in the background after `removed_after`. A node that boots
    /// after a power failure has more urgent disk I/O, and some file systems create files slowly just after many were
    /// removed. There is no delay if abandoned directories have piled up or the disk is nearly full.
    pub(crate) fn open(place: Option<&Path>, removed_after: Duration) -> io::Result<Self> {
        let place = place.map_or_else(std::env::temp_dir, Path::to_path_buf);
        let remove_now = remove_abandoned(&place, removed_after)?;
        let area = Self {
            place,
            shares_roots: !removed_after.is_zero(),
            templates: Mutex::default(),
            new_roots: Arc::default(),
            full_at: Mutex::default(),
            own: Mutex::default(),
            remove_now,
        };

        match area.dir() {
            Err(error) if is_misconfigured(&error) => Err(error),
            _ => Ok(area),
        }
    }

    /// Returns the number of roots that were created since the last call.
    pub(crate) fn take_new_roots(&self) -> u32 {
        self.new_roots.swap(0, Ordering::Relaxed)
    }

    /// Fails if a file cannot be written in `dir`. A container then waits and reports the cause, instead of failing at its
    /// first write. The test is a write itself, so it is made only when its result is in doubt.
    fn check_space(&self, dir: &Path) -> io::Result<()> {
        let free = || rustix::fs::statvfs(dir).ok().map(|disk| (disk.f_bfree, disk.f_ffree));
        let mut full_at = self.full_at.lock().unwrap_or_else(PoisonError::into_inner);
        if !is_nearly_full(dir) && getrlimit(Resource::Fsize).current.is_none() {
            return Ok(());
        }
        if full_at.is_some() && *full_at == free() {
            return Err(Errno::NOSPC.into());
        }

        let written = tempfile::tempfile_in(dir).and_then(|mut file| file.write_all(&[0]));
        let is_full = written.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::StorageFull);
        *full_at = free().filter(|_| is_full);
        written
    }

    fn templates(&self) -> MutexGuard<'_, Templates> {
        self.templates.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the unused directories if the disk is nearly full, and returns whether it was.
    fn reclaim_if_full(&self) -> bool {
        let is_full = is_nearly_full(&self.place);
        if is_full {
            // The receiver is gone if nothing remains to be removed.
            let _ = self.remove_now.send(());
            let _removed = self.templates().remove_idle(0);
        }
        is_full
    }

    /// Returns whether a root is unlikely to be created on the disk now.
    fn is_unusable(&self) -> bool {
        self.reclaim_if_full() || refuses_writes(&self.place)
    }

    /// Returns the scratch directory, and creates it if it is missing.
    fn dir(&self) -> io::Result<PathBuf> {
        self.reclaim_if_full();

        let mut own = self.own.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(dir) = &*own
            && dir.path().try_exists()?
        {
            return Ok(dir.path().to_owned());
        }

        fs::create_dir_all(&self.place)?;
        let dir = Scratch::new(&own_prefix(), &self.place)?;
        Ok(own.insert(dir).path().to_owned())
    }
}

/// Returns the name prefix of the directories that count as abandoned when this process has exited.
fn own_prefix() -> String {
    format!("{PREFIX}{}-{}-", std::process::id(), boot_id())
}

/// Returns whether an error is caused by the choice of a path, and not by the state of its disk.
fn is_misconfigured(error: &io::Error) -> bool {
    use io::ErrorKind::{AlreadyExists, InvalidFilename, InvalidInput, NotADirectory, NotFound, PermissionDenied};

    matches!(error.kind(), AlreadyExists | InvalidFilename | InvalidInput | NotADirectory | NotFound | PermissionDenied)
}

/// Returns whether the file system of `dir` has few blocks or inodes left. One without such a limit reports a total of 0.
fn is_nearly_full(dir: &Path) -> bool {
    rustix::fs::statvfs(dir).is_ok_and(|disk| {
        (disk.f_blocks > 0 && disk.f_bavail < MIN_AVAILABLE) || (disk.f_files > 0 && disk.f_favail < MIN_AVAILABLE)
    })
}

/// Removes the abandoned directories in `place` after `delay`, or as soon as the returned channel gets a message.
fn remove_abandoned(place: &Path, delay: Duration) -> io::Result<Sender<()>> {
    let (sender, receiver) = mpsc::channel();
    let entries = fs::read_dir(place).into_iter().flatten().flatten();
    let entries = entries.filter(|entry| entry.file_name().to_str().is_some_and(is_abandoned));
    let abandoned: Vec<PathBuf> =
        entries.map(|entry| entry.path()).filter(|path| path.is_dir() && !path.is_symlink()).collect();

    if !abandoned.is_empty() {
        let delay = if abandoned.len() > MAX_ABANDONED { Duration::ZERO } else { delay };
        thread::Builder::new().name("husk-leftovers".into()).spawn(move || {
            let _ = receiver.recv_timeout(delay);
            for path in abandoned {
                let _ = remove_tree(&path);
            }
        })?;
    }
    Ok(sender)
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
