//! Runs the bundle inbox: watches the drop directory and records the outcome of each import as a node event.

pub(crate) mod inbox;
mod retry;

use std::path::Path;

use husk_apiserver::Objects;
use husk_images::bundle::{ForNode, finish_interrupted_import, pods_dir};
use husk_images::{ImageStore, Images, files};

use crate::node_events::{self, NodeEvent};
use crate::sources::bundles::inbox::{BundlesConfig, Inbox, InboxEvent, RescanHandle};

/// Recovers the bundle state of the previous run, and returns a rescan handle and the task that watches the directory.
/// Disk errors are only logged, so that they do not prevent other pods from running.
pub(crate) async fn start(
    config: BundlesConfig,
    data_dir: &Path,
    node: ForNode,
    objects: &Objects,
    images: &Images,
) -> (RescanHandle, impl Future<Output = ()> + use<>) {
    let (dir, data, signed_only) = (config.folder.clone(), data_dir.to_owned(), config.signed_only);
    let prepared = husk_engine::task::spawn_blocking(move || prepare_state(&dir, &data, signed_only)).await;
    let problems = prepared.unwrap_or_default();
    for problem in &problems {
        tracing::warn!("bundles: {problem}");
    }
    let (objects, name) = (objects.clone(), node.name.clone());
    let mut inbox = Inbox::new(config, data_dir.to_owned(), node);
    inbox.is_prepared = problems.is_empty();
    inbox.is_importing = images.importing_flag();
    let rescan = inbox.rescan_handle();
    let watcher = inbox.run(move |event| {
        let (objects, name) = (objects.clone(), name.clone());
        async move { node_events::record(&objects, &name, event.iter().map(to_node_event).collect()).await }
    });
    (rescan, watcher)
}

/// Completes an interrupted import, applies the signature policy and creates the directories. Returns the errors.
fn prepare_state(dir: &Path, data_dir: &Path, signed_only: bool) -> Vec<String> {
    let mut problems = Vec::new();
    let mut note = |path: &Path, error: String| problems.push(format!("{}: {error}", path.display()));
    if let Err(error) = finish_interrupted_import(data_dir) {
        note(data_dir, error.to_string());
    }
    if let Err(error) = ImageStore::of(data_dir).set_signed_only(signed_only) {
        note(data_dir, error.to_string());
    }
    // Create the drop directory only inside the data directory, never on the mount point of an absent USB drive.
    let dirs_to_create = [Some(pods_dir(data_dir)), dir.starts_with(data_dir).then(|| dir.to_path_buf())];
    for path in dirs_to_create.into_iter().flatten() {
        if let Err(error) = files::make_dir(&path) {
            note(&path, error.to_string());
        }
    }
    problems
}

/// Logs the outcome of an import, and returns it as an event of the Node.
pub(crate) fn to_node_event(event: &InboxEvent) -> NodeEvent {
    match event {
        InboxEvent::Imported(path, taken) => {
            let notes = taken.images.iter().flat_map(|image| {
                let name = image.names.first().map(String::as_str).unwrap_or_default();
                image.notes.iter().map(move |note| format!("; {name}: {note}"))
            });
            let message = format!("{}: {taken}{}", path.display(), notes.collect::<String>());
            tracing::info!("{message}");
            NodeEvent::normal("BundleTaken", message)
        }
        InboxEvent::Rejected(error) => {
            let message = format!("bundle rejected, and nothing was changed: {error}");
            tracing::warn!("{message}");
            NodeEvent::warning("BundleRefused", message)
        }
        InboxEvent::Ignored(message) => {
            tracing::warn!("ignoring {message}");
            NodeEvent::warning("FileIgnored", message.clone())
        }
        InboxEvent::InvalidKey(error) => {
            tracing::warn!("ignoring an invalid key: {error}");
            NodeEvent::warning("InvalidKey", error.to_string())
        }
    }
}
