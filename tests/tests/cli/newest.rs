//! Which `kubectl` is asked.

use std::path::PathBuf;

/// The newest version that is installed here: beside the one on the path there may be others.
pub(crate) fn newest_kubectl() -> Option<PathBuf> {
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&folders).map(|folder| folder.join("kubectl")).find(|path| path.is_file());
    let Some(found) = found.and_then(|path| path.canonicalize().ok()) else {
        eprintln!("SKIPPED: kubectl is not installed, so that nothing is known about how it says it");
        return None;
    };
    let beside = found.parent().and_then(|folder| folder.read_dir().ok()).into_iter().flatten().flatten();
    let is_version =
        |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("kubectl.1."));
    Some(beside.map(|entry| entry.path()).filter(is_version).max().unwrap_or(found))
}
