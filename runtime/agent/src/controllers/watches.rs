//! Lists and watches all resources for the manager. The objects of a joined cluster are left out, because their owners
//! and controllers are in the cluster.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use husk_api::replica::is_replica;
use husk_apiserver::internal::is_alias;
use husk_apiserver::{Change, Objects, PODS, RESOURCES, Resource, Scope, StorageError, Watch};
use husk_controllers::{Kind, Manager, ServedKind};
use husk_store::Store;
use serde_json::Value;

/// Delay before a listing that failed is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Number of objects that are read before other tasks get a turn.
const OBJECTS_PER_TURN: usize = 32;

/// The resources that can be watched, with their `apiVersion`. As upstream, events have no owners and own nothing.
static WATCHED: LazyLock<Vec<(&Resource, String)>> = LazyLock::new(|| {
    let is_watched =
        |resource: &Resource| resource.verbs.contains(&"watch") && resource.kind != "Event" && !is_alias(resource);
    let watched = RESOURCES.iter().filter(|resource| is_watched(resource));
    watched.map(|resource| (*resource, resource.api_version())).collect()
});

/// Returns the resource of a kind, if it is served.
pub(super) fn resource(kind: Kind) -> Option<&'static Resource> {
    let found = WATCHED.iter().find(|(resource, version)| resource.kind == kind.name && version == kind.api_version);
    found.map(|(resource, _)| *resource)
}

struct Source {
    resource: &'static Resource,
    kind: Kind,
    scope: Scope,
    /// The watch, or `None` if the resource must be listed.
    watch: Option<Watch>,
}

/// One watch per resource.
pub(super) struct Watches {
    objects: Objects,
    store: Arc<Store>,
    sources: Vec<Source>,
}

impl Watches {
    pub(super) fn new(objects: Objects, store: Arc<Store>) -> Self {
        let source = |(resource, api_version): &'static (&'static Resource, String)| Source {
            resource,
            kind: Kind { api_version, name: resource.kind },
            scope: resource.scope(None),
            watch: None,
        };
        let mut sources: Vec<Source> = WATCHED.iter().map(source).collect();
        // Pods are listed last, because the manager keeps less of a pod if it knows that its Job is finished.
        if let Some(pods) = sources.iter().position(|source| source.resource.kind == PODS.kind) {
            sources[pods..].rotate_left(1);
        }
        Self { objects, store, sources }
    }

    pub(super) fn served(&self) -> Vec<ServedKind> {
        let served = |source: &Source| ServedKind {
            kind: source.kind,
            is_namespaced: source.resource.namespaced,
            is_durable: is_in_store(&self.objects, source.resource),
        };
        self.sources.iter().map(served).collect()
    }

    /// Passes all changes that have happened so far to the manager.
    pub(super) async fn catch_up(&mut self, manager: &mut Manager) {
        for source in &mut self.sources {
            // Later changes are left for the next call, so that a stream of writes cannot starve the controllers.
            let end = self.objects.storage(&source.scope.resource).revision();
            let mut delivered = 0_usize;
            loop {
                let Some(watch) = &mut source.watch else {
                    if let Err(error) = source.list(&self.objects, &self.store, manager).await {
                        tracing::error!(%error, resource = source.resource.plural, "the controllers cannot list objects");
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                    continue;
                };
                if watch.revision() >= end {
                    break;
                }
                let polled = watch.next().as_mut().poll(&mut Context::from_waker(Waker::noop()));
                match polled {
                    Poll::Ready(change) => source.deliver(change, manager),
                    Poll::Pending => break,
                }
                delivered += 1;
                if delivered.is_multiple_of(OBJECTS_PER_TURN) {
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    /// Waits for a change and passes it to the manager, or waits until the timeout.
    pub(super) async fn wait(&mut self, manager: &mut Manager, timeout: Option<Duration>) {
        let mut timer = timeout.map(|timeout| Box::pin(tokio::time::sleep(timeout)));
        let watches = self.sources.iter_mut().enumerate();
        let mut changes: Vec<_> =
            watches.filter_map(|(index, source)| Some((index, source.watch.as_mut()?.next()))).collect();
        let first = poll_fn(move |context| {
            for (index, change) in &mut changes {
                if let Poll::Ready(change) = change.as_mut().poll(context) {
                    return Poll::Ready(Some((*index, change)));
                }
            }
            timer.as_mut().map_or(Poll::Pending, |timer| timer.as_mut().poll(context).map(|()| None))
        });
        if let Some((index, change)) = first.await {
            self.sources[index].deliver(change, manager);
        }
    }
}

impl Source {
    fn deliver(&mut self, change: Result<Arc<Change>, StorageError>, manager: &mut Manager) {
        match change {
            Ok(change) => {
                let (before, after) = (change.before.as_deref().map(uid), change.after.as_deref().map(uid));
                if let Some(before) = before.filter(|_| before != after) {
                    manager.forget(before);
                }
                if let Some(object) = change.after.as_ref().filter(|object| !is_replica(object)) {
                    manager.observe(self.kind, object);
                }
            }
            Err(error) => {
                tracing::debug!(%error, resource = self.resource.plural, "the controllers list a resource again");
                self.watch = None;
            }
        }
    }

    /// Starts the watch and passes all objects to the manager.
    async fn list(&mut self, objects: &Objects, store: &Store, manager: &mut Manager) -> Result<(), StorageError> {
        let scope = self.scope.clone();
        let watch = objects.watch_from_now(scope.clone())?;
        let mut listed = BTreeSet::new();
        if is_in_store(objects, self.resource) {
            // Objects are parsed one at a time, because thousands of them would not fit in memory together.
            for stored in store.list(husk_store::Scope { resource: &scope.resource, namespace: None }).objects {
                listed.insert(stored.uid.to_string());
                if let Some(object) = objects.get(&self.resource.key(stored.key.namespace(), stored.key.name())).await?
                    && !is_replica(&object)
                {
                    manager.observe(self.kind, &object);
                    listed.insert(uid(&object).to_owned());
                }
                if listed.len().is_multiple_of(OBJECTS_PER_TURN) {
                    tokio::task::yield_now().await;
                }
            }
        } else {
            for object in objects.list(&scope).await?.items {
                manager.observe(self.kind, &object);
                listed.insert(uid(&object).to_owned());
            }
        }
        manager.retain(self.kind, &listed);
        self.watch = Some(watch);
        Ok(())
    }
}

/// Returns whether a resource is kept in the store, like pods, and not only in memory.
fn is_in_store(objects: &Objects, resource: &Resource) -> bool {
    std::ptr::addr_eq(objects.storage(&resource.qualified()), objects.storage(PODS.plural))
}

fn uid(object: &Value) -> &str {
    object["metadata"]["uid"].as_str().unwrap_or_default()
}
