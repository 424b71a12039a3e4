//! Labels the agent's files, so that they return from `lost+found` after the loss of a directory.

use std::fs;
use std::path::Path;
use std::time::Duration;

use husk_util::internal::lost_found::label_entries;

/// The directories whose entries are short-lived or can be created again, or that are not the agent's.
const SKIPPED: [&str; 7] = ["claims", "containers", "lost+found", "modules", "otlp", "pod-logs", "pods"];

/// Labels the entries of the directories that have changed within `period`.
pub(crate) fn update(data_dir: &Path, period: Duration) {
    let label = |dir: &Path| {
        let Ok(modified) = fs::metadata(dir).and_then(|dir| dir.modified()) else { return };
        // The clock may have been set back.
        if modified.elapsed().unwrap_or_else(|ahead| ahead.duration()) <= period {
            label_entries(dir);
        }
    };

    label(data_dir);
    for parent in ["", "boards", "images/blobs"] {
        for entry in fs::read_dir(data_dir.join(parent)).into_iter().flatten().flatten() {
            let is_skipped = SKIPPED.iter().any(|name| entry.file_name() == *name);
            if !is_skipped && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                label(&entry.path());
            }
        }
    }
}
