//! Bundles on a device: the folder that they are dropped into is looked after, and what becomes of them is told.

use std::path::Path;

use husk_apiserver::Objects;
use husk_core::event::EventKind;

use super::node_events::{self, Remark};
use crate::bundle::{BundlesConfig, ForNode, Inbox, News, Reminder, finish, pods_folder};
use crate::images::{ImageStore, files};

/// Puts in order what was there before, and gives who looks after the folder from now on. A disk that refuses keeps no other pod from
/// running.
pub(super) async fn begin(
    config: BundlesConfig,
    data_dir: &Path,
    node: ForNode,
    objects: &Objects,
) -> (Reminder, impl Future<Output = ()> + use<>) {
    let (folder, data, signed_only) = (config.folder.clone(), data_dir.to_owned(), config.signed_only);
    let in_order = crate::task::spawn_blocking(move || put_in_order(&folder, &data, signed_only)).await;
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

/// What could not be done.
fn put_in_order(folder: &Path, data_dir: &Path, signed_only: bool) -> Vec<String> {
    let mut troubles = Vec::new();
    let mut note = |path: &Path, error: String| troubles.push(format!("{}: {error}", path.display()));
    if let Err(error) = finish(data_dir) {
        note(data_dir, error.to_string());
    }
    if let Err(error) = ImageStore::of(data_dir).set_signed_only(signed_only) {
        note(data_dir, error.to_string());
    }
    // Of a stick that isn't there nothing is made.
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
            let message = format!("nothing of the bundle is taken, and nothing was changed: {error}");
            tracing::warn!("{message}");
            (EventKind::Warning, "BundleRefused", message)
        }
        News::NoKey(error) => {
            tracing::warn!("a key is not taken: {error}");
            (EventKind::Warning, "InvalidKey", error.to_string())
        }
    }
}
