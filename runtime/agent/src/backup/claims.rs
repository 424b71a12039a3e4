//! Creates the directories of the restored claims that have no files.

use std::io;
use std::path::Path;

use husk_api::storage::{self, VOLUMES_DIR};
use husk_apiserver::PERSISTENT_VOLUMES;
use husk_store::{Scope, Store};
use serde_json::Value;

use super::STAGED_DIR;
use crate::volumes::directories;

/// Provisions each bound volume that has no directory, which the volume controller does only for pending claims.
pub(super) fn create_missing(store: &Store, data_dir: &Path) -> io::Result<()> {
    let mut result = Ok(());
    for object in store.list(Scope { resource: PERSISTENT_VOLUMES.plural, namespace: None }).objects {
        result = result.and(create(&serde_json::from_slice(&object.body).unwrap_or_default(), data_dir));
    }
    result
}

fn create(volume: &Value, data_dir: &Path) -> io::Result<()> {
    let is_plain = |name: &&str| Path::new(name).file_name().is_some_and(|last| last == *name);
    let Some(name) = storage::provisioned_directory(volume).filter(is_plain) else { return Ok(()) };
    let claim = &volume["spec"]["claimRef"];
    let Some((namespace, claim)) = claim["namespace"].as_str().zip(claim["name"].as_str()) else { return Ok(()) };

    // The owner is recorded last, so a directory without one may be from an interrupted attempt.
    let root = data_dir.join(VOLUMES_DIR);
    let is_complete = root.join(name).try_exists()? && directories::owner_file(&root, name).try_exists()?;
    if is_complete || data_dir.join(STAGED_DIR).join(VOLUMES_DIR).join(name).try_exists()? {
        return Ok(());
    }
    directories::own(&root, name, &format!("{namespace}/{claim}"))
}
