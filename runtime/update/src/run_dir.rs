//! The directory in memory through which process 1, the workers and the agent share the state of updates.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::{Phase, Status};

const STATUS: &str = "status.json";
/// The file that is locked during every operation. It contains the ID of the process that has last locked it.
const LOCK: &str = "lock";
/// The file that exists while the running slot is on trial.
const TRIAL: &str = "trial";
/// Number of attempts to take the lock, and the delay between them. Readers of the status hold it for a moment.
const LOCK_ATTEMPTS: u32 = 40;
const LOCK_DELAY: Duration = Duration::from_millis(50);

/// Returns the update status, or `None` on a machine without slots.
pub fn read_status() -> Option<Status> {
    RunDir::default().status()
}

/// Returns whether the running system is on trial. The previous version may then return at any moment, so no data may
/// be written in a format that it cannot read.
pub fn is_on_trial() -> bool {
    RunDir::default().0.join(TRIAL).exists()
}

/// The directory that holds the status and the lock. The default is the one of a board.
#[derive(Clone, Debug)]
pub struct RunDir(PathBuf);

impl Default for RunDir {
    fn default() -> Self {
        Self::new(Path::new("/run/husk-update"))
    }
}

impl RunDir {
    /// Uses the directory at `path`. The first write creates it.
    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    /// Returns the path of the directory. A new status is moved into it.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Returns the published status. If the worker has died, the phase is [`Phase::Failed`].
    pub fn status(&self) -> Option<Status> {
        let read = || serde_json::from_slice::<Status>(&fs::read(self.0.join(STATUS)).ok()?).ok();
        let status = read()?;
        if !status.phase.is_in_progress() {
            return Some(status);
        }
        let Some(_lock) = File::open(self.0.join(LOCK)).ok().filter(|lock| lock.try_lock_shared().is_ok()) else {
            return Some(status);
        };
        // The worker may have finished since the first read.
        let status = read()?;
        Some(match status.phase.is_in_progress() {
            true => status.with_outcome(Phase::Failed, "the update was interrupted; install it again to resume".into()),
            false => status,
        })
    }

    /// Replaces the status atomically.
    pub fn publish(&self, status: &Status) -> io::Result<()> {
        let path = self.0.join(STATUS);
        let new = path.with_added_extension("new");
        fs::create_dir_all(&self.0)?;
        fs::write(&new, serde_json::to_vec(status)?)?;
        fs::rename(new, path)
    }

    /// Sets the value that [`is_on_trial`] returns.
    pub fn set_on_trial(&self, is_on_trial: bool) -> io::Result<()> {
        fs::create_dir_all(&self.0)?;
        if is_on_trial { fs::write(self.0.join(TRIAL), "") } else { fs::remove_file(self.0.join(TRIAL)) }
    }

    /// Takes the lock, which is held until the file is closed. Returns `None` if another operation is running.
    pub fn lock(&self) -> io::Result<Option<File>> {
        fs::create_dir_all(&self.0)?;
        let file = File::options().create(true).append(true).open(self.0.join(LOCK))?;
        for _ in 0..LOCK_ATTEMPTS {
            match file.try_lock() {
                Ok(()) => return fs::write(self.0.join(LOCK), std::process::id().to_string()).map(|()| Some(file)),
                Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_DELAY),
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Returns the process ID of the worker that is downloading or staging an update.
    pub fn busy_worker(&self) -> Option<i32> {
        self.status().filter(|status| status.phase.is_in_progress())?;
        fs::read_to_string(self.0.join(LOCK)).ok()?.parse().ok()
    }
}
