//! The state that the loops of a cluster member share.

mod config;
pub(crate) mod event_queue;

use std::collections::BTreeSet;
use std::sync::Arc;

use husk_apiserver::preparation::Preparer;
use husk_apiserver::{BoxFuture, Involved, Objects, Registry, Resource, StorageError, Watch};
use husk_core::event::EventKind;
use husk_core::spec::ResourceList;
use husk_util::{inherit, supervise};
use serde_json::Value;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;

pub use self::config::ReplicaConfig;
use self::event_queue::EventQueue;
use crate::json::Name;
use crate::{Client, Error, KubeletEndpoint, Watcher};

/// The state that the tasks share while the node is a member of a cluster.
pub(crate) struct Context {
    pub(crate) config: ReplicaConfig,
    pub(crate) client: Client,
    pub(crate) registry: Registry,
    pub(crate) endpoint: watch::Receiver<Option<KubeletEndpoint>>,
    /// The Services whose Endpoints are to be fetched.
    pub(crate) remote_services: watch::Sender<BTreeSet<Name>>,
    /// The uid, labels and taints of the Node, or `None` while it is not registered.
    pub(crate) node: watch::Sender<Option<Arc<Value>>>,
    /// The sum of the requests of the pods that the cluster does not know.
    pub(crate) local_requests: watch::Sender<ResourceList>,
    /// The namespaces of the cluster's active pods on this node.
    pub(crate) namespaces: watch::Sender<BTreeSet<String>>,
    /// Those of the `namespaces` whose Services are stored.
    pub(crate) namespaces_with_services: watch::Sender<BTreeSet<String>>,
    /// Whether the cluster's NetworkPolicies are stored, or the cluster has refused to list them.
    pub(crate) has_policies: watch::Sender<bool>,
    /// The permits to watch a ConfigMap or a Secret.
    pub(crate) watches: Semaphore,
    pub(crate) events: EventQueue,
    pub(crate) preparer: Option<Preparer>,
    pub(crate) annotations: watch::Sender<Option<Value>>,
    /// The result of the last attempt to reach the cluster.
    pub(crate) connection: watch::Sender<Option<Result<(), String>>>,
}

impl Context {
    pub(crate) fn objects(&self) -> &Objects {
        self.registry.objects()
    }

    /// Watches a collection of the cluster.
    pub(crate) fn watcher(&self, path: &str, field_selector: &str) -> Watcher {
        Watcher::new(self.client.clone(), path, field_selector).metered(self.config.metered)
    }

    /// Watches a resource of the node's store from now on.
    pub(crate) fn watch_local(&self, resource: &Resource) -> Result<Watch, StorageError> {
        self.objects().watch_from_now(resource.scope(None))
    }

    /// Records an event for the Node when the cluster becomes reachable or unreachable.
    pub(crate) async fn record_connection(&self, failure: Option<&Error>) {
        let result = failure.map_or(Ok(()), |error| Err(error.to_string()));
        if self.connection.send_replace(Some(result)).is_some_and(|before| before.is_ok() == failure.is_none()) {
            return;
        }
        let (kind, reason, message) = match failure {
            None => (EventKind::Normal, "ClusterConnected", "The node is connected to the cluster".to_owned()),
            Some(error) => (EventKind::Warning, "ClusterUnreachable", format!("Pods keep running: {error}")),
        };
        self.record_event(kind, reason, &message).await;
    }

    /// Records an event for the Node.
    pub(crate) async fn record_event(&self, kind: EventKind, reason: &'static str, message: &str) {
        let recorded = self.objects().record_occurrence(Involved::Node, &self.config.node_name, kind, reason, message);
        if let Err(error) = recorded.await {
            tracing::debug!(%error, reason, "cannot record a node event");
        }
    }
}

/// A spawned task that is aborted when this handle is dropped.
pub(crate) struct Task(JoinHandle<()>);

impl Task {
    /// Runs the loop that `start` returns, and starts it again whenever it stalls.
    pub(crate) fn spawn<F: Future<Output = ()> + Send + 'static>(
        name: &'static str,
        context: &Arc<Context>,
        start: impl Fn(Arc<Context>) -> F + Send + 'static,
    ) -> Self {
        let context = context.clone();
        // Erasing the types keeps a single copy of the task's code in the binary.
        let start: Box<dyn Fn() -> BoxFuture<()> + Send> = Box::new(move || Box::pin(start(context.clone())));
        Self(tokio::spawn(inherit(supervise(name, start))))
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Converts an error of the node's store.
pub(crate) fn store_error(error: StorageError) -> Error {
    Error::Invalid(format!("cannot update the node's copy: {error}"))
}

/// Logs a failed action, unless the client has already logged the cause.
pub(crate) fn log_failure(action: &str, error: &Error) {
    if error.is_transient() {
        tracing::debug!(%error, "cannot {action}; retrying");
    } else {
        tracing::warn!(%error, "cannot {action}; retrying");
    }
}

/// Replaces the value of a channel, and notifies its receivers only if it differs.
pub(crate) fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|known| std::mem::replace(known, value) != *known);
}
