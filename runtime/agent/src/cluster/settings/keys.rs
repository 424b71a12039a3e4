//! Keeps the node's pods startable when a document removes keys.

use std::sync::Arc;
use std::time::Duration;

use husk_api::replica::is_replica_metadata;
use husk_cluster::Backoff;
use husk_core::status::Phase;
use husk_images::KeyRemoval;
use husk_util::idle;
use k8s_openapi::api::core::v1::Pod;
use tokio::time::{sleep, timeout};

use super::SettingsSync;
use crate::managed::state::Applied;
use crate::node_events::NodeEvent;

/// Maximum time for checking the images of one pod against new keys.
const CHECK_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum delay between two checks after a forced removal.
const MAX_REFRESH_DELAY: Duration = Duration::from_secs(3600);
const REMEDY: &str = "sign the image with a remaining key, or set forceKeyRemoval";

impl SettingsSync {
    /// Fails unless every image in use verifies without the keys that these settings remove.
    pub(super) async fn verify_images(&self, settings: &Applied) -> Result<(), String> {
        if settings.removed_keys.is_empty() {
            return Ok(());
        }

        let remaining = settings.document.trusted_keys.clone();
        let removal = KeyRemoval { removed: settings.removed_keys.clone(), remaining };
        for pod in self.pods_in_use().await.ok_or("cannot list the node's pods")? {
            let result = idle(timeout(CHECK_TIMEOUT, Box::pin(self.node.verify_without(&pod, &removal)))).await;
            if let Err(cause) = result.unwrap_or_else(|_| Err("its registry does not respond".into())) {
                let name = pod.metadata.name.as_deref().unwrap_or_default();
                // The cluster may not see the pods of the local API, so only the node's log has their details.
                if !is_replica_metadata(&pod.metadata) {
                    tracing::warn!("pod {name} needs a key that the settings remove: {cause}");
                    return Err(format!("a local pod needs a removed key (see the agent's log); {REMEDY}"));
                }
                return Err(format!("pod {name} needs a removed key: {cause}; {REMEDY}"));
            }
        }
        Ok(())
    }

    /// Pulls the images of the cluster's pods after a forced removal, until each has a trusted signature. The node must
    /// learn of that signature while it is online.
    pub(super) async fn refresh_images(&self) {
        let mut backoff = Backoff::new(Duration::from_secs(2), MAX_REFRESH_DELAY);
        loop {
            let mut pods = self.pods_in_use().await.unwrap_or_default();
            pods.retain(|pod| is_replica_metadata(&pod.metadata));

            let mut is_complete = true;
            for pod in pods {
                let check = self.node.prepare((*pod).clone(), self.keys.data_dir.clone());
                let result = idle(timeout(CHECK_TIMEOUT, check)).await;
                is_complete &= matches!(result, Ok(Ok(_)));
                if let Ok(Err(cause)) = result {
                    let name = pod.metadata.name.as_deref().unwrap_or_default();
                    self.record(NodeEvent::warning("PodCannotRestart", format!("pod {name}: {cause}"))).await;
                }
            }

            if is_complete {
                return tracing::info!("every pod of the cluster can restart with the node's keys");
            }
            idle(sleep(backoff.next_delay())).await;
        }
    }

    /// Returns the pods that may have to start a container again, including those that a failed trial would restore.
    async fn pods_in_use(&self) -> Option<Vec<Arc<Pod>>> {
        let mut states = self.node.pods().await?;
        states.retain(|state| {
            let has_ended =
                state.status.as_ref().is_some_and(|it| matches!(it.phase, Phase::Succeeded | Phase::Failed));
            state.deletion.is_none() && !has_ended
        });
        let mut pods: Vec<Arc<Pod>> = states.into_iter().map(|state| state.pod).collect();

        let last_good = crate::trials::last_good_pods(&self.objects).await.ok()?;
        pods.extend(last_good.iter().filter_map(|pod| husk_api::from_json(pod).ok()).map(Arc::new));
        Some(pods)
    }
}
