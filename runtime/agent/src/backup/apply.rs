//! Completes a staged restore while the agent starts. After a power cut, the next start continues it.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use husk_core::Instant;
use husk_engine::remove_tree;
use husk_store::internal::unseal;
use husk_store::{Batch, Store};
use serde_json::{Value, json};

use super::{OUTCOME_FACT, STAGED_DIR, UNPACKING_DIR};
use crate::backup_format::state::State;
use crate::backup_format::{AUTHORITY, CLAIM_DIRS, CLUSTER, IMAGE_DIRS, STATE};
use crate::status::state_loss;

/// Name of the file with the ID of a staged restore. Without it, the directory is only left to be removed.
pub(super) const ID_FILE: &str = "id";

/// Returns whether the next start of the agent restores a backup.
pub fn is_restore_staged(data_dir: &Path) -> bool {
    data_dir.join(STAGED_DIR).join(ID_FILE).exists()
}

/// Returns the `id` of the last restore, and its `error` if it failed.
pub(super) fn outcome(store: &Store) -> Value {
    store.fact(OUTCOME_FACT).and_then(|fact| serde_json::from_slice(&fact).ok()).unwrap_or_default()
}

/// Applies a staged restore, and removes what an interrupted one has left. Returns whether the state was replaced.
pub(crate) fn apply(store: &Store, now: Instant, data_dir: &Path) -> bool {
    let dir = data_dir.join(STAGED_DIR);
    let is_restored = fs::read_to_string(dir.join(ID_FILE)).is_ok_and(|id| restore(store, now, data_dir, &id));

    let _ = fs::remove_file(dir.join(ID_FILE));
    for leftover in [dir, data_dir.join(UNPACKING_DIR)].iter().filter(|dir| dir.exists()) {
        if let Err(error) = remove_tree(leftover) {
            tracing::warn!(%error, "cannot remove {}", leftover.display());
        }
    }
    is_restored
}

fn restore(store: &Store, now: Instant, data_dir: &Path, id: &str) -> bool {
    let dir = data_dir.join(STAGED_DIR);
    let failure = |error: &str| {
        tracing::error!("{error}");
        Batch::new().fact(OUTCOME_FACT, json!({"id": id, "error": error}).to_string().into()).essential()
    };

    let last = outcome(store);
    if last["id"] == id && !last["error"].is_null() {
        return false;
    }
    if last["id"] != id
        && let Err(error) = replace_state(store, now, &dir, id)
    {
        // The error is in the log even if this fails too.
        let _ = store.commit(now, failure(&format!("cannot restore the backup: {error}; the node is unchanged")));
        return false;
    }

    match move_files(&dir, data_dir) {
        Ok(()) => tracing::info!("restored a backup"),
        Err(error) => {
            let message = format!("the objects of a backup were restored, but not all of its files: {error}");
            state_loss::record(store, now, failure(&message), &message);
        }
    }
    true
}

fn replace_state(store: &Store, now: Instant, dir: &Path, id: &str) -> io::Result<()> {
    let state = State::decode(&unseal(store, &fs::read(dir.join(STATE))?)?)?;
    let batch = state.into_batch(store).fact(OUTCOME_FACT, json!({"id": id}).to_string().into());
    store.commit(now, batch).map(drop).map_err(io::Error::other)
}

fn move_files(dir: &Path, data_dir: &Path) -> io::Result<()> {
    let replace = |name: &Path| {
        if data_dir.join(name).symlink_metadata().is_ok() {
            fs::rename(data_dir.join(name), dir.join(format!("replaced-{}", uuid::Uuid::new_v4())))?;
        }
        fs::rename(dir.join(name), data_dir.join(name))
    };
    let is_staged = |name: &&Path| dir.join(name).exists();
    [AUTHORITY, CLUSTER].iter().chain(&IMAGE_DIRS).map(Path::new).filter(is_staged).try_for_each(replace)?;

    // The data of other claims stays.
    for claims in CLAIM_DIRS.iter().map(Path::new).filter(is_staged) {
        DirBuilder::new().recursive(true).mode(0o700).create(data_dir.join(claims))?;
        let entries: Vec<_> = fs::read_dir(dir.join(claims))?.collect::<Result<_, _>>()?;
        entries.iter().try_for_each(|entry| replace(&claims.join(entry.file_name())))?;
    }
    Ok(rustix::fs::syncfs(File::open(data_dir)?)?)
}
