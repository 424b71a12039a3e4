//! The record of a workload's trials. The agent's state machine is its only writer.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{KEPT, is_restored, version};
use crate::replica::has_replica_mark;
use crate::view;

/// The stored state of one workload on one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The last good version. While one of these has doubts, its predecessor follows it.
    pub good: Vec<Good>,
    /// The hash of the template that was good before the present one.
    pub previous: Option<String>,
    /// The version on trial, until it becomes the good one.
    pub candidate: Option<Candidate>,
    /// The wanted version, from the time that an earlier one replaces it until it runs again and settles.
    pub failed: Option<Displaced>,
    /// The number of times that the API has rejected a pod, by the hash of its template.
    pub refused: BTreeMap<String, u64>,
    /// The restarts that the wanted version has caused.
    pub tally: Tally,
}

/// The images and the configuration of a version. It is also the value of the annotation [`KEPT`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Kept {
    /// The image IDs by the names of the images.
    pub images: BTreeMap<String, String>,
    /// The names in [`KEPT_OBJECTS`](super::KEPT_OBJECTS) by `RESOURCE/NAME`. One is empty if its object did not exist.
    pub objects: BTreeMap<String, String>,
}

/// A version to which the node can return.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Good {
    /// The hash of its template.
    pub version: String,
    /// One of its pods, without a status.
    pub pod: Value,
    /// Its images and configuration.
    pub kept: Kept,
    /// The result of its own trial.
    pub standing: Standing,
    /// The containers that report their work, each with the number of duties that it was failing.
    pub reports: BTreeMap<String, u64>,
    /// The duties that its guests have named.
    pub duties: Vec<Duty>,
    /// The duties that it has not fulfilled since it was started with this configuration.
    pub doubts: Vec<Duty>,
    /// As [`Candidate::proved`], while it has doubts.
    pub proved: Vec<String>,
}

/// The result of a good version's own trial.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// It has not passed yet, or has had no trial.
    #[default]
    Unproven,
    /// It is committed.
    Proven,
    /// It has failed without a predecessor, and is not worth returning to.
    Broken,
}

/// A version on trial.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Candidate {
    /// The hash of its template.
    pub version: String,
    /// The uid of its pod.
    pub uid: String,
    /// Its images and configuration.
    pub kept: Kept,
    /// The number of runs of the agent during the trial.
    pub starts: u32,
    /// The containers that have fulfilled all their duties with it, which proves their Secrets.
    pub proved: Vec<String>,
    /// The state of the pod before the edit that made this version.
    pub origin: Origin,
}

/// The state of a running pod before an edit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// It was working, or the version is not an edit.
    #[default]
    Change,
    /// It was not working, so the edit may be meant for this pod and not for its successor.
    Repair,
}

/// A wanted version that an earlier one has replaced, for a comparison or for good.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Displaced {
    /// The hash of its template.
    pub version: String,
    /// Its last pod, without a status.
    pub pod: Value,
    /// The uids of its pods, newest first.
    pub uids: Vec<String>,
    /// Its ConfigMaps and Secrets, as in [`Kept::objects`].
    pub objects: BTreeMap<String, String>,
    /// The message about its failure.
    pub cause: String,
    /// The end of each container's log.
    pub logs: BTreeMap<String, String>,
    /// The time of the replacement.
    pub at: String,
    /// The uid of the pod that runs in its place. `None` asks for a new pod, and is never stored.
    pub restored_uid: Option<String>,
    /// The time at which it runs again.
    pub retry: Retry,
    /// The duties on which it was compared.
    pub duties: Vec<Duty>,
    /// Its faults in those of them that the good version did not fulfil either.
    pub shared: Vec<Fault>,
    /// The comparison in progress.
    pub comparison: Option<Comparison>,
}

/// The time at which a replaced version runs again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retry {
    /// Only when its ConfigMaps or Secrets get new values
    #[default]
    WithEdit,
    /// Also after a delay
    Later,
    /// Also when the node has its images
    WithImages,
    /// At once
    Now,
}

/// The search for a version that fulfils a duty which the running one has failed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Comparison {
    /// The version that has failed, and returns unless another does better.
    pub subject: Subject,
    /// The versions to try. The first one runs.
    pub visits: Vec<Visit>,
    /// The message about each failing container.
    pub causes: BTreeMap<String, String>,
}

/// The version whose failure has caused a comparison.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// The wanted version, which has no verdict yet
    #[default]
    Wanted,
    /// The good version, which runs after a revert
    Restored,
}

/// One version of a comparison.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Visit {
    /// Its position in [`Record::good`], or `None` for the wanted version.
    pub good: Option<usize>,
    /// The configuration of a good version, which may have newer Secrets than its own.
    pub kept: Kept,
    /// It does better if it fulfils one of these.
    pub duties: Vec<Duty>,
}

/// The counts that limit the restarts for one wanted version.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tally {
    /// The hash of its template.
    pub version: String,
    /// Its ConfigMaps and Secrets, as in [`Kept::objects`].
    pub objects: BTreeMap<String, String>,
    /// The number of comparisons.
    pub comparisons: u32,
    /// The number of trials that were repeated without an edit.
    pub retries: u32,
    /// The faults that have been compared, and have lasted since.
    pub compared: Vec<Fault>,
}

/// Something that one container has to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Duty {
    /// The container's name.
    pub container: String,
    /// The kind of duty.
    pub task: Task,
}

/// The kind of a [`Duty`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Task {
    /// To start and keep running
    Run,
    /// To pass its probes
    Ready,
    /// To report its work, as its predecessor did
    Report,
    /// To report that it fulfils at least one duty
    Work,
    /// To fail fewer than this number of duties, if they have no names
    Count(u32),
    /// A duty that the guest names, such as `meter/voltage`
    Named(String),
}

/// A duty that fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The duty.
    pub duty: Duty,
    /// One word for the way in which it fails.
    pub symptom: String,
}

impl Record {
    /// Returns the version to which a failure would return.
    pub fn fallback(&self) -> Option<&Good> {
        self.good.first().filter(|good| good.standing != Standing::Broken)
    }

    /// Returns the wanted version while an earlier one runs in its place.
    pub fn displaced(&self) -> Option<&Displaced> {
        self.failed.as_ref().filter(|failed| failed.retry != Retry::Now)
    }

    /// Returns the version that runs in place of the wanted one, and its configuration for that.
    pub fn stand_in(&self) -> Option<(&Good, &Kept)> {
        let visit = self.displaced()?.comparison.as_ref().and_then(|comparison| comparison.visits.first());
        let good = self.good.get(visit.and_then(|visit| visit.good).unwrap_or(0))?;
        Some((good, visit.map_or(&good.kept, |visit| &visit.kept)))
    }

    /// Returns whether a pod of a good version is left from before the wanted one was displaced, as in a rolling update.
    pub fn has_left(&self, meta: view::ObjectMeta<'_>) -> bool {
        let is_older =
            |failed: &Displaced| failed.version != version(meta) && meta.creation_timestamp() < Some(&failed.at);
        self.failed.as_ref().is_some_and(is_older) && self.good.iter().any(|good| good.version == version(meta))
    }

    /// Returns whether the pod with this uid has been replaced by an earlier version.
    pub fn has_displaced(&self, uid: &str) -> bool {
        self.failed.iter().flat_map(|failed| &failed.uids).any(|known| known == uid)
    }

    /// Returns whether a pod must not run. In a cluster each new pod gets a trial. The node's own controllers would create
    /// pods without end, so there the verdict covers the version.
    pub fn rejects(&self, meta: view::ObjectMeta<'_>) -> bool {
        let covers = |failed: &Displaced| match has_replica_mark(meta) {
            true => self.has_displaced(meta.uid()),
            false => failed.version == version(meta),
        };
        self.displaced().is_some_and(covers) && !is_restored(meta)
    }
}

impl Displaced {
    /// Returns whether the version still waits for its verdict.
    pub fn is_compared(&self) -> bool {
        self.comparison.as_ref().is_some_and(|comparison| comparison.subject == Subject::Wanted)
    }
}

impl Kept {
    /// Returns the configuration to which a pod is pinned.
    pub fn pinned(meta: view::ObjectMeta<'_>) -> Option<Self> {
        let pin: Value = serde_json::from_slice(meta.annotations().get(KEPT)?.as_bytes()).ok()?;
        serde_json::from_value(pin).ok()
    }

    /// Returns the JSON for the annotation [`KEPT`].
    pub fn to_value(&self) -> Value {
        serde_json::to_value(self).unwrap_or_default()
    }
}
