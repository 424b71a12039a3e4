//! Errors of starting and stopping the agent.

use std::io;
use std::path::PathBuf;

use husk_node::KubeletError;
use husk_store::OpenError;

/// An error from starting or stopping the agent.
#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    /// The data directory cannot be used.
    #[error("can't use the data directory {path}: {error}; choose another with --data-dir")]
    Data {
        /// Path of the directory.
        path: PathBuf,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// YAML changes a value of the configuration.
    #[error("configuration: {0}")]
    Ambiguous(husk_api::Ambiguity),
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] OpenError),
    /// The node cannot start.
    #[error(transparent)]
    Node(#[from] KubeletError),
    /// The API cannot listen on a socket or address.
    #[error("can't listen on {place}: {error}")]
    Listen {
        /// The socket path or address.
        place: String,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// A task panicked or was cancelled.
    #[error("agent task panicked or was cancelled: {0}")]
    Lost(String),
}
