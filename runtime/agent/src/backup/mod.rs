//! Backups of a running agent.
//!
//! A backup is a gzip-compressed tar archive. A restore is unpacked and verified beside the current state, which it
//! replaces at the next start, when no container is running.

pub(crate) mod apply;
pub(crate) mod boards;
#[cfg(feature = "controllers")]
mod claims;
mod create;
mod files;
mod images;
mod retry;
mod salvage;
mod sparse;
mod stage;
mod state;
mod tree;
mod unpack;
mod writer;

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use husk_apiserver::{ApiError, Backups, Claims, Existing};
use husk_images::bundle::{Trust, is_read_failure};
use husk_images::managed_keys_or;
use husk_node::KubeletConfig;
use husk_store::Store;
use serde_json::{Value, json};
use tokio::sync::Notify;

use self::boards::BoardStores;

/// The directory into which a backup is unpacked.
const UNPACKING_DIR: &str = "restore.new";
/// The name of that directory once it is complete.
const STAGED_DIR: &str = "restore";
/// The directory for the files that an incomplete backup has replaced, and for those that cannot be removed.
const KEPT_DIR: &str = "restore.old";
/// Name of the fact that holds the outcome of the last restore, as JSON.
const OUTCOME_FACT: &str = "node.restore";
/// Time for the response to reach the client before the agent restarts.
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// Serves the requests for backups and restores.
pub(crate) struct NodeBackups {
    store: Weak<Store>,
    data_dir: PathBuf,
    node_name: String,
    /// The paths of the configured keys, if the node runs only signed images.
    key_paths: Option<Vec<PathBuf>>,
    /// A random ID, from which a client learns that the agent has restarted.
    instance: String,
    boards: BoardStores,
    /// Whether this process has staged a restore. It is locked while a backup is unpacked.
    has_staged: Mutex<bool>,
    staged: Notify,
}

impl NodeBackups {
    pub(crate) fn new(store: &Arc<Store>, node: &KubeletConfig, boards: BoardStores) -> Self {
        let keys = node.trusted_keys.clone().unwrap_or_default();
        Self {
            store: Arc::downgrade(store),
            data_dir: node.data_dir.clone(),
            node_name: node.node_name.clone(),
            key_paths: node.images_config.signed_only.then_some(keys),
            instance: uuid::Uuid::new_v4().to_string(),
            boards,
            has_staged: Mutex::new(false),
            staged: Notify::new(),
        }
    }

    /// Resolves when the agent has to restart to complete a restore.
    pub(crate) async fn restart_requested(self: Arc<Self>) {
        self.staged.notified().await;
        tokio::time::sleep(RESTART_DELAY).await;
    }

    /// Reads the keys that the node trusts at present, if it runs only signed images.
    fn required_keys(&self) -> io::Result<Option<Trust>> {
        let Some(paths) = self.key_paths.clone() else { return Ok(None) };
        let (trust, problems) = Trust::read(&managed_keys_or(paths, &self.data_dir));

        match problems.into_iter().find(is_read_failure) {
            Some(problem) => Err(io::Error::other(problem.to_string())),
            None => Ok(Some(trust)),
        }
    }

    fn store(&self) -> io::Result<Arc<Store>> {
        self.store.upgrade().ok_or_else(|| io::Error::other("the agent is shutting down"))
    }
}

impl Backups for NodeBackups {
    fn back_up(&self, claims: Claims, output: &mut dyn Write) -> io::Result<()> {
        create::write(self, claims, output)
    }

    fn restore(&self, existing: Existing, input: &mut dyn Read) -> Result<Value, ApiError> {
        let lock = self.has_staged.try_lock().ok().filter(|has_staged| !**has_staged);
        let mut has_staged =
            lock.ok_or_else(|| ApiError::new(409, "Conflict", "another restore is in progress; wait for it"))?;

        let id =
            apply::new_id(&*self.store().map_err(|error| ApiError::new(503, "ServiceUnavailable", error.to_string()))?);
        let staged = stage::stage(self, &id, existing, input);
        files::discard(&self.data_dir, UNPACKING_DIR);
        let stage::Staged { warnings, missing } = staged?;

        *has_staged = true;
        self.staged.notify_one();
        Ok(json!({"id": id, "warnings": warnings, "missing": missing, "instance": self.instance}))
    }

    fn status(&self) -> Value {
        let Ok(store) = self.store() else { return json!({}) };
        json!({"last": apply::outcome(&store), "conflict": stage::conflict(&store), "instance": self.instance})
    }
}
