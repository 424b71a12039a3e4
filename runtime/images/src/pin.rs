//! Decides between the stored copy of a module and its file.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use husk_engine::Image;

use crate::digest::Digest;
use crate::host_paths::Beneath;
use crate::store::ImageStore;

/// The stored copy that a pod asks for.
#[derive(Clone, Copy, Debug)]
pub struct ModulePin {
    /// The digest that `husk apply` recorded.
    pub digest: Digest,
    /// The Unix time of the workload's last `kubectl rollout restart`.
    pub restarted_at: Option<i64>,
}

impl ModulePin {
    /// Returns whether the workload was restarted in order to run a rebuilt file.
    ///
    /// A file that is newer than the restart, or that was applied, belongs to another revision. An undo must not run it.
    pub(crate) fn yields_to_file(&self, path: &Path, beneath: Option<&Beneath<'_>>, store: &ImageStore) -> bool {
        let Some(restarted_at) = self.restarted_at else { return false };
        let Ok(opened) = beneath.map(Beneath::open).transpose() else { return false };
        let source = opened.as_ref().map_or(path, |(source, _)| source.as_path());
        if changed_at(source).is_none_or(|changed_at| changed_at > restarted_at) {
            return false;
        }

        let digest = Image::open(source).ok().and_then(|image| image.id().parse().ok());
        digest.is_some_and(|digest| matches!(store.has_upload(path, digest), Ok(false)))
    }
}

/// Returns the Unix time of the last change to a file, or to a directory and its modules. Unlike the modification time,
/// it is not preserved by a copy.
fn changed_at(path: &Path) -> Option<i64> {
    let own = path.metadata().ok()?.ctime();
    let entries = path.read_dir().into_iter().flatten().flatten();
    Some(entries.filter_map(|entry| entry.path().metadata().ok()).map(|metadata| metadata.ctime()).fold(own, i64::max))
}
