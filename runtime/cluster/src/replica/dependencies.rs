//! Keeps the copies of the objects that the cluster's pods refer to up to date, with one task per object.
//!
//! A node may read such an object only by name, and only while one of its pods refers to it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use husk_api::view;
use husk_apiserver::BoxFuture;
use husk_util::SmallMap;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::Instant;

use super::copies::{self, CopyKind};
use super::references::Reference;
use super::token;
use crate::backoff::{pause, sleep_until};
use crate::context::{Context, Task, log_failure};
use crate::json::{Name, collection_path, object_path, pick};
use crate::{Backoff, Error, WatchEvent, encode, jitter};

/// Number of failures that are not reported, because the Node authorizer learns of a new pod with a delay.
const TOLERATED_FAILURES: u32 = 3;
/// Time after a failure at which a watch that has resumed without an event is confirmed by a list.
const CONFIRM_AFTER: Duration = Duration::from_secs(60);
/// Interval at which an object that is not watched is read again, like the TTL of a kubelet's cache.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
const METERED_POLL_INTERVAL: Duration = Duration::from_secs(1800);

/// Whether a pod's references are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    /// Each object is stored, or is known not to exist.
    Ready,
    Pending,
    /// An object cannot be read, for the given reason.
    Failed(String),
}

/// The tasks and their progress.
#[derive(Default)]
pub(super) struct Dependencies {
    tasks: SmallMap<Reference, Task>,
    /// The references that are ready or have failed.
    pub(super) states: watch::Sender<SmallMap<Reference, Readiness>>,
}

/// The handle through which a task reports whether its object is stored.
#[derive(Clone)]
pub(crate) struct Progress {
    reference: Reference,
    states: watch::Sender<SmallMap<Reference, Readiness>>,
    failures: u32,
}

impl Dependencies {
    /// Starts and stops tasks, so that there is one for each wanted reference. Returns whether any was stopped.
    pub(super) fn set(&mut self, context: &Arc<Context>, wanted: BTreeSet<Reference>) -> bool {
        let before = self.tasks.len();
        self.tasks.retain(|reference, _| wanted.contains(reference));
        let has_stopped = self.tasks.len() < before;
        self.states.send_if_modified(|states| {
            states.retain(|reference, _| self.tasks.contains_key(reference));
            false
        });
        for reference in wanted {
            self.tasks.get_or_insert_with(reference.clone(), || {
                let progress = Progress { reference, states: self.states.clone(), failures: 0 };
                Task::spawn("cluster-reference", context, move |context| maintain(context, progress.clone()))
            });
        }
        has_stopped
    }

    /// Returns the references that have a task.
    pub(super) fn wanted(&self) -> impl Iterator<Item = &Reference> {
        self.tasks.keys()
    }

    /// Returns the combined state of a pod's references.
    pub(super) fn readiness(&self, references: &BTreeSet<Reference>) -> Readiness {
        let (states, mut combined) = (self.states.borrow(), Readiness::Ready);
        for reference in references {
            match states.get(reference) {
                Some(Readiness::Ready) => {}
                Some(failed @ Readiness::Failed(_)) => return failed.clone(),
                Some(Readiness::Pending) | None => combined = Readiness::Pending,
            }
        }
        combined
    }
}

impl Progress {
    pub(crate) fn ready(&mut self) {
        self.failures = 0;
        self.set(Readiness::Ready);
    }

    /// Records that `action` has failed. A copy that was stored earlier stays in use.
    pub(crate) fn failed(&mut self, action: &str, error: &Error) {
        self.failures = self.failures.saturating_add(u32::from(!error.is_transient()));
        if self.failures == TOLERATED_FAILURES + 1 && !error.is_transient() {
            log_failure(action, error);
            self.set(Readiness::Failed(format!("cannot {action}: {error}")));
        }
    }

    fn set(&self, state: Readiness) {
        self.states.send_if_modified(|states| states.insert(self.reference.clone(), state.clone()) != Some(state));
    }
}

/// Returns the loop that stores the object of one reference.
fn maintain(context: Arc<Context>, progress: Progress) -> BoxFuture<()> {
    match progress.reference.clone() {
        Reference::Token(request) => Box::pin(token::maintain(context, request, progress)),
        Reference::Claim(name, _) => Box::pin(fetch_claim(context, name, progress)),
        Reference::Object(kind, name) => Box::pin(follow(context, kind, name, progress)),
    }
}

/// Watches or polls a ConfigMap or a Secret.
async fn follow(context: Arc<Context>, kind: CopyKind, name: Name, mut progress: Progress) {
    let plural = kind.visible_resource().unwrap_or_default();
    let mut watcher = context.watcher(&collection_path(plural, &name.0), &format!("metadata.name={}", name.1));
    // Whether the copy is known to be current. After an outage, a new pod must not start with the data from before it.
    let (mut is_current, mut confirm_at) = (false, None);
    let (mut permit, mut connections) = (None, context.client.connections());
    let interval = if context.config.is_metered() { METERED_POLL_INTERVAL } else { POLL_INTERVAL };
    loop {
        // After a list, the watcher opens its stream only when it is polled again.
        if is_current && permit.is_none() {
            tokio::select! {
                biased;
                acquired = context.watches.acquire() => permit = acquired.ok(),
                _ = connections.changed() => {
                    is_current = false;
                    progress.set(Readiness::Pending);
                }
                () = pause(jitter(interval, 0.25)) => {}
            }
            if permit.is_none() {
                watcher.relist();
            }
        }
        let event = tokio::select! {
            event = watcher.next() => event,
            () = sleep_until(confirm_at.take()) => {
                watcher.relist();
                continue;
            }
        };
        connections.mark_unchanged();
        let copy = match event {
            WatchEvent::Listed(objects) => objects.first().map(copies::copy_of),
            WatchEvent::Applied(object) => Some(copies::copy_of(&object)),
            WatchEvent::Deleted(_) => None,
            WatchEvent::Failed(error) => {
                if std::mem::take(&mut is_current) {
                    progress.set(Readiness::Pending);
                }
                confirm_at = Some(Instant::now() + CONFIRM_AFTER + error.retry_after().unwrap_or_default());
                progress.failed(&format!("read {plural} {}/{}", name.0, name.1), &error);
                continue;
            }
        };
        copies::set_eventually(context.objects(), kind, &name, copy.as_ref()).await;
        is_current = true;
        progress.ready();
    }
}

/// Fetches a claim and its volume, which a node cannot watch, once the two are bound.
async fn fetch_claim(context: Arc<Context>, name: Name, mut progress: Progress) {
    let mut backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(120));
    loop {
        match bound_claim(&context, &name).await {
            Ok(copy) => {
                copies::set_eventually(context.objects(), CopyKind::Claim, &name, Some(&copy)).await;
                return progress.ready();
            }
            Err(error) => {
                progress.failed(&format!("use persistentvolumeclaim {}/{}", name.0, name.1), &error);
                pause(backoff.delay_after(&error)).await;
            }
        }
    }
}

async fn bound_claim(context: &Context, name: &Name) -> Result<Value, Error> {
    let claim = context.client.get(&object_path("persistentvolumeclaims", name)).await?;
    let fields = view::PersistentVolumeClaim::new(&claim);
    let volume_name = fields.spec().volume_name();
    if volume_name.is_empty() || fields.status().phase() != "Bound" {
        return Err(Error::Invalid("PVC is not bound".into()));
    }
    let volume = context.client.get(&format!("/api/v1/persistentvolumes/{}", encode(volume_name))).await?;
    let mut copy = copies::empty_copy(name);
    for (field, object) in [("claim", &claim), ("volume", &volume)] {
        // Without its annotations, a volume cannot pass for one that the node has provisioned.
        copy[field] = pick(object, &["spec"]);
        copy[field]["metadata"] = pick(&object["metadata"], &["name", "namespace", "uid", "ownerReferences"]);
    }
    Ok(copy)
}
