//! The update status that the API serves.

use std::fmt;

use semver::Version;
use serde::{Deserialize, Serialize};

use crate::Slot;

/// The step that the latest update has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// No update is known.
    Idle,
    /// The update file is being copied to the data partition.
    Downloading,
    /// The update is being verified and written to the other slot.
    Staging,
    /// The other slot holds the update, and waits for a switch.
    Staged,
    /// The board is about to reboot into the other slot.
    Switching,
    /// The update is running, and any reset would undo it.
    Trial,
    /// The update is permanent.
    Committed,
    /// The trial has failed, and the previous version is running again.
    RolledBack,
    /// The update was refused, or could not be downloaded or written.
    Failed,
}

impl Phase {
    /// Returns whether a worker process is transferring or writing an update.
    pub fn is_in_progress(self) -> bool {
        matches!(self, Self::Downloading | Self::Staging)
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The name of a phase is that of its variant, as in the JSON form.
        fmt::Debug::fmt(self, f)
    }
}

/// The running version of a board, and the state of its latest update. It never contains a URL, which may be secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// Name of the board.
    pub board: String,
    /// The running version.
    pub version: Version,
    /// The running slot.
    pub slot: Slot,
    /// The step that the latest update has reached.
    pub phase: Phase,
    /// The version of the latest update.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<Version>,
    /// The version in the other slot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_version: Option<Version>,
    /// The cause of a failure, or the condition that a trial is waiting for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Number of bytes that have been downloaded or written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_done: Option<u64>,
    /// Size of the download or of the image in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_total: Option<u64>,
    /// Size of the latest update's file in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file_size: Option<u64>,
    /// Whether the latest update's file is a delta.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delta: Option<bool>,
}

impl Status {
    /// Returns the status of a board without a known update.
    pub fn new(board: &str, version: Version, slot: Slot) -> Self {
        Self {
            board: board.to_owned(),
            version,
            slot,
            phase: Phase::Idle,
            target: None,
            other_version: None,
            message: None,
            bytes_done: None,
            bytes_total: None,
            file_size: None,
            delta: None,
        }
    }

    /// Returns the status without the fields that change continuously.
    #[must_use]
    pub fn without_progress(self) -> Self {
        let message = self.message.filter(|_| self.phase != Phase::Trial);
        Self { bytes_done: None, bytes_total: None, message, ..self }
    }

    /// Returns the status of an update whose header has not been read.
    pub(crate) fn without_update(self) -> Self {
        Self { target: None, message: None, file_size: None, delta: None, ..self }
    }

    pub(crate) fn with_outcome(self, phase: Phase, message: String) -> Self {
        Self { phase, message: Some(message), bytes_done: None, bytes_total: None, ..self }
    }
}
