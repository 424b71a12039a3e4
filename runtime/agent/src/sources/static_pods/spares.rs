//! Keeps spares of the manifests of static pods.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use husk_util::spare;

use super::names::is_manifest;
use crate::paths::is_reserved_for_node;

/// Minimum interval between checks of unchanged manifests. A failed write triggers a scan, which must not repeat it.
const MIN_INTERVAL: Duration = Duration::from_secs(15);

/// The spares in a manifest directory.
#[derive(Debug)]
pub(super) struct Spares {
    dir: PathBuf,
    checked: Option<Instant>,
    /// The manifests that the disk has lost, and that could not be restored yet.
    pub(super) lost: Vec<PathBuf>,
}

impl Spares {
    /// Returns `None` for a directory to which the agent must not add files.
    pub(super) fn new(dir: &Path, data_dir: &Path) -> Option<Self> {
        let dir = std::path::absolute(dir).ok().filter(|dir| is_reserved_for_node(dir, data_dir))?;
        Some(Self { dir, checked: None, lost: Vec::new() })
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.checked.is_none_or(|checked| now >= checked + MIN_INTERVAL)
    }

    /// Repairs the manifests, and updates their spares.
    pub(super) fn protect(&mut self, now: Instant) {
        self.checked = Some(now);
        if spare::protect_user_files(&self.dir, is_manifest) {
            self.lost.clear();
        } else if let Ok(lost) = spare::orphans(&self.dir) {
            self.lost = lost;
        } else {
            // The next scan may be able to list the directory, and must not take a lost file for a removed one.
            self.checked = None;
        }
    }
}
