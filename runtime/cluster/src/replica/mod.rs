//! Copies the cluster's pods, and the objects that they refer to, into the node's own store.
//!
//! The agent runs these *replicas* like any other pod, so it needs no connection to restart or restore them. Nothing is
//! removed from the store before a complete list of the cluster's pods has arrived.

mod admission;
mod config;
pub(crate) mod copies;
pub(crate) mod dependencies;
mod handover;
pub(crate) mod json;
mod namespaces;
mod plan;
mod pods;
mod queue;
mod references;
mod services;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use husk_apiserver::{BoxFuture, Involved, Objects, Registry, Resource, StorageError, Watch};
use husk_core::event::EventKind;
use husk_core::spec::ResourceList;
use husk_util::internal::{idle, inherit, supervise};
use serde_json::Value;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinHandle;

pub use self::config::ReplicaConfig;
pub use self::handover::preparation::Preparer;
use self::json::Name;
use self::pods::PodLoop;
use crate::report::events::{self, EventQueue};
use crate::{Client, Error, KubeletEndpoint, Membership, Watcher, lease, node};

/// Keeps the node's store and the cluster in step: the Node, its lease, pods, statuses and events.
pub struct Replicator {
    config: ReplicaConfig,
    client: Client,
    registry: Registry,
    endpoint: watch::Receiver<Option<KubeletEndpoint>>,
    remote_services: watch::Sender<BTreeSet<Name>>,
    listed: watch::Sender<Option<BTreeSet<String>>>,
    connection: watch::Sender<Option<Result<(), String>>>,
    preparer: Option<Preparer>,
    annotations: watch::Sender<Option<Value>>,
}

/// Enables the hand-over of pods.
pub fn set_preparer(replicator: &mut Replicator, preparer: Preparer) {
    replicator.preparer = Some(preparer);
}

/// Returns a receiver for the annotations through which the Node is administered. It holds `None` without a Node.
pub fn node_annotations(replicator: &Replicator) -> watch::Receiver<Option<Value>> {
    replicator.annotations.subscribe()
}

/// The state that the tasks share while the node is a member of a cluster.
pub(crate) struct Context {
    pub(crate) config: ReplicaConfig,
    pub(crate) client: Client,
    registry: Registry,
    pub(crate) endpoint: watch::Receiver<Option<KubeletEndpoint>>,
    /// The Services whose Endpoints are to be fetched.
    remote_services: watch::Sender<BTreeSet<Name>>,
    /// The uid, labels and taints of the Node, or `None` while it is not registered.
    pub(crate) node: watch::Sender<Option<Arc<Value>>>,
    /// The sum of the requests of the pods that the cluster does not know.
    pub(crate) local_requests: watch::Sender<ResourceList>,
    /// The namespaces of the cluster's active pods on this node.
    namespaces: watch::Sender<BTreeSet<String>>,
    /// Those of the `namespaces` whose Services are stored.
    namespaces_with_services: watch::Sender<BTreeSet<String>>,
    /// The permits to watch a ConfigMap or a Secret.
    watches: Semaphore,
    pub(crate) events: EventQueue,
    preparer: Option<Preparer>,
    /// Notified when an exchange of two pods has been recorded.
    exchanges: Notify,
    pub(crate) annotations: watch::Sender<Option<Value>>,
    /// The result of the last attempt to reach the cluster.
    connection: watch::Sender<Option<Result<(), String>>>,
}

impl Replicator {
    /// Creates a replicator that writes to the objects of `registry`.
    ///
    /// `endpoint` holds the port of the kubelet API. The node's routing adds to `remote_services` the namespace and name
    /// of each Service whose endpoints on other nodes it needs.
    pub fn new(
        config: ReplicaConfig,
        client: Client,
        registry: Registry,
        endpoint: watch::Receiver<Option<KubeletEndpoint>>,
        remote_services: watch::Sender<BTreeSet<(String, String)>>,
    ) -> Self {
        let (listed, connection, annotations) = Default::default();
        Self { config, client, registry, endpoint, remote_services, listed, connection, preparer: None, annotations }
    }

    /// Returns a receiver for the result of the last attempt to reach the cluster. It holds `None` before the first.
    pub fn connection(&self) -> watch::Receiver<Option<Result<(), String>>> {
        self.connection.subscribe()
    }

    /// Returns a receiver for the uids in the first complete list of the cluster's pods. It holds `None` until then.
    pub fn first_list(&self) -> watch::Receiver<Option<BTreeSet<String>>> {
        self.listed.subscribe()
    }

    /// Runs until the future is dropped. The statuses of restored pods must have been published.
    pub async fn run(self, mut membership: watch::Receiver<Membership>) {
        loop {
            let current = *membership.borrow_and_update();
            let _tasks = self.start(current);
            if idle(membership.wait_for(|new| *new != current)).await.is_err() {
                idle(std::future::pending::<()>()).await;
            }
        }
    }

    fn start(&self, membership: Membership) -> Vec<Task> {
        self.connection.send_replace(None);
        publish(&self.annotations, None);
        if membership == Membership::Standalone {
            return Vec::new();
        }
        let context = Arc::new(Context {
            config: self.config.clone(),
            client: self.client.clone(),
            registry: self.registry.clone(),
            endpoint: self.endpoint.clone(),
            remote_services: self.remote_services.clone(),
            node: watch::Sender::default(),
            local_requests: watch::Sender::default(),
            namespaces: watch::Sender::default(),
            namespaces_with_services: watch::Sender::default(),
            watches: Semaphore::new(dependencies::MAX_WATCHES),
            events: EventQueue::default(),
            preparer: self.preparer.clone(),
            exchanges: Notify::new(),
            annotations: self.annotations.clone(),
            connection: self.connection.clone(),
        });

        let listed = self.listed.clone();
        let pods = move |context| PodLoop::new(context, listed.clone());
        if membership == Membership::Left {
            return vec![Task::spawn("cluster-pods", &context, move |context| pods(context).remove_all())];
        }
        vec![
            Task::spawn("cluster-node", &context, node::maintain),
            Task::spawn("cluster-lease", &context, lease::maintain),
            Task::spawn("cluster-pods", &context, move |context| pods(context).run()),
            Task::spawn("cluster-exchanges", &context, handover::exchange::run),
            Task::spawn("cluster-services", &context, services::replicate),
            Task::spawn("cluster-endpoints", &context, services::fetch_endpoints),
            Task::spawn("cluster-event-queue", &context, events::collect),
            Task::spawn("cluster-events", &context, events::send),
        ]
    }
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
        let recorded = self.objects().record_occurrence(Involved::Node, &self.config.node_name, kind, reason, &message);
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

/// Waits until `deadline`, or forever if there is none.
pub(crate) async fn sleep_until(deadline: Option<tokio::time::Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Replaces the value of a channel, and notifies its receivers only if it differs.
pub(crate) fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|known| std::mem::replace(known, value) != *known);
}
