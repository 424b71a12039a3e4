//! The JSON files through which process 1 of a board publishes its state. They are in memory.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use husk_util::{Durability, FileMode, Replacement};
use serde::Serialize;
use serde::de::DeserializeOwned;

const DIRECTORY: &str = "/run/husk-board";

/// Reads a file. Returns `None` if it does not exist, as on any machine other than a board.
pub(super) fn read<T: DeserializeOwned>(name: &str) -> Option<T> {
    serde_json::from_slice(&fs::read(Path::new(DIRECTORY).join(name)).ok()?).ok()
}

/// Exclusive permission to write the files, among all threads and processes.
pub(super) struct Lock(File);

/// Waits until no other writer holds the lock.
pub(super) fn lock() -> io::Result<Lock> {
    fs::create_dir_all(DIRECTORY)?;
    let directory = File::open(DIRECTORY)?;
    directory.lock()?;
    Ok(Lock(directory))
}

impl Lock {
    /// Replaces a file atomically.
    pub(super) fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        let path = Path::new(DIRECTORY).join(name);
        let replacement = Replacement::new(&path, FileMode::DEFAULT, Durability::Volatile);
        replacement.via(path.with_file_name("new")).write(&serde_json::to_vec(value)?)
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // A child that was forked meanwhile shares the descriptor, so closing it might not release the lock.
        let _ = self.0.unlock();
    }
}
