//! Partial blobs left by interrupted downloads. The next pull resumes them, unless they have been removed first.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use crate::files;

/// Age after which a partial blob is considered abandoned.
const ABANDONED: Duration = Duration::from_secs(24 * 60 * 60);

/// Removes the partial blobs that are not being downloaded: the abandoned ones, or all if `all` is set. Returns the
/// bytes freed.
pub(crate) fn sweep(dir: &Path, all: bool) -> u64 {
    let mut freed = 0;
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let (path, Ok(metadata)) = (entry.path(), entry.metadata()) else { continue };
        let age = metadata.modified().ok().map(files::age);
        if !all && age.is_none_or(|age| age < ABANDONED) {
            continue;
        }
        // Hold the lock until the file is removed. A downloader that opens it meanwhile then detects that it has been
        // unlinked.
        let Ok(file) = File::open(&path) else { continue };
        if file.try_lock().is_err() {
            continue;
        }
        match files::remove(&path) {
            Ok(()) => freed += metadata.len(),
            Err(error) => tracing::warn!("failed to remove {}: {error}", path.display()),
        }
    }
    freed
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn sweep_removes_old_and_keeps_locked_files() {
        let dir = tempfile::tempdir().expect("temp dir");
        let make = |name: &str, age: u64| {
            let file = files::create(&dir.path().join(name)).expect("made");
            file.set_modified(SystemTime::now() - Duration::from_secs(age)).expect("set");
            file
        };
        let left = || {
            let names = fs::read_dir(dir.path()).expect("readable").map(|entry| entry.expect("one").file_name());
            let mut names: Vec<_> = names.map(|name| name.into_string().expect("a name")).collect();
            names.sort();
            names
        };
        make("old", 100_000);
        make("young", 10);
        let held = make("held", 100_000);
        held.lock().expect("locked");
        sweep(dir.path(), false);
        assert_eq!(left(), ["held", "young"]);
        sweep(dir.path(), true);
        assert_eq!(left(), ["held"]);
        drop(held);
        sweep(dir.path(), false);
        assert_eq!(left(), [""; 0]);
    }

    #[test]
    fn only_the_far_future_is_old() {
        let dir = tempfile::tempdir().expect("temp dir");
        for (name, lead) in [("near", Duration::from_secs(60)), ("far", ABANDONED * 365)] {
            files::create(&dir.path().join(name)).expect("made").set_modified(SystemTime::now() + lead).expect("set");
        }

        sweep(dir.path(), false);
        assert_eq!(["near", "far"].map(|name| dir.path().join(name).exists()), [true, false]);
    }
}
