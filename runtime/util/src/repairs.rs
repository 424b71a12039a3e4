//! The list of repaired files, from which the agent records events.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// Maximum number of repairs that wait to be reported.
const MAX_REPAIRS: usize = 64;

/// The files that this process has repaired and not yet reported.
static REPAIRS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// Logs that a file was repaired, and keeps its path for [`take_repairs`].
pub fn report_repair(path: &Path) {
    tracing::warn!("{}: the file was damaged or missing, and has been repaired", path.display());
    let mut repairs = REPAIRS.lock().unwrap_or_else(PoisonError::into_inner);
    if repairs.len() < MAX_REPAIRS {
        repairs.push(path.to_owned());
    }
}

/// Returns the files that this process has repaired since the last call.
pub fn take_repairs() -> Vec<PathBuf> {
    std::mem::take(&mut REPAIRS.lock().unwrap_or_else(PoisonError::into_inner))
}
