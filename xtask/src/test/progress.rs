//! The record of the plans that have passed with one content of the checkout.
//!
//! It also ties the results in [`TestsRun`] to that content: they are kept for as long as the record is, so that shards
//! which run separately add up, and results for other sources earn no conformance rows.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{Hash, Hasher};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use fnv::FnvHasher;
use serde::{Deserialize, Serialize};

use crate::missing::Policy;
use crate::run::{output, root, target_dir};
use crate::tests_run::TestsRun;

/// The plans that have passed.
#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Progress {
    /// Identifies the content under test. `None` outside a Git checkout, and after an edit during the run.
    key: Option<String>,
    /// The number of skips in each plan that passed.
    passed: BTreeMap<String, u64>,
}

impl Progress {
    /// Returns whether the recorded results belong to the current content of the checkout.
    pub(crate) fn is_current() -> bool {
        Self::load().matches_checkout()
    }

    /// Returns the record for the current content, after discarding the results for any other.
    pub(super) fn open() -> Result<Self> {
        let stored = Self::load();
        if stored.matches_checkout() && TestsRun::file().exists() {
            return Ok(stored);
        }

        TestsRun::clear()?;
        let fresh = Self { key: current_key(), ..Self::default() };
        fresh.store()?;
        Ok(fresh)
    }

    /// Discards the record if the content has changed. Call this before recording results outside of a whole plan.
    pub(super) fn discard_if_outdated() -> Result<()> {
        Self::load().notice_edits()
    }

    /// Discards the record if the content has changed since it was opened.
    pub(super) fn notice_edits(&mut self) -> Result<()> {
        if self.key.is_none() || self.matches_checkout() {
            return Ok(());
        }
        *self = Self::default();
        self.store()
    }

    pub(super) fn ensure_resumable(&self) -> Result<()> {
        ensure!(self.key.is_some(), "--resume needs Git to list the files of the checkout; run without --resume");
        Ok(())
    }

    /// Returns the number of skips with which a plan has passed, if it has.
    pub(super) fn skips_of_pass(&self, plan: &str) -> Option<u64> {
        self.passed.get(plan).copied()
    }

    pub(super) fn forget<'a>(&mut self, plans: impl Iterator<Item = &'a str>) -> Result<()> {
        for plan in plans {
            self.passed.remove(plan);
        }
        self.store()
    }

    /// Records a pass, unless the content has changed during the run.
    pub(super) fn record_pass(&mut self, plan: &str, skips: u64) -> Result<()> {
        if !self.matches_checkout() {
            return Ok(());
        }
        self.passed.insert(plan.into(), skips);
        self.store()
    }

    fn matches_checkout(&self) -> bool {
        self.key.is_some() && self.key == current_key()
    }

    fn file() -> PathBuf {
        target_dir().join("tests-progress.json")
    }

    fn load() -> Self {
        fs::read(Self::file()).ok().and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
    }

    fn store(&self) -> Result<()> {
        let file = Self::file();
        fs::write(&file, serde_json::to_vec(self)?).with_context(|| format!("could not write {}", file.display()))
    }
}

/// The key includes the policy, because a pass with skips would be a failure under CI.
fn current_key() -> Option<String> {
    content_hash(&root()).ok().map(|hash| format!("{hash:016x}-{:?}", Policy::current()))
}

/// Hashes the name, content and execute permission of each file that Git does not ignore, whether or not it is committed.
fn content_hash(checkout: &Path) -> Result<u64> {
    let mut git = Command::new("git");
    let list =
        output(git.current_dir(checkout).args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]))?;
    let mut names: Vec<&str> = list.split_terminator('\0').collect();
    ensure!(!names.is_empty(), "{} is ignored by the repository that contains it", checkout.display());
    names.sort_unstable();
    names.dedup();

    let mut hasher = FnvHasher::default();
    for name in names {
        let file = checkout.join(name);
        // Git lists a deleted file until the deletion is staged.
        let Ok(metadata) = file.symlink_metadata() else { continue };
        (name, metadata.permissions().mode() & 0o100).hash(&mut hasher);

        if metadata.is_symlink() {
            fs::read_link(&file)?.hash(&mut hasher);
        } else if metadata.is_file() {
            fs::read(&file)?.hash(&mut hasher);
        }
    }
    Ok(hasher.finish())
}

#[cfg(test)]
mod tests {
    use husk_prerequisites::{GIT, find_program};

    use super::*;

    #[test]
    fn hash_depends_only_on_content() {
        let Some(git) = GIT.check_some(find_program("git")) else { return };
        let dir = tempfile::tempdir().expect("a directory");
        let git =
            |arguments: &[&str]| output(Command::new(&git).current_dir(&dir).args(arguments)).expect("git succeeds");
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).expect("written");
        let hash = || content_hash(dir.path()).expect("a hash");

        git(&["init"]);
        write(".gitignore", "ignored\n");
        write("source", "one");
        let original = hash();

        git(&["add", "source"]);
        write("ignored", "output");
        assert_eq!(hash(), original);

        write("source", "two");
        assert_ne!(hash(), original);

        write("source", "one");
        assert_eq!(hash(), original);

        write("untracked", "");
        assert_ne!(hash(), original);
    }
}
