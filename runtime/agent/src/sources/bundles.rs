//! Runs the bundle inbox: watches the drop directory and records the outcome of each import as a node event.

pub(crate) mod inbox;
mod listing;
mod retry;

use std::path::Path;

use husk_apiserver::Objects;
use husk_images::bundle::{ForNode, Outcome, Unsigned, finish_interrupted_import, pods_dir};
use husk_images::{ImageStore, Images, files};

use crate::node_events::{self, NodeEvent};
use crate::sources::bundles::inbox::{BundlesConfig, Inbox, InboxEvent, RescanHandle};
use crate::sources::owners::Owners;

/// Recovers the bundle state of the previous run, and returns a rescan handle and the task that watches the directory.
/// Disk errors are only logged, so that they do not prevent other pods from running.
pub(crate) async fn start(
    config: BundlesConfig,
    data_dir: &Path,
    node: ForNode,
    objects: &Objects,
    images: &Images,
) -> (RescanHandle, impl Future<Output = ()> + use<>) {
    let (own, data) = (config.clone(), data_dir.to_owned());
    let prepared = husk_util::task::spawn_blocking(move || prepare_state(&own, &data)).await;
    let problems = prepared.unwrap_or_default();
    for problem in &problems {
        tracing::warn!("bundles: {problem}");
    }
    let (objects, name) = (objects.clone(), node.name.clone());
    let mut inbox = Inbox::new(config, data_dir.to_owned(), node);
    inbox.owners = Some(Owners::new(objects.clone()));
    inbox.is_prepared = problems.is_empty();
    inbox.is_importing = images.importing_flag();
    let rescan = inbox.rescan_handle();
    let watcher = inbox.run(move |event| {
        let (objects, name) = (objects.clone(), name.clone());
        async move {
            node_events::record(&objects, &name, event.into_iter().map(InboxEvent::into_node_event).collect()).await
        }
    });
    (rescan, watcher)
}

/// Completes an interrupted import, applies the signature policy and creates the directories. Returns the errors.
fn prepare_state(config: &BundlesConfig, data_dir: &Path) -> Vec<String> {
    let dir = &config.folder;
    let mut problems = Vec::new();
    let mut note = |path: &Path, error: String| problems.push(format!("{}: {error}", path.display()));
    if let Err(error) = finish_interrupted_import(data_dir) {
        note(data_dir, error.to_string());
    }
    if let Err(error) = ImageStore::of(data_dir).set_signed_only(config.unsigned == Unsigned::Rejected) {
        note(data_dir, error.to_string());
    }
    if let Err(error) = config.policy().save(data_dir) {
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
pub(crate) fn to_node_event(outcome: Outcome) -> NodeEvent {
    let event = match outcome {
        Outcome::Imported(message) => NodeEvent::normal("BundleTaken", message),
        Outcome::Conflicted(message) => NodeEvent::warning("BundleTaken", message),
        Outcome::Refused(message) => NodeEvent::warning("BundleRefused", message),
    };

    event.log();
    event
}

impl InboxEvent {
    /// Logs the event, and returns it as one of the Node.
    pub(crate) fn into_node_event(self) -> NodeEvent {
        match self {
            Self::Imported(path, report) => to_node_event(Outcome::imported(&path, &report)),
            Self::Rejected(error) => to_node_event(Outcome::refused(&error)),
            Self::Ignored(message) => {
                tracing::warn!("ignoring {message}");
                NodeEvent::warning("FileIgnored", message)
            }
            Self::InvalidKey(error) => {
                tracing::warn!("ignoring an invalid key: {error}");
                NodeEvent::warning("InvalidKey", error.to_string())
            }
        }
    }
}
