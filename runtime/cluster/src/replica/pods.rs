//! The loop that follows the pods of the cluster and of the node, and reconciles each name that has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use husk_api::view;
use husk_apiserver::{Object, PODS, StorageError};
use husk_core::spec::ResourceList;
use husk_util::{SmallMap, idle};
use serde_json::Value;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::copies::{self, CopyKind};
use super::dependencies::Dependencies;
use super::handover::{HandOvers, exchange, trials};
use super::plan::surplus;
use super::queue::WorkQueue;
use super::references::{references, references_in};
use super::steps::mark_deleted;
use super::{namespaces, sources};
use crate::backoff::{pause, sleep_until};
use crate::context::{Context, Task, log_failure, publish};
use crate::json::{Name, has_finished, is_outdated, is_terminal, is_terminating, name_in, name_of, uid_of};
use crate::node::reservation;
use crate::report::pacing::Pacer;
use crate::watch::Muter;
use crate::{WatchEvent, mirror};

/// Delay before the node's pods are listed again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct PodLoop {
    pub(super) context: Arc<Context>,
    /// The cluster's pods on this node. It is meaningless until `is_listed` is set.
    pub(super) remote: BTreeMap<Name, Value>,
    is_listed: bool,
    first_list: watch::Sender<Option<BTreeSet<String>>>,
    pub(super) is_leaving: bool,
    pub(super) hand_overs: HandOvers,
    pub(super) queue: WorkQueue,
    /// The pods that wait for their references, the Services, the NetworkPolicies or the Node.
    pub(super) waiting: BTreeSet<Name>,
    pub(super) pacers: SmallMap<Name, Pacer>,
    /// The uid of the pod whose deletion the node has confirmed last.
    pub(super) last_deleted: Option<String>,
    pub(super) muter: Muter,
    pub(super) dependencies: Dependencies,
    /// Whether `dependencies` may not match `remote`.
    has_new_references: bool,
    /// Whether stored copies may have become unused.
    pub(super) needs_pruning: bool,
    /// Whether unused namespaces have been removed. This is done once, so that short-lived pods cause no churn.
    has_pruned_namespaces: bool,
    /// The requests of the node's pods that the cluster does not know.
    local_requests: SmallMap<Name, ResourceList>,
}

impl PodLoop {
    pub(super) fn new(context: Arc<Context>, first_list: watch::Sender<Option<BTreeSet<String>>>) -> Self {
        Self {
            context,
            remote: BTreeMap::new(),
            is_listed: false,
            first_list,
            is_leaving: false,
            hand_overs: HandOvers::default(),
            queue: WorkQueue::default(),
            waiting: BTreeSet::new(),
            pacers: SmallMap::default(),
            last_deleted: None,
            muter: Muter::default(),
            dependencies: Dependencies::default(),
            has_new_references: false,
            needs_pruning: true,
            has_pruned_namespaces: false,
            local_requests: SmallMap::default(),
        }
    }

    /// Follows the cluster. Never returns.
    pub(super) async fn run(self) {
        let selector = format!("spec.nodeName={}", self.context.config.node_name);
        // The watch has its own task, because an unread stream could stall the requests on the same connection.
        let (sender, events) = mpsc::unbounded_channel();
        let muter = self.muter.clone();
        let _watching = Task::spawn("cluster-pod-watch", &self.context, move |context| {
            let mut watcher = context.watcher("/api/v1/pods", &selector).compact().muted_by(muter.clone());
            let sender = sender.clone();
            async move { while sender.send(watcher.next().await).is_ok() {} }
        });
        self.follow(events).await;
    }

    /// Terminates the cluster's pods gracefully and removes all copies, without sending a request. Never returns.
    pub(super) async fn remove_all(mut self) {
        self.is_leaving = true;
        self.observe_remote(WatchEvent::Listed(Vec::new()));
        self.follow(mpsc::unbounded_channel().1).await;
    }

    async fn follow(mut self, mut events: mpsc::UnboundedReceiver<WatchEvent>) {
        loop {
            if let Err(error) = self.follow_local(&mut events).await {
                tracing::debug!(%error, "listing the node's pods again");
            }
            pause(RETRY_DELAY).await;
        }
    }

    async fn follow_local(&mut self, events: &mut mpsc::UnboundedReceiver<WatchEvent>) -> Result<(), StorageError> {
        let context = self.context.clone();
        let (mut node, mut connections) = (context.node.subscribe(), context.client.connections());
        let mut services = context.namespaces_with_services.subscribe();
        let mut policies = context.has_policies.subscribe();
        let mut references = self.dependencies.states.subscribe();
        let mut preparations = context.preparer.as_ref().map(|it| it.entries.clone()).unwrap_or_default().subscribe();
        if self.is_leaving {
            exchange::cancel_all(&context).await?;
        }
        sources::exempt_replicas(context.objects()).await?;
        let mut changes = context.watch_local(&PODS)?;
        let mut verdicts = context.objects().watch_from_now(trials::scope())?;
        self.queue_all().await?;
        loop {
            let has_work = self.is_listed && (self.queue.is_due(Instant::now()) || self.is_untidy());
            // Changes come first, so that each decision is based on the latest state.
            tokio::select! {
                biased;
                Some(event) = events.recv() => self.observe_remote(event),
                change = idle(changes.next_update()) => {
                    let change = change?;
                    self.observe_local((change.key.namespace.clone(), change.key.name.clone()), change.after.as_ref());
                }
                change = verdicts.next_key() => {
                    change?;
                    self.needs_pruning = true;
                    self.queue_waiting();
                }
                Ok(()) = node.changed() => self.queue_all().await?,
                Ok(()) = connections.changed() => self.queue_all().await?,
                Ok(()) = services.changed() => self.queue_waiting(),
                Ok(()) = policies.changed() => self.queue_waiting(),
                Ok(()) = references.changed() => self.queue_waiting(),
                Ok(()) = preparations.changed() => self.queue_waiting(),
                () = std::future::ready(()), if has_work => self.work().await?,
                () = sleep_until(self.queue.next_wake()), if self.is_listed => {}
            }
        }
    }

    fn is_untidy(&self) -> bool {
        self.has_new_references || self.needs_pruning
    }

    async fn work(&mut self) -> Result<(), StorageError> {
        if std::mem::take(&mut self.has_new_references) {
            self.update_dependencies();
            self.retain_preparations();
            // Any change may be the arrival or the end of a successor.
            self.hand_overs.held().for_each(|name| self.queue.add(name.clone()));
        }
        if let Some(name) = self.queue.pop(Instant::now()) {
            let result = self.reconcile(&name).await;
            if let Err(error) = &result {
                log_failure(&format!("synchronize pod {}/{}", name.0, name.1), error);
            }
            self.queue.finish(name, result.err().as_ref(), Instant::now());
        } else if self.needs_pruning {
            self.prune().await?;
            self.needs_pruning = false;
        }
        tokio::task::yield_now().await;
        Ok(())
    }

    pub(super) fn observe_remote(&mut self, event: WatchEvent) {
        match event {
            WatchEvent::Listed(pods) => {
                self.last_deleted = None;
                if !std::mem::replace(&mut self.is_listed, true) {
                    self.first_list.send_replace(Some(pods.iter().map(|pod| uid_of(pod).to_owned()).collect()));
                }
                std::mem::take(&mut self.remote).into_keys().for_each(|name| self.queue.add(name));
                pods.into_iter().for_each(|pod| self.observe_remote(WatchEvent::Applied(pod)));
            }
            WatchEvent::Applied(pod) => {
                let name = name_of(&pod);
                if self.remote.get(&name).is_none_or(|known| *known != pod && !is_outdated(&pod, known)) {
                    self.needs_pruning |= has_finished(&pod);
                    self.remote.insert(name.clone(), pod);
                    self.queue.add(name);
                }
            }
            WatchEvent::Deleted(pod) => {
                let name = name_of(&pod);
                if self.remote.get(&name).is_some_and(|known| uid_of(known) == uid_of(&pod)) {
                    self.remote.remove(&name);
                    self.hand_overs.deleted.insert(name.clone());
                    self.queue.add(name);
                }
            }
            WatchEvent::Failed(error) => return log_failure("list the cluster's pods", &error),
        }
        self.has_new_references = true;
    }

    fn observe_local(&mut self, name: Name, pod: Option<&Object>) {
        // The requests of a static pod depend on its mirror, so they are set when the name is reconciled.
        if !pod.is_some_and(|pod| mirror::is_static(pod.meta())) {
            self.withhold(&name, pod);
        }
        if pod.is_some_and(|pod| pod.is_replica() || mirror::is_static(pod.meta())) || self.remote.contains_key(&name) {
            self.queue.add(name);
        }
    }

    /// Sets the pod of this name whose requests are withheld from the cluster's scheduler.
    pub(super) fn withhold(&mut self, name: &Name, pod: Option<&Object>) {
        let requests = pod.and_then(reservation::requests_of);
        if requests.as_ref() != self.local_requests.get(name) {
            match requests {
                Some(requests) => self.local_requests.insert(name.clone(), requests),
                None => self.local_requests.remove(name),
            };
            publish(&self.context.local_requests, reservation::sum(self.local_requests.values()));
        }
    }

    async fn queue_all(&mut self) -> Result<(), StorageError> {
        let pods = self.context.objects().read_all(&PODS.scope(None)).await?;
        let mut removed: BTreeSet<Name> = self.local_requests.keys().chain(self.remote.keys()).cloned().collect();
        for pod in pods {
            let name = name_in(pod.meta());
            removed.remove(&name);
            self.observe_local(name, Some(&pod));
        }
        removed.into_iter().for_each(|name| self.observe_local(name, None));
        // A loop that was restarted may have missed the end of the last local pod.
        publish(&self.context.local_requests, reservation::sum(self.local_requests.values()));
        Ok(())
    }

    pub(super) fn queue_waiting(&mut self) {
        std::mem::take(&mut self.waiting).into_iter().for_each(|name| self.queue.add(name));
    }

    fn update_dependencies(&mut self) {
        let is_active = |pod: &&Value| {
            !mirror::is_mirror(pod)
                && !has_finished(pod)
                && (!is_terminating(pod) || view::Pod::new(pod).status().phase() == "Running")
        };
        let active = || self.remote.values().filter(is_active);
        publish(&self.context.namespaces, active().map(|pod| name_of(pod).0).collect());
        let wanted = active().flat_map(references).collect();
        self.needs_pruning |= self.dependencies.set(&self.context, wanted);
    }

    /// Removes the copies that no pod needs, and the finished replicas beyond the limit.
    async fn prune(&mut self) -> Result<(), StorageError> {
        let objects = self.context.objects();
        let mut needed: BTreeSet<_> = self.dependencies.wanted().map(|reference| reference.copy()).collect();
        // An exchange creates the replica before it removes its record, so this order misses none.
        for successor in super::handover::exchange::successors(&self.context).await? {
            needed.extend(references(&successor).iter().map(|reference| reference.copy()));
        }
        if !self.is_leaving {
            for fallback in trials::fallbacks(&self.context).await? {
                needed.extend(references(&fallback).iter().map(|reference| reference.copy()));
            }
        }

        let mut replicas = objects.read_all(&PODS.scope(None)).await?;
        replicas.retain(|pod| pod.is_replica());
        let is_reported = |pod: &&Object| {
            let remote = self.remote.get(&name_in(pod.meta())).filter(|remote| uid_of(remote) == pod.uid());
            is_terminal(pod.phase()) && !pod.is_terminating() && remote.is_some_and(has_finished)
        };
        for old in surplus(replicas.iter().filter(is_reported).collect()) {
            let mut mark = |pod: &mut Value| uid_of(pod) == old.uid() && mark_deleted(pod, 1);
            objects.modify(&PODS.key(old.namespace(), old.name()), &mut mark).await?;
        }
        for pod in replicas.iter().filter(|pod| !is_terminal(pod.phase())) {
            needed.extend(references_in(pod.meta(), pod.pod_spec()).iter().map(|reference| reference.copy()));
        }

        let mut kinds = vec![CopyKind::ConfigMap, CopyKind::Secret, CopyKind::Claim, CopyKind::Token];
        let has_left = self.is_leaving && replicas.is_empty();
        if has_left {
            kinds.extend([
                CopyKind::Endpoints,
                CopyKind::Service,
                CopyKind::Policy,
                CopyKind::Namespace,
                CopyKind::Exemption,
            ]);
        }
        for kind in kinds {
            for name in copies::names(objects, kind).await? {
                if !needed.contains(&(kind, name.clone())) {
                    copies::set(objects, kind, &name, None).await?;
                }
            }
        }
        if has_left || !self.has_pruned_namespaces {
            let used = self.remote.keys().map(|name| name.0.clone()).collect();
            namespaces::prune(&self.context.registry, &used).await?;
            self.has_pruned_namespaces = true;
        }
        Ok(())
    }
}
