//! Errors from writing or installing an update.

use std::fmt::Display;
use std::io;

use semver::Version;

/// Reason why an update was not written, staged or started.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or a slot cannot be read or written. The text names it and the cause.
    #[error("{0}")]
    Io(String),
    /// A file or a request is malformed.
    #[error("{0}")]
    Invalid(String),
    /// The operation is not possible in the current state.
    #[error("{0}")]
    Conflict(String),
    /// The source of the update is unreachable, or has stopped sending.
    #[error("cannot download the update: {0}; check its location and the network, and install it again to resume")]
    Download(String),
    /// The update is signed by the key with this ID, which the board does not trust.
    #[error("the update is signed by key sha256:{0}, which is not trusted here; put the public key into trust.d")]
    UntrustedKey(String),
    /// The signature does not match the header.
    #[error("the update's signature is invalid: the file is corrupt or changed after signing; get a new copy")]
    BadSignature,
    /// The content does not match the signed header.
    #[error(
        "the update does not match its signed digest: the file is corrupt or changed after signing; get a new copy"
    )]
    Corrupt,
    /// The file is shorter than its header specifies.
    #[error("the update is truncated: {size} bytes of {expected}; copy it again")]
    Truncated {
        /// Actual size in bytes.
        size: u64,
        /// Minimum size in bytes.
        expected: u64,
    },
    /// The update was built for another board.
    #[error(
        "the update is for board {update}, but this is {running}; build it with `cargo xtask boards build {running}`"
    )]
    WrongBoard {
        /// The board of the update.
        update: String,
        /// This board.
        running: String,
    },
    /// The update is older than the running version.
    #[error("version {update} is older than the installed {running}; use --allow-downgrade to install it anyway")]
    Older {
        /// The version of the update.
        update: Version,
        /// The running version.
        running: Version,
    },
    /// This version predates the format of the data partition.
    #[error("version {0} cannot read the newer format of this board's data partition; install a later version")]
    OlderDataFormat(Version),
    /// The update is a delta against another system image, which has this version.
    #[error(
        "the update is a delta against a build of version {0} that this board does not run; install the full update"
    )]
    WrongBase(Version),
    /// The update has no compiler, and its engine cannot load the installed native code.
    #[error(
        "the update runs only native code for engine {engine}, which these images lack: {images}; \
         build their bundles with the new husk, and add them to the update with --bundle"
    )]
    MissingCode {
        /// The engine version of the update.
        engine: String,
        /// Names of the affected images.
        images: String,
    },
    /// The system image does not fit into a slot.
    #[error("the update's image has {size} bytes, but a slot holds only {capacity}; build a smaller image")]
    TooLarge {
        /// Size of the image in bytes.
        size: u64,
        /// Size of the slot in bytes.
        capacity: u64,
    },
    /// The update file does not fit on the data partition.
    #[error(
        "the update needs {needed} bytes on the data partition, which has {free} to spare; free space, or use a delta"
    )]
    NoSpace {
        /// Required space in bytes.
        needed: u64,
        /// Available space in bytes.
        free: u64,
    },
    /// The board already runs the update's image, which has this version.
    #[error("the board already runs this build of version {0}")]
    AlreadyRunning(Version),
}

impl Error {
    /// Returns a function that converts an I/O error. `subject` names the file or the action.
    pub fn io(subject: impl Display) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Io(format!("{subject}: {error}"))
    }
}
