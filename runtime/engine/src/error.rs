//! The errors of creating an engine or a container.

use std::io;
use std::path::PathBuf;

use crate::spec::owner::Owner;

/// Error returned when the engine cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// wasmtime could not be initialised on this machine.
    #[error("wasmtime could not be set up: {0}")]
    Wasmtime(String),
    /// `cache_dir` is unusable. The engine would start without it.
    #[error("cache of compiled code: {0}")]
    Cache(String),
    /// `scratch_dir` is unusable.
    #[error("directory for containers: {0}")]
    Scratch(io::Error),
    /// The guest threads could not be spawned.
    #[error("threads for guests could not be started: {0}")]
    Threads(io::Error),
}

/// Error returned when a container's root or working directory cannot be set up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RootError {
    #[error("mount {guest}: {}: only directories and regular files can be mounted", host.display())]
    Special { host: PathBuf, guest: String },
    #[error("mount {guest}: {}: {source}", host.display())]
    Mount { host: PathBuf, guest: String, source: io::Error },
    #[error("{}: root directory of the container: {source}", dir.display())]
    Root { dir: PathBuf, source: io::Error },
    #[error("{}: cannot change owner to user {}: {source}", path.display(), owner.user)]
    Owner { path: PathBuf, owner: Owner, source: io::Error },
    #[error("termination message file {path}: cannot be created: {source}")]
    TerminationMessage { path: String, source: io::Error },
    #[error("workingDir {path}: cannot be created: {source}")]
    WorkingDir { path: String, source: io::Error },
    #[error(
        "workingDir {path}: does not exist, and {place} is read-only; mount a volume there, or create the directory in the source of {place}"
    )]
    ReadOnly { path: String, place: String },
}
