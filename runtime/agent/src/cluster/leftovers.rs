//! Keeps the volumes of unknown pods until the cluster has listed its pods, because a lost store is not an empty list.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use husk_node::Kubelet;
use husk_node::pod::directory::remove;
use tokio::sync::watch;

/// Returns whether a pod directory is named like the uids that an API server assigns.
pub(super) fn may_be_of_cluster(dir: &Path) -> bool {
    uuid::Uuid::try_parse(uid_of(dir)).is_ok_and(|uid| uid.get_version_num() == 4)
}

/// Removes the directories that belong to no pod in the cluster's first list and to no running pod. Never returns.
pub(super) async fn remove_unclaimed(
    mut dirs: Vec<PathBuf>,
    mut first_list: watch::Receiver<Option<BTreeSet<String>>>,
    node: Arc<Kubelet>,
) {
    let listed = first_list.wait_for(Option::is_some).await.ok().and_then(|uids| uids.clone());
    if let Some(mut uids) = listed.filter(|_| !dirs.is_empty())
        && let Some(running) = node.pods().await
    {
        uids.extend(running.iter().map(|pod| pod.uid.to_string()));
        dirs.retain(|dir| !uids.contains(uid_of(dir)));
        husk_util::task::detach(move || dirs.iter().for_each(|dir| remove(dir)));
    }
    std::future::pending().await
}

fn uid_of(dir: &Path) -> &str {
    dir.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}
