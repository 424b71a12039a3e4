//! Opens the store, after repairing files and completing a restore.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use husk_core::record::Interruption;
use husk_node::KubeletConfig;
use husk_store::{Opened, Options, Store};
use tokio::sync::watch;

use super::DaemonError;
use crate::backup;
use crate::state::boot::boot;
use crate::state::upkeep::ProtectedFiles;
use crate::state::{encryption, renamed_node, unreadable_records};

/// Name of the store's file in the data directory.
pub(super) const STATE_FILE: &str = "state.redb";

/// Puts the peripherals into their safe state and opens the store.
pub(super) async fn open_store(
    config: &KubeletConfig,
    files: ProtectedFiles,
    on_change: watch::Sender<u64>,
) -> Result<Opened, DaemonError> {
    // A crash may have left an output active, so peripherals are reset before anything that can fail or be slow. If
    // another agent is still running, they belong to it until it releases the store.
    let is_only_agent = !Store::is_in_use(&config.data_dir.join(STATE_FILE));
    if is_only_agent {
        config.devices.check().await;
    }
    let data_dir = config.data_dir.clone();
    let name = config.node_name.clone();
    let opening = husk_engine::task::spawn_blocking(move || {
        open(&data_dir, &files, &on_change).inspect(|opened| renamed_node::follow(&opened.store, opened.now, &name))
    });
    let opened = opening.await.map_err(|error| DaemonError::Lost(error.to_string()))??;
    if !is_only_agent {
        config.devices.check().await;
    }
    if let Some(loss) = opened.store.fact(husk_store::internal::LOSS_FACT) {
        tracing::error!("unacknowledged loss {}", String::from_utf8_lossy(&loss));
    }
    if let Some(locked) = opened.store.locked_secrets() {
        tracing::error!("{locked}");
    }
    for unreadable in &opened.unreadable {
        tracing::error!(pod = unreadable.uid, error = %unreadable.error, "cannot read a pod's record");
    }
    if let Some(error) = &opened.degraded {
        tracing::error!(%error, "the disk is full: changes are kept in memory until there is space");
    }
    Ok(opened)
}

/// Opens the store, creating the data directory with access for this user only.
fn open(data_dir: &Path, files: &ProtectedFiles, on_change: &watch::Sender<u64>) -> Result<Opened, DaemonError> {
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(data_dir);
    created.map_err(|error| DaemonError::Data { path: data_dir.to_owned(), error })?;

    let repair_and_open = || {
        files.protect();
        let sender = on_change.clone();
        let on_change = Box::new(move |version| sender.send_modify(|known| *known = version));
        let options = Options { on_change, ..Options::new(boot()) };
        encryption::open(&data_dir.join(STATE_FILE), options, husk_update::is_on_trial())
    };

    let mut opened = repair_and_open()?;
    if backup::apply::apply(&opened.store, opened.now, data_dir) {
        // The records and the node's time are read at opening.
        drop(opened);
        opened = Opened { interruption: Some(Interruption::Reboot), ..repair_and_open()? };
    }
    unreadable_records::replace(&mut opened);
    Ok(opened)
}
