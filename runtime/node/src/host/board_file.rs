//! The JSON files through which process 1 of a board publishes its state. They are in memory.

use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::{fs, io, process};

use serde::Serialize;
use serde::de::DeserializeOwned;

const DIRECTORY: &str = "/run/husk-board";

/// Reads a file. Returns `None` if it does not exist, as on any machine other than a board.
pub(super) fn read<T: DeserializeOwned>(name: &str) -> Option<T> {
    serde_json::from_slice(&fs::read(Path::new(DIRECTORY).join(name)).ok()?).ok()
}

/// Replaces a file atomically.
pub(super) fn write(name: &str, value: &impl Serialize) -> io::Result<()> {
    // The threads of a process share the temporary file.
    static WRITING: Mutex<()> = Mutex::new(());
    let _guard = WRITING.lock().unwrap_or_else(PoisonError::into_inner);
    let new = Path::new(DIRECTORY).join(format!("{}.new", process::id()));
    fs::create_dir_all(DIRECTORY)?;
    fs::write(&new, serde_json::to_vec(value)?)?;
    fs::rename(new, Path::new(DIRECTORY).join(name))
}
