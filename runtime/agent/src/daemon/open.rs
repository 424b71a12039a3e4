//! Opens the store, after repairing files and completing a restore.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::Duration;

use husk_core::record::Interruption;
use husk_node::KubeletConfig;
use husk_store::{Batch, LOSS_FACT, Opened, Options, Scope, Store, UNREADABLE_FACT};
use husk_util::lost_found;
use tokio::sync::watch;

use super::DaemonError;
use crate::state::boot::boot;
use crate::state::upkeep::ProtectedFiles;
use crate::state::{accepted, encryption, exemptions, host_paths, labels, renamed_node, unreadable_records};
use crate::status::state_loss;
use crate::{DaemonConfig, backup};

/// Name of the store's file in the data directory.
pub(super) const STATE_FILE: &str = "state.redb";
/// The entries of the data directory that the agent creates only after its store.
const SIGNS_OF_USE: [&str; 2] = ["authority.pem", "memory-id"];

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
    let opening = husk_util::task::spawn_blocking(move || {
        open(&data_dir, &files, &on_change).inspect(|opened| renamed_node::follow(&opened.store, opened.now, &name))
    });
    let opened = opening.await.map_err(|error| DaemonError::Lost(error.to_string()))??;
    if !is_only_agent {
        config.devices.check().await;
    }
    for loss in [LOSS_FACT, UNREADABLE_FACT].iter().filter_map(|name| opened.store.fact(name)) {
        tracing::error!("unacknowledged loss {}", String::from_utf8_lossy(&loss));
    }
    if let Some(locked) = opened.store.locked_secrets() {
        tracing::error!("{locked}");
    }
    for unreadable in &opened.unreadable {
        tracing::error!(pod = unreadable.uid, error = %unreadable.error, "cannot read a pod's record");
    }
    if let Some(error) = &opened.degraded {
        let message = match error.is_full() {
            true => "the disk is full: changes are kept in memory until there is space",
            false => "the disk refuses writes: pods run, but objects cannot change until it recovers",
        };
        tracing::error!(%error, "{message}");
    }
    Ok(opened)
}

/// Allows the mistakes in the manifests and the settings that the node has run with. Fails if the settings have another.
pub(super) fn accept_inputs(opened: &Opened, config: &mut DaemonConfig) -> Result<(), DaemonError> {
    let settings = &config.file.ambiguities;
    let manifests = config.static_pods.as_ref().and_then(|source| source.folder.as_deref());
    let record = accepted::load_or_create(opened, manifests, settings);
    if let Some(new) = settings.iter().find(|ambiguity| !record.contains(&ambiguity.fingerprint)) {
        return Err(DaemonError::Ambiguous(new.clone()));
    }

    if let Some(source) = &mut config.static_pods {
        source.accepted = record;
    }
    Ok(())
}

/// Opens the store, creating the data directory with access for this user only.
fn open(data_dir: &Path, files: &ProtectedFiles, on_change: &watch::Sender<u64>) -> Result<Opened, DaemonError> {
    super::file_types::repair(data_dir);
    lost_found::reclaim(data_dir);
    let was_used = was_used(data_dir);

    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(data_dir);
    created.map_err(|error| DaemonError::Data { path: data_dir.to_owned(), error })?;

    // This is a wrong path or the mount point of an absent disk, whose state an empty store must not replace later.
    let is_empty = std::fs::read_dir(data_dir).is_ok_and(|mut entries| entries.next().is_none());
    if is_empty && husk_util::refuses_writes(data_dir) {
        return Err(DaemonError::Data { path: data_dir.to_owned(), error: rustix::io::Errno::ROFS.into() });
    }

    let repair_and_open = || {
        files.protect();
        let sender = on_change.clone();
        let on_change = Box::new(move |version| sender.send_modify(|known| *known = version));
        let options = Options { on_change, ..Options::new(boot()) };
        encryption::open(&data_dir.join(STATE_FILE), options, husk_update::is_on_trial())
    };

    let mut opened = repair_and_open()?;
    let is_explained = opened.store.is_incomplete() || opened.store.fact(LOSS_FACT).is_some();
    if was_used && opened.interruption.is_none() && !is_explained && !has_node(&opened.store) {
        let description = format!(
            "{}: the node has had state, but its files are missing; a file system check may have moved them to lost+found",
            data_dir.display()
        );
        state_loss::record(&opened.store, opened.now, Batch::new(), &description);
    }

    if backup::apply::is_restore_staged(data_dir) {
        host_paths::remove_copy(data_dir);
    }
    if backup::apply::apply(&opened.store, opened.now, data_dir) {
        // The records and the node's time are read at opening.
        drop(opened);
        opened = Opened { interruption: Some(Interruption::Reboot), ..repair_and_open()? };
        accepted::forget(&opened);
    }
    unreadable_records::replace(&mut opened);
    exemptions::record(&opened.store, opened.now);
    labels::update(data_dir, Duration::MAX);
    Ok(opened)
}

/// Returns whether an agent has run on the data directory.
fn was_used(data_dir: &Path) -> bool {
    // A first start on a full disk leaves empty files and no store.
    let exists = |name: &&str| data_dir.join(name).metadata().is_ok_and(|file| file.len() > 0);
    SIGNS_OF_USE.iter().any(exists) || lost_found::is_out_of_reach(data_dir)
}

fn has_node(store: &Store) -> bool {
    !store.list(Scope { resource: "nodes", namespace: None }).objects.is_empty()
}
