//! The state of each installed release, which the agent saves for commands that read only the data directory.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use husk_util::{Durability, FileMode, Replacement};
use serde::{Deserialize, Serialize};

use crate::request::Request;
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
    /// It has passed its check, and waits for `husk bundle switch`.
    Staged,
    /// It cannot start, or it does not work and no earlier release does better.
    Stuck,
    /// The previous release runs in its place, or a client has changed one of its workloads.
    Reverted,
}

impl ReleaseState {
    /// Returns the name of the state.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Committed => "Committed",
            Self::Progressing => "Progressing",
            Self::Staged => "Staged",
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
    /// The kind, namespace and name of the object. It is empty if the cause lies in none.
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
            None if self.object.is_empty() => f.write_str(&self.message),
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
    /// The [label](Self::label) of the release that runs, which may be an earlier one.
    #[serde(default)]
    pub running: Option<String>,
    /// The label of the release that a rollback would leave running.
    #[serde(default)]
    pub previous: Option<String>,
    /// The operator's latest command about this import.
    #[serde(default, skip_serializing_if = "Request::is_default")]
    pub request: Request,
}

impl Release {
    /// Returns its version, or else the start of its digest.
    pub fn label(&self) -> String {
        self.version.clone().unwrap_or_else(|| self.digest.hex()[..12].to_owned())
    }

    /// Returns the verdict as one line, for a log, an event or a command's output.
    pub fn verdict(&self) -> String {
        let source = format!("the bundle {}", self.name);
        describe_verdict(&self.label(), &source, self.state, &self.causes, self.running.as_deref())
    }
}

/// Formats the verdict on the release `label` of a bundle or a file.
pub fn describe_verdict(
    label: &str,
    source: &str,
    state: ReleaseState,
    causes: &[Cause],
    running: Option<&str>,
) -> String {
    let mut parts = Vec::from_iter(causes.iter().map(Cause::to_string));
    let other = running.filter(|running| *running != label && state != ReleaseState::Progressing);
    parts.extend(other.map(|running| format!("release {running} runs")));

    let separator = if parts.is_empty() { "" } else { ": " };
    format!("release {label} of {source} is {}{separator}{}", state.as_str().to_ascii_lowercase(), parts.join("; "))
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
            let last = self.releases.get(name);
            let import = (record.digest, record.imported, record.request);
            let saved = last.filter(|it| (it.digest, it.imported, it.request) == import);
            all.push(Release {
                digest: record.digest,
                version: index.bundle_versions.get(name).map(ToString::to_string),
                imported: record.imported,
                images: record.images.len(),
                has_manifests: record.pods.is_some(),
                signed_by: record.signed_by,
                state: saved.map(|it| it.state).unwrap_or_default(),
                causes: saved.map(|it| it.causes.clone()).unwrap_or_default(),
                running: last.and_then(|it| it.running.clone()),
                previous: saved.and_then(|it| it.previous.clone()),
                request: record.request,
                name: name.clone(),
            });
        }
        Ok(all)
    }
}
