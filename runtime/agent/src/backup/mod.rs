//! Backups of a running agent.
//!
//! A backup is a gzip-compressed tar archive. A restore is unpacked and verified beside the current state, which it
//! replaces at the next start, when no container is running.

pub(crate) mod apply;
mod create;
mod stage;
mod state;
mod tree;

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use husk_apiserver::ApiError;
use husk_apiserver::internal::{Backups, Claims, Existing};
use husk_store::Store;
use serde_json::{Value, json};
use tokio::sync::Notify;

/// The directory into which a backup is unpacked.
const UNPACKING_DIR: &str = "restore.new";
/// The name of that directory once it is complete.
const STAGED_DIR: &str = "restore";
/// Name of the fact that holds the outcome of the last restore, as JSON.
const OUTCOME_FACT: &str = "node.restore";
/// Time for the response to reach the client before the agent restarts.
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// Serves the requests for backups and restores.
pub(crate) struct NodeBackups {
    store: Weak<Store>,
    data_dir: PathBuf,
    node_name: String,
    /// Held while a backup is unpacked.
    staging: Mutex<()>,
    staged: Notify,
}

impl NodeBackups {
    pub(crate) fn new(store: &Arc<Store>, data_dir: PathBuf, node_name: String) -> Self {
        Self { store: Arc::downgrade(store), data_dir, node_name, staging: Mutex::new(()), staged: Notify::new() }
    }

    /// Resolves when the agent has to restart to complete a restore.
    pub(crate) async fn restart_requested(self: Arc<Self>) {
        self.staged.notified().await;
        tokio::time::sleep(RESTART_DELAY).await;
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
        let lock = self.staging.try_lock().ok().filter(|_| !apply::is_restore_staged(&self.data_dir));
        let _lock =
            lock.ok_or_else(|| ApiError::new(409, "Conflict", "another restore is in progress; wait for it"))?;

        let id = uuid::Uuid::new_v4().to_string();
        let staged = stage::stage(self, &id, existing, input);
        let _ = husk_engine::remove_tree(&self.data_dir.join(UNPACKING_DIR));
        let warnings = staged?;

        self.staged.notify_one();
        Ok(json!({"id": id, "warnings": warnings}))
    }

    fn status(&self) -> Value {
        let Ok(store) = self.store() else { return json!({}) };
        json!({"last": apply::outcome(&store), "conflict": stage::conflict(&store)})
    }
}
