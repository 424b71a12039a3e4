//! Labels the agent's files, so that they return from `lost+found` after the loss of a directory.

use std::fs;
use std::path::Path;
use std::time::Duration;

use husk_util::data_dir;
use husk_util::data_dir::{ENTRIES, Label};
use husk_util::lost_found::{label, label_entries};

/// Labels the directories that the start has created, which would otherwise cause a write on a node that has become idle.
pub(crate) fn finish_start(data_dir: &Path) {
    label_entries(data_dir);
}

/// Labels the entries of the directories that have changed within `period`.
pub(crate) fn update(data_dir: &Path, period: Duration) {
    let has_changed = |dir: &Path| {
        let modified = fs::metadata(dir).and_then(|dir| dir.modified());
        // The clock may have been set back.
        modified.is_ok_and(|modified| modified.elapsed().unwrap_or_else(|ahead| ahead.duration()) <= period)
    };

    // The directories with a shallow label wait for a full pass.
    if period == Duration::MAX {
        label_entries(data_dir);
    }

    let is_shallow = |path: &Path| data_dir::entry(path).is_some_and(|entry| entry.label == Label::Shallow);
    let nested = ENTRIES.iter().filter(|entry| entry.label == Label::Nested).map(|entry| entry.path);
    for parent in std::iter::once("").chain(nested) {
        let is_changed_top = parent.is_empty() && has_changed(data_dir);
        let entries = fs::read_dir(data_dir.join(parent)).into_iter().flatten().flatten();

        for entry in entries.filter(|entry| !is_shallow(&Path::new(parent).join(entry.file_name()))) {
            let path = entry.path();
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) && has_changed(&path) {
                label_entries(&path);
            } else if is_changed_top {
                label(&path);
            }
        }
    }
}
