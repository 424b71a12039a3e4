//! Runs the bundle inbox: watches the drop directory and records the outcome of each import as a node event.

pub(crate) mod inbox;

use std::path::Path;

use husk_apiserver::Objects;
use husk_core::event::EventKind;
use husk_images::bundle::{ForNode, finish, pods_folder};
use husk_images::{ImageStore, files};

use crate::node_events::{self, Remark};
use crate::sources::bundles::inbox::{BundlesConfig, Inbox, News, Reminder};

/// Recovers the bundle state of the previous run, and returns a rescan handle and the task that watches the directory.
/// Disk errors are only logged, so that they do not prevent other pods from running.
pub(crate) async fn begin(
    config: BundlesConfig,
    data_dir: &Path,
    node: ForNode,
    objects: &Objects,
) -> (Reminder, impl Future<Output = ()> + use<>) {
    let (folder, data, signed_only) = (config.folder.clone(), data_dir.to_owned(), config.signed_only);
    let in_order = husk_engine::task::spawn_blocking(move || put_in_order(&folder, &data, signed_only)).await;
    for trouble in in_order.unwrap_or_default() {
        tracing::warn!("bundles: {trouble}");
    }
    let (objects, name) = (objects.clone(), node.name.clone());
    let inbox = Inbox::new(config, data_dir.to_owned(), node);
    let reminder = inbox.reminder();
    let looking_after = inbox.keep(move |news| {
        let (objects, name) = (objects.clone(), name.clone());
        async move { node_events::record(&objects, &name, news.iter().map(remark).collect()).await }
    });
    (reminder, looking_after)
}

/// Completes an interrupted import, applies the signature policy and creates the directories. Returns the errors.
fn put_in_order(folder: &Path, data_dir: &Path, signed_only: bool) -> Vec<String> {
    let mut troubles = Vec::new();
    let mut note = |path: &Path, error: String| troubles.push(format!("{}: {error}", path.display()));
    if let Err(error) = finish(data_dir) {
        note(data_dir, error.to_string());
    }
    if let Err(error) = ImageStore::of(data_dir).set_signed_only(signed_only) {
        note(data_dir, error.to_string());
    }
    // Create the drop directory only inside the data directory, never on the mount point of an absent USB drive.
    let own = [Some(pods_folder(data_dir)), folder.starts_with(data_dir).then(|| folder.to_path_buf())];
    for path in own.into_iter().flatten() {
        if let Err(error) = files::make_folder(&path) {
            note(&path, error.to_string());
        }
    }
    troubles
}

fn remark(news: &News) -> Remark {
    match news {
        News::Taken(path, taken) => {
            let notes = taken.images.iter().flat_map(|image| {
                let name = image.names.first().map(String::as_str).unwrap_or_default();
                image.notes.iter().map(move |note| format!("; {name}: {note}"))
            });
            let message = format!("{}: {taken}{}", path.display(), notes.collect::<String>());
            tracing::info!("{message}");
            (EventKind::Normal, "BundleTaken", message)
        }
        News::Refused(error) => {
            let message = format!("bundle rejected, and nothing was changed: {error}");
            tracing::warn!("{message}");
            (EventKind::Warning, "BundleRefused", message)
        }
        News::NoKey(error) => {
            tracing::warn!("ignoring an invalid key: {error}");
            (EventKind::Warning, "InvalidKey", error.to_string())
        }
    }
}
