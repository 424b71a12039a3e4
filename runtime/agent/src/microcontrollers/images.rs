//! Protects the images of a board's pods from garbage collection, whether or not the board responds.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use husk_api::json::items;
use husk_apiserver::{Objects, PODS, StorageError};
use husk_core::io::PodUid;
use husk_images::Images;
use husk_mcu_node::messages::meta;
use husk_util::task::spawn_blocking;
use tokio::time::sleep;

/// Minimum interval between two passes, and the delay after a failure.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The reservations for the pods of one board.
pub(super) struct Reservations {
    pub(super) images: Images,
    pub(super) objects: Objects,
    pub(super) node: String,
    /// Holds garbage collection back until the first pass is complete.
    pub(super) pause: Option<Arc<()>>,
}

impl Reservations {
    /// Never returns.
    pub(super) async fn run(mut self) {
        let mut reserved = Vec::new();
        loop {
            let Err(error) = self.follow(&mut reserved).await;
            tracing::debug!(%error, "cannot reserve the images of a board's pods yet");
            sleep(RETRY_DELAY).await;
        }
    }

    async fn follow(&mut self, reserved: &mut Vec<PodUid>) -> Result<Infallible, StorageError> {
        loop {
            let mut changes = self.objects.watch_from_now(PODS.scope(None))?;
            let mut present = Vec::new();

            for pod in self.objects.list(&PODS.scope(None)).await?.items {
                // The pods of bundles have the same uids on all boards.
                let uid = PodUid::from(format!("{}/{}", self.node, meta(&pod, "uid")).as_str());
                present.push(uid.clone());
                if !reserved.contains(&uid) {
                    reserved.push(uid.clone());
                }

                let images = self.images.clone();
                let reserve = move || {
                    let all = items(&pod["spec"]["initContainers"]).iter().chain(items(&pod["spec"]["containers"]));
                    let names: Vec<String> = all.filter_map(|it| Some(it["image"].as_str()?.to_owned())).collect();
                    images.reserve_now(&uid, &names).map_err(|error| error.to_string())
                };
                let result = spawn_blocking(reserve).await.unwrap_or_else(|error| Err(error.to_string()));
                result.map_err(StorageError::Failed)?;
            }

            reserved.iter().filter(|uid| !present.contains(uid)).for_each(|uid| self.images.release(uid));
            *reserved = present;
            self.pause = None;

            // An image that arrives later changes the status of its pod.
            drop(changes.next_key().await);
            sleep(MIN_INTERVAL).await;
        }
    }
}
