//! Decides whether a node requires signed bundles, in the same way for every entrance.

use std::io;
use std::path::{Path, PathBuf};

use husk_util::{Durability, FileMode, Replacement, parent_dir};
use serde::{Deserialize, Serialize};

use super::build::io_error_at;
use super::error::BundleError;
use super::trust::{Trust, trusted_keys};
use crate::paths::managed_keys_or;
use crate::{ImageStore, files};

/// Maximum size of the saved policy in bytes.
const MAX_FILE: u64 = 1 << 20;

/// The treatment of bundles that no trusted key has signed (`husk.requireSignedBundles`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Unsigned {
    /// They are accepted until the node has a trusted key.
    #[default]
    AcceptedWithoutKeys,
    /// They are always accepted.
    Accepted,
    /// They are always rejected.
    Rejected,
}

/// A node's settings for the signatures of bundles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignaturePolicy {
    /// Trusted key files and directories of them.
    pub keys: Vec<PathBuf>,
    /// The treatment of bundles that none of those keys has signed.
    pub unsigned: Unsigned,
}

impl From<Option<bool>> for Unsigned {
    fn from(require_signed_bundles: Option<bool>) -> Self {
        match require_signed_bundles {
            None => Self::AcceptedWithoutKeys,
            Some(false) => Self::Accepted,
            Some(true) => Self::Rejected,
        }
    }
}

impl SignaturePolicy {
    /// Reads the keys that the node trusts now. Also returns an error for each file that is not a valid key.
    pub fn trust(&self, data_dir: &Path) -> (Trust, Vec<BundleError>) {
        let (mut trust, problems) = Trust::read(&managed_keys_or(self.keys.clone(), data_dir));
        trust.unsigned = self.unsigned;

        let signed_only = match self.unsigned {
            // A damaged or missing key must not open the node.
            Unsigned::AcceptedWithoutKeys => !trust.is_empty() || !problems.is_empty(),
            Unsigned::Accepted => false,
            Unsigned::Rejected => true,
        };
        (trust.signed_only(signed_only), problems)
    }

    /// Returns the policy with which an agent has last started in a data directory, or else the default.
    ///
    /// # Errors
    /// Fails if the saved policy cannot be read.
    pub fn load(data_dir: &Path) -> Result<Self, BundleError> {
        let path = path(data_dir);
        match files::read(&path, MAX_FILE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default_for(data_dir)),
            bytes => serde_json::from_slice(&bytes.map_err(io_error_at(&path))?)
                .map_err(|_| BundleError::refused(&path, "is damaged: restart the agent, or pass --config")),
        }
    }

    /// Saves the policy for the subcommands that are not given the configuration. The default needs no file.
    ///
    /// # Errors
    /// Fails if the policy has changed and the data directory cannot be written.
    pub fn save(&self, data_dir: &Path) -> Result<(), BundleError> {
        let path = path(data_dir);
        let keys = self.keys.iter().map(|key| std::path::absolute(key).unwrap_or_else(|_| key.clone())).collect();
        let absolute = Self { keys, unsigned: self.unsigned };
        if Self::load(data_dir).is_ok_and(|saved| saved == *self || saved == absolute) {
            return Ok(());
        }

        if *self == Self::default_for(data_dir) {
            return files::remove(&path).map_err(io_error_at(&path));
        }

        let write = || {
            files::make_dir(parent_dir(&path))?;
            Replacement::new(&path, FileMode::PRIVATE, Durability::New).write(&serde_json::to_vec(&absolute)?)
        };
        write().map_err(io_error_at(&path))
    }

    fn default_for(data_dir: &Path) -> Self {
        Self { keys: trusted_keys(None, data_dir), unsigned: Unsigned::default() }
    }
}

fn path(data_dir: &Path) -> PathBuf {
    ImageStore::of(data_dir).folder().join("signature-policy")
}
