//! The state of each installed release, which the agent saves for commands that read only the data directory.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use husk_util::internal::{Durability, FileMode, Replacement};
use serde::{Deserialize, Serialize};

use crate::{Digest, ImageStore, StoreError, files};

/// The file in the data directory.
const FILE: &str = "bundle-status";
/// The file in which Husk 0.5.0 has listed its reverted pods.
const EARLIER_FILE: &str = "reverted-bundles";
/// Maximum size of the file in bytes.
const MAX_SIZE: u64 = 16 << 20;

/// The verdict on a release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReleaseState {
    /// All its objects are applied, and its pods work.
    Committed,
    /// There is no verdict yet.
    #[default]
    Progressing,
    /// An object cannot be applied or a pod does not work, and nothing replaces it.
    Stuck,
    /// An earlier version runs in place of one of its workloads.
    Reverted,
}

impl ReleaseState {
    /// Returns the name of the state.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Committed => "Committed",
            Self::Progressing => "Progressing",
            Self::Stuck => "Stuck",
            Self::Reverted => "Reverted",
        }
    }

    /// Returns whether the release does not run as it was shipped.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Stuck | Self::Reverted)
    }
}

/// The reason why one object keeps a release from being committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    /// The kind, namespace and name of the object.
    pub object: String,
    /// The namespace and name of its pod, if the cause lies in one.
    pub pod: Option<String>,
    /// The state of the object.
    pub state: ReleaseState,
    /// The explanation.
    pub message: String,
}

impl std::fmt::Display for Cause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.pod {
            Some(pod) => write!(f, "pod {pod}: {}", self.message),
            None => write!(f, "{}: {}", self.object, self.message),
        }
    }
}

/// An installed bundle and its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Release {
    /// The bundle's name.
    pub name: String,
    /// The digest of its index.
    pub digest: Digest,
    /// Its version, if it has one.
    pub version: Option<String>,
    /// The Unix time of the import. With the digest, it identifies the import.
    pub imported: u64,
    /// The number of its images.
    pub images: usize,
    /// Whether it has more than images.
    pub has_manifests: bool,
    /// The ID of the trusted key that has signed it.
    pub signed_by: Option<Digest>,
    /// The latest verdict.
    pub state: ReleaseState,
    /// The reasons for that verdict.
    pub causes: Vec<Cause>,
}

impl Release {
    /// Returns the verdict as one line, for a log, an event or a command's output.
    pub fn verdict(&self) -> String {
        let version = self.version.clone().unwrap_or_else(|| self.digest.hex()[..12].to_owned());
        let state = self.state.as_str().to_ascii_lowercase();
        let causes = Vec::from_iter(self.causes.iter().map(Cause::to_string));

        let separator = if causes.is_empty() { "" } else { ": " };
        format!("release {version} of the bundle {} is {state}{separator}{}", self.name, causes.join("; "))
    }
}

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedStatus {
    /// The socket of the agent that has written it.
    pub socket: Option<String>,
    /// The releases, by name.
    pub releases: BTreeMap<String, Release>,
}

impl SavedStatus {
    /// Reads the file. One that is missing or damaged counts as empty, because the agent derives it again.
    pub fn load(data_dir: &Path) -> Self {
        let bytes = files::read(&data_dir.join(FILE), MAX_SIZE).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    /// Replaces the file.
    ///
    /// # Errors
    /// Fails if the disk is full or cannot be written.
    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        let path = data_dir.join(FILE);
        let new = PathBuf::from(&path).with_extension("new");

        Replacement::new(&path, FileMode::PRIVATE, Durability::OldOrNew).via(new).write(&serde_json::to_vec(self)?)?;
        files::remove(&data_dir.join(EARLIER_FILE))
    }

    /// Returns the installed bundles, each with the saved verdict on that very import.
    ///
    /// # Errors
    /// Fails if the image store cannot be read.
    pub fn installed(&self, data_dir: &Path) -> Result<Vec<Release>, StoreError> {
        let index = ImageStore::of(data_dir).snapshot()?;
        let mut all = Vec::new();

        for (name, record) in &index.bundles {
            let saved =
                self.releases.get(name).filter(|it| (it.digest, it.imported) == (record.digest, record.imported));
            all.push(Release {
                digest: record.digest,
                version: index.bundle_versions.get(name).map(ToString::to_string),
                imported: record.imported,
                images: record.images.len(),
                has_manifests: record.pods.is_some(),
                signed_by: record.signed_by,
                state: saved.map(|it| it.state).unwrap_or_default(),
                causes: saved.map(|it| it.causes.clone()).unwrap_or_default(),
                name: name.clone(),
            });
        }
        Ok(all)
    }
}
