//! The outcome of an import, which is the same for a command, the API and an event.

use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, io};

use husk_util::{Durability, FileMode, Replacement};
use serde::{Deserialize, Serialize};

use super::compare::{Action, Effect};
use super::import::TakenBundle;
use crate::paths::pods_dir;
use crate::{Digest, files};

/// The start of the name of a file with an [`Outcome`], in the directory of the bundles' manifests.
const OUTCOME_PREFIX: &str = ".outcome-";
/// Maximum number of outcomes that wait for an agent.
const MAX_OUTCOMES: usize = 20;
/// Maximum size of such a file in bytes.
const MAX_SIZE: u64 = 1 << 20;
/// Maximum number of changes and of warnings in one message.
const MAX_LISTED: usize = 10;

/// The result of an import or a dry run. An earlier agent's response lacks the fields with defaults.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The bundle's images.
    pub images: Vec<ReportedImage>,
    /// Its pods and workloads.
    pub pods: Vec<String>,
    /// A line with its name, digest and signature.
    pub summary: String,
    /// The digest of the bundle that it replaces, if that differs.
    pub replaces: Option<Digest>,
    /// The identity of the bundle.
    #[serde(default)]
    pub bundle: Option<ReportedBundle>,
    /// The comparison with the node.
    #[serde(default)]
    pub effect: Effect,
}

/// The bundle of a [`Report`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReportedBundle {
    /// Its name.
    pub name: String,
    /// The digest of its index.
    pub digest: Digest,
}

/// An image in a [`Report`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReportedImage {
    /// The digest of its manifest.
    pub digest: Digest,
    /// Its full names.
    pub names: Vec<String>,
    /// Warnings about it.
    pub notes: Vec<String>,
}

impl Report {
    /// Creates the report of an import.
    pub fn new(taken: &TakenBundle, effect: Effect) -> Self {
        let images = taken.images.iter().map(|image| ReportedImage {
            digest: image.digest,
            names: image.names.clone(),
            notes: image.notes.clone(),
        });

        let summary = taken.to_string();
        let bundle = Some(ReportedBundle { name: taken.name.clone(), digest: taken.digest });
        Self { images: images.collect(), pods: taken.pods.clone(), summary, replaces: taken.replaces, bundle, effect }
    }

    /// Returns the warnings about the images.
    pub fn image_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for image in &self.images {
            let name = image.names.first().map(String::as_str).unwrap_or_default();
            warnings.extend(image.notes.iter().map(|note| format!("{name}: {note}")));
        }
        warnings
    }
}

impl Effect {
    /// Returns the changes and the warnings for a message, each after a semicolon.
    pub fn to_suffix(&self) -> String {
        let changes = self.changes.iter().filter(|it| !matches!(it.action, Action::Unchanged | Action::Conflict));
        let mut suffix = String::new();

        for list in [&self.warnings, &Vec::from_iter(changes.map(ToString::to_string))] {
            list.iter().take(MAX_LISTED).for_each(|line| suffix += &format!("; {line}"));
            if list.len() > MAX_LISTED {
                suffix += &format!("; and {} more", list.len() - MAX_LISTED);
            }
        }
        suffix
    }
}

/// The message of the node event about an import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// The bundle was imported.
    Imported(String),
    /// It was imported, but some of its objects are not applied.
    Conflicted(String),
    /// It was rejected.
    Refused(String),
}

impl Outcome {
    /// Describes the import of the file at `path`.
    pub fn imported(path: &Path, report: &Report) -> Self {
        let notes = String::from_iter(report.image_warnings().iter().map(|warning| format!("; {warning}")));
        let message = format!("{}: {}{}{notes}", path.display(), report.summary, report.effect.to_suffix());

        if report.effect.conflicts() > 0 { Self::Conflicted(message) } else { Self::Imported(message) }
    }

    /// Describes a rejection.
    pub fn refused(error: &dyn std::fmt::Display) -> Self {
        Self::Refused(format!("bundle rejected, and nothing was changed: {error}"))
    }

    /// Leaves the outcome for the agent, which may not be running yet.
    ///
    /// # Errors
    /// Fails if the data directory cannot be written.
    pub fn leave(&self, data_dir: &Path) -> io::Result<()> {
        let waiting = outcome_files(data_dir);
        for path in waiting.iter().rev().skip(MAX_OUTCOMES - 1) {
            files::remove(path)?;
        }

        let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let path = pods_dir(data_dir).join(format!("{OUTCOME_PREFIX}{time:020}"));
        // The recovery of imports removes all files that end in `.new`.
        let temporary = pods_dir(data_dir).join(".unfinished-outcome");

        files::make_dir(&pods_dir(data_dir))?;
        Replacement::new(&path, FileMode::PRIVATE, Durability::OldOrNew)
            .via(temporary)
            .write(&serde_json::to_vec(self)?)
    }

    /// Removes and returns the outcomes that were left, the oldest first.
    pub fn collect(data_dir: &Path) -> Vec<Self> {
        let take = |path: &PathBuf| {
            let bytes = files::read(path, MAX_SIZE).ok()?;
            files::remove(path).ok()?;
            serde_json::from_slice(&bytes).ok()
        };
        outcome_files(data_dir).iter().filter_map(take).collect()
    }
}

fn outcome_files(data_dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(pods_dir(data_dir)).into_iter().flatten().flatten();
    let outcomes = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(OUTCOME_PREFIX));

    let mut paths = Vec::from_iter(outcomes.map(|entry| entry.path()));
    paths.sort();
    paths
}
