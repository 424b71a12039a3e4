//! The agent's own directories and files, which `husk.allowedHostPaths` cannot allow.

use std::path::{Path, PathBuf};

use husk_util::data_dir::owner_of;
use husk_util::resolve_symlinks;

use super::normalized;

/// The paths that hold the node's keys, state and configuration, each as it is configured and as it resolves.
#[derive(Clone, Debug, Default)]
pub(super) struct PrivatePaths {
    /// The data directory. Its entries that the agent has not created are the user's.
    data_dirs: Vec<PathBuf>,
    whole: Vec<PathBuf>,
}

impl PrivatePaths {
    /// Resolves the paths. This blocks.
    pub(super) fn new(data_dir: Option<&Path>, others: &[PathBuf]) -> Self {
        // An entry such as `state.key` may be a symlink to another disk.
        let entries = data_dir.into_iter().flat_map(Path::read_dir).flatten().flatten();
        let links = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_symlink()));
        let links = links.filter(|link| link.file_name().to_str().and_then(owner_of).is_some()).map(|link| link.path());

        let spellings = |path: &Path| [normalized(path), resolve_symlinks(path)];
        Self {
            data_dirs: data_dir.into_iter().flat_map(spellings).collect(),
            whole: links.chain(others.iter().cloned()).flat_map(|path| spellings(&path)).collect(),
        }
    }

    /// Returns `false` under `husk run`, which has no private paths.
    pub(super) fn is_set(&self) -> bool {
        !self.data_dirs.is_empty()
    }

    /// Returns a private path that contains `path`, or that `path` contains. Does no I/O.
    pub(super) fn overlap(&self, path: &Path) -> Option<&Path> {
        let is_own_entry = |rest: &Path| rest.iter().next().and_then(|name| owner_of(name.to_str()?)).is_some();
        let has_state = |dir: &&PathBuf| dir.starts_with(path) || path.strip_prefix(dir).is_ok_and(is_own_entry);
        let overlaps = |own: &&PathBuf| own.starts_with(path) || path.starts_with(own);

        self.data_dirs.iter().find(has_state).or_else(|| self.whole.iter().find(overlaps)).map(PathBuf::as_path)
    }
}
