//! The description of a system image.

use std::path::Path;

use semver::Version;
use serde::{Deserialize, Serialize};

use crate::Error;

/// Path of the file in which an image describes itself.
pub const RELEASE_FILE: &str = "/etc/husk/release.json";

/// The version of the native code that this source tree's engine loads. A test in `husk-init` compares it with
/// `husk_engine::ENGINE_VERSION`.
pub const ENGINE_VERSION: &str = "48.0.12";

/// The generation of the formats on the data partition. Increase it whenever earlier images can no longer read the data
/// that this one writes. A board then refuses to return to such an image once this one is committed.
pub const DATA_FORMAT: u32 = 1;

/// The identity of a system image, and the properties that decide whether a board can run it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Release {
    /// Name of the board, as in `cargo xtask boards list`.
    pub board: String,
    /// Version of the image.
    pub version: Version,
    /// The image's [`ENGINE_VERSION`].
    pub engine: String,
    /// Whether the image can compile modules that have no native code.
    pub compiler: bool,
    /// The image's [`DATA_FORMAT`].
    pub data_format: u32,
}

impl Release {
    /// Describes an image that is built from this source tree.
    pub fn new(board: &str, version: Version, compiler: bool) -> Self {
        Self { board: board.to_owned(), version, engine: ENGINE_VERSION.to_owned(), compiler, data_format: DATA_FORMAT }
    }

    /// Reads a [`RELEASE_FILE`].
    pub fn read(path: &Path) -> Result<Self, Error> {
        let bytes = std::fs::read(path).map_err(Error::io(path.display()))?;
        serde_json::from_slice(&bytes).map_err(|error| Error::Invalid(format!("{}: {error}", path.display())))
    }

    /// Returns the content of the [`RELEASE_FILE`].
    pub fn to_json(&self) -> String {
        // Serializing strings and numbers cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }
}
