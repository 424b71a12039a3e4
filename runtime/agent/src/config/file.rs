//! Reads the configuration file, and defines the errors of loading it.

use std::path::{Path, PathBuf};

/// Maximum size of the configuration file. No hand-written file is larger.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// An error from loading the configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigurationError {
    /// The file cannot be read.
    #[error("{path}: {error}")]
    Unreadable {
        /// Path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        error: std::io::Error,
    },
    /// The file's content is invalid.
    #[error("{path}: {message}")]
    Wrong {
        /// Path of the file.
        path: PathBuf,
        /// Message that names the field, the problem and the remedy.
        message: String,
    },
}

/// Reason why the text of a configuration was rejected. A retry cannot help.
#[derive(Debug, thiserror::Error)]
pub enum InvalidConfiguration {
    /// The text does not decode as a configuration.
    #[error(transparent)]
    Decode(#[from] husk_api::SettingsError),
    /// A value is out of range or contradicts another. Holds a message that names the field and the remedy.
    #[error("{0}")]
    Value(String),
}

/// Reads a configuration file and passes its text to `parse`.
pub(crate) fn parse_file<T>(
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, InvalidConfiguration>,
) -> Result<T, ConfigurationError> {
    let unreadable = |error| ConfigurationError::Unreadable { path: path.to_owned(), error };
    let wrong = |message| ConfigurationError::Wrong { path: path.to_owned(), message };

    let bytes = husk_util::read_file_limited(path, MAX_FILE_BYTES).map_err(unreadable)?;
    let text = husk_api::decode_text(&bytes).map_err(|error| wrong(format!("the file {error}")))?;
    parse(&text).map_err(|error| wrong(error.to_string()))
}
