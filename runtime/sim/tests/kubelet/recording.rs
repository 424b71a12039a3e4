//! Reads the pods that `cargo xtask kubelet` recorded.

use std::fmt;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

use flate2::read::GzDecoder;
use serde::Deserialize;
use serde_json::Value;

use super::status::Status;

/// The directory of the committed recording, relative to the repository's root.
pub(super) const COMMITTED: &str = "tests/kubelet";

/// A pod, its scenario and the kubelet's trace.
#[derive(Deserialize)]
pub(super) struct Case {
    pub(super) name: String,
    pub(super) spec: Value,
    /// The container scripts, by name.
    pub(super) scripts: Value,
    pub(super) facts: Vec<Fact>,
    pub(super) trace: Vec<Entry>,
    /// The kubelet's statuses, until [`read`] has moved their fields into the trace.
    statuses: Vec<(Millis, Value)>,
}

/// A scenario's timed event.
#[derive(Deserialize)]
pub(super) struct Fact {
    pub(super) when: Moment,
    pub(super) what: Value,
}

/// A time that counts from one occurrence of a container's step.
#[derive(Deserialize)]
pub(super) struct Moment {
    pub(super) container: String,
    pub(super) step: String,
    pub(super) index: usize,
    pub(super) seconds: f64,
}

/// A duration, or the time since a pod's creation, in milliseconds.
pub(super) type Millis = i64;

/// One observation in a trace.
#[derive(Clone, Deserialize)]
pub(super) struct Entry {
    pub(super) at: Millis,
    /// A container's name, or `pod`.
    pub(super) subject: String,
    /// `step`, `event`, `stopTimeout`, or a field of the status.
    pub(super) topic: String,
    pub(super) value: String,
}

impl Entry {
    /// Returns whether the entry has this subject and topic, and a value with this prefix.
    pub(super) fn is(&self, subject: &str, topic: &str, prefix: &str) -> bool {
        self.subject == subject && self.topic == topic && self.value.starts_with(prefix)
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}: {}", self.at, self.subject, self.topic, self.value)
    }
}

/// Returns the cases of the recording in a directory.
pub(super) fn read(directory: &str) -> impl Iterator<Item = Case> + use<> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(directory).join("recording.jsonl.gz");
    let file = File::open(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));

    let lines = BufReader::new(GzDecoder::new(file)).lines();
    lines.map(|line| {
        let mut case: Case = serde_json::from_str(&line.expect("compressed text")).expect("a recorded pod");
        let mut status = Status::default();
        for (at, json) in case.statuses.drain(..) {
            status.update(at, json, &mut case.trace);
        }

        case.trace.sort_by_key(|entry| entry.at);
        case
    })
}
