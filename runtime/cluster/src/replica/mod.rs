//! Copies the cluster's pods, and the objects that they refer to, into the node's own store.
//!
//! The agent runs these *replicas* like any other pod, so it needs no connection to restart or restore them. Nothing is
//! removed from the store before a complete list of the cluster's pods has arrived.

mod admission;
pub(crate) mod copies;
mod dependencies;
mod handover;
mod namespaces;
mod plan;
mod pods;
mod policies;
mod queue;
mod references;
mod services;
mod sources;
mod steps;
#[cfg(test)]
mod tests;
pub(crate) mod token;

use std::collections::BTreeSet;
use std::sync::Arc;

use husk_apiserver::Registry;
use husk_apiserver::preparation::Preparer;
use husk_util::idle;
use serde_json::Value;
use tokio::sync::{Semaphore, watch};

pub use self::handover::exchange::restore_replica;
use self::pods::PodLoop;
use crate::client::MAX_WATCHES;
use crate::context::event_queue::EventQueue;
use crate::context::{Context, ReplicaConfig, Task, publish};
use crate::json::Name;
use crate::report::events;
use crate::{Client, KubeletEndpoint, Membership, lease, node};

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
pub fn set_preparer(replicator: &mut Replicator, preparer: &Preparer) {
    replicator.preparer = Some(preparer.for_link(replicator.client.connections()));
}

/// Returns a receiver for the annotations through which the Node is administered. It holds `None` without a Node.
pub fn node_annotations(replicator: &Replicator) -> watch::Receiver<Option<Value>> {
    replicator.annotations.subscribe()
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
            has_policies: watch::Sender::default(),
            watches: Semaphore::new(MAX_WATCHES),
            events: EventQueue::default(),
            preparer: self.preparer.clone(),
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
            Task::spawn("cluster-held-pods", &context, handover::report::run),
            Task::spawn("cluster-services", &context, services::replicate),
            Task::spawn("cluster-policies", &context, policies::replicate),
            Task::spawn("cluster-endpoints", &context, services::fetch_endpoints),
            Task::spawn("cluster-event-queue", &context, events::collect),
            Task::spawn("cluster-events", &context, events::send),
        ]
    }
}
