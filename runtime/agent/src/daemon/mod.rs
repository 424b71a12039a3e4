//! The running agent: its start, reconfiguration and shutdown.

mod error;
mod events;
mod file_types;
mod heap;
mod host_paths;
mod listen;
mod open;
mod settings;
mod start;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use husk_apiserver::Api;
use husk_core::Input;
use husk_core::node::MAX_SUSPEND_DURATION;
use husk_node::host::clock::Clock;
use husk_node::{Kubelet, KubeletConfig, NodeUpdate};
use husk_store::Store;
use husk_util::Supervisor;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;

use crate::health::Health;
use crate::inspector::NodeInspector;
use crate::node_events::{self, NodeEvent};
use crate::restart::Restarts;
use crate::sources::bundles::inbox::RescanHandle;
use crate::sources::static_pods::StaticPods;
use crate::state::records::RecordWriter;
use crate::tasks::Tasks;

pub use self::error::DaemonError;
pub use self::settings::DaemonConfig;
pub use self::start::open_objects;

/// Time that a shutdown waits beyond the pods' grace period.
const SHUTDOWN_MARGIN: Duration = Duration::from_secs(5);

/// A running agent. Dropping it is equivalent to a crash: all pods resume at the next start.
pub struct Daemon {
    node: Arc<Kubelet>,
    api: Api,
    static_pods: Option<StaticPods>,
    inbox: Option<RescanHandle>,
    records: Arc<RecordWriter>,
    store: Arc<Store>,
    clock: Clock,
    tasks: Tasks,
    /// The tasks that communicate with a cluster.
    cluster_tasks: Tasks,
    /// The total shutdown grace period, and the part of it that is reserved for critical pods.
    grace: (Duration, Duration),
    max_pods: watch::Sender<u32>,
    pub(crate) health: Arc<Health>,
    inspector: Arc<NodeInspector>,
    pub(crate) restarts: Restarts,
    pub(crate) supervisor: Supervisor,
    address: Option<SocketAddr>,
    secure_address: Option<SocketAddr>,
}

impl Daemon {
    /// Returns the node.
    pub fn node(&self) -> &Arc<Kubelet> {
        &self.node
    }

    /// Returns the API server.
    pub fn api(&self) -> &Api {
        &self.api
    }

    /// Returns the TCP address on which the API is served without authentication.
    pub fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Returns the TCP address on which the API is served with TLS.
    pub fn secure_address(&self) -> Option<SocketAddr> {
        self.secure_address
    }

    /// Sets the configuration file that `/husk/diagnostics` returns. Only the first call has an effect.
    pub fn set_config_file(&self, path: PathBuf) {
        let _ = self.inspector.config_file.set(path);
    }

    /// Triggers an immediate scan of the static pod and bundle directories.
    pub fn rescan(&self) {
        if let Some(inbox) = &self.inbox {
            inbox.rescan();
        }
        if let Some(static_pods) = &self.static_pods {
            static_pods.rescan();
        }
    }

    /// Applies a new configuration. Running pods are not affected.
    pub fn reconfigure(&mut self, new: &DaemonConfig) {
        let KubeletConfig { images, images_config, limits, .. } = &new.node;
        self.node.images().set(images.clone(), images_config.clone());
        self.node.collect_images();
        self.node.machine().reserve(limits.reserved.clone(), limits.evictions.clone());
        self.node.set_evictions(limits.evictions.clone());

        self.grace = grace(new.shutdown_grace, new.shutdown_grace_critical);
        // This also signals that the other settings have changed.
        self.max_pods.send_replace(new.max_pods);
    }

    /// Resolves with a description when a background task exits, which should never happen.
    pub async fn task_exited(&mut self) -> String {
        let exited = tokio::select! {
            exited = self.tasks.join_next() => exited,
            Some(exited) = self.cluster_tasks.join_next() => Some(exited),
        };
        match exited {
            Some(Ok(name)) => format!("{name} ended"),
            Some(Err(error)) => error.to_string(),
            None => "all background tasks have exited".into(),
        }
    }

    /// Returns the maximum time that [`shut_down`](Self::shut_down) gives the pods.
    pub fn shutdown_timeout(&self) -> Duration {
        Some(self.grace.0).filter(|grace| !grace.is_zero()).unwrap_or(MAX_SUSPEND_DURATION)
    }

    /// Shuts the node down gracefully (TERM-10): stops the pods, critical ones last, and writes all state to the disk.
    pub async fn shut_down(mut self) -> Result<(), DaemonError> {
        // The cluster's pods run again at the next start, so the cluster must not see them fail.
        self.cluster_tasks.shutdown().await;
        let timeout = self.shutdown_timeout() + SHUTDOWN_MARGIN;
        let Self { node, api, static_pods, records, store, clock, mut tasks, grace, health, .. } = self;
        let (grace, critical) = grace;
        health.is_shutting_down.store(true, Ordering::Relaxed);
        let event = NodeEvent::normal("Shutdown", "Shutdown manager detected shutdown event".to_owned());
        node_events::record(api.objects(), node.node_name(), vec![event]).await;
        if let Some(static_pods) = static_pods {
            static_pods.stop().await;
        }
        let mut updates = node.watch();
        node.send_input(Input::Shutdown { grace, critical });
        let stopped = async {
            while !matches!(updates.recv().await, Ok(NodeUpdate::ShutDown { .. }) | Err(RecvError::Closed)) {}
        };
        if tokio::time::timeout(timeout, stopped).await.is_err() {
            tracing::warn!("pods remain after the shutdown grace period");
        }
        api.end();
        tasks.shutdown().await;
        drop(api);
        records.write_pending().await;
        // Stop the guests and put their peripherals in the safe state, even if another reference to the node exists.
        node.end().await;
        if let Some(node) = Arc::into_inner(node) {
            node.shutdown().await?;
        }
        drop(records);
        let close = move || match Arc::try_unwrap(store) {
            Ok(store) => store.close(clock.now()),
            // A reader still holds the store. An earlier version may start next, so its file must be current.
            Err(store) => store.set_follow(husk_store::Follow::EveryCommit),
        };
        let closed = husk_util::task::spawn_blocking(close).await;
        if let Err(error) = closed.map_err(|error| DaemonError::Lost(error.to_string()))? {
            tracing::warn!(%error, "cannot close the store cleanly");
        }
        Ok(())
    }
}

/// Returns the total grace period and the critical pods' part, capped at the total.
fn grace(all: Duration, critical: Duration) -> (Duration, Duration) {
    (all, critical.min(all))
}
