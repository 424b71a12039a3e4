//! The messages between a worker process and its parent.
//!
//! The worker receives an [`Operation`] in JSON as its argument, and the bytes of an upload on its standard input. It
//! prints each [`Reply`] as a line of JSON.

use serde::{Deserialize, Serialize};

use crate::Error;
use crate::header::Blob;

/// The hidden subcommand of `husk` that runs the worker.
pub const WORKER_SUBCOMMAND: &str = "update-worker";

/// A request to install an update. It is also the body of `POST /husk/update/install`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Install {
    /// The HTTP or HTTPS URL of the update file, or `None` for the uploaded file.
    pub url: Option<String>,
    /// Whether a version older than the running one is accepted.
    pub allow_downgrade: bool,
    /// Whether to stop before the switch.
    pub stage_only: bool,
}

impl Install {
    /// Returns an ID that identifies the request without revealing its URL.
    pub(crate) fn id(&self) -> String {
        let url = self.url.as_deref().unwrap_or_default();
        Blob::from_bytes(format!("{} {} {url}", self.allow_downgrade, self.stage_only).as_bytes()).sha256
    }
}

/// The task of a worker process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Operation {
    /// Stores a part of an update file. The part at offset 0 must contain the whole header.
    Upload {
        /// Position of the part in the file.
        offset: u64,
        /// Whether a version older than the running one is accepted.
        allow_downgrade: bool,
    },
    /// Installs an update.
    Install(Install),
    /// Installs the update that the Node requests, unless that request has been carried out. `None` reports that the
    /// Node has no request, so that an earlier one can be made again.
    Reconcile(Option<Install>),
    /// Installs the update at this absolute path on a USB drive, and switches to it.
    InstallFromDrive(String),
    /// Boots the staged update on trial.
    Switch,
    /// Ends a trial, or else boots the previous version on trial.
    Rollback,
    /// Discards the download and the staged update.
    Cancel,
}

/// The result of an [`Operation`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reply {
    /// An installation has begun. Another reply follows.
    Started,
    /// The operation is complete.
    Done,
    /// The operation is complete, and takes effect with a reboot.
    Reboot,
    /// The board has this many bytes of the uploaded file.
    Uploaded(u64),
    /// The board already runs the update.
    AlreadyRunning(String),
    /// The update is unacceptable. A retry cannot help.
    Refused(String),
    /// The operation is not possible in the current state.
    Conflict(String),
    /// The network or the disk has failed. A retry may succeed.
    Failed(String),
}

impl From<Error> for Reply {
    fn from(error: Error) -> Self {
        let message = error.to_string();
        match error {
            Error::AlreadyRunning(_) => Self::AlreadyRunning(message),
            Error::Conflict(_) => Self::Conflict(message),
            Error::Io(_) | Error::Download(_) | Error::NoSpace { .. } => Self::Failed(message),
            _ => Self::Refused(message),
        }
    }
}
