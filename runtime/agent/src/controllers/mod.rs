//! Runs the workload controllers and the garbage collector of `husk_controllers`. The objects of a joined cluster are
//! left out, because their owners and controllers are in the cluster.

mod hand_over;
mod kinds;
mod migration;
mod pass;
#[cfg(test)]
mod tests;
mod unknown_time;
pub(crate) mod writes;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use async_trait::async_trait;
use husk_apiserver::{
    Controller, Next, Object, Registry, Resource, Shared, StorageError, Update, Watches, run_controller,
};
use husk_controllers::{Event, Failure, Manager, Now, Plan, Target, Task, Write};
use husk_store::{ObjectKey, Store};
use husk_util::progress;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::task::coop::consume_budget;
use tokio::time::Instant;

use self::hand_over::HandOvers;
use self::pass::Pass;
use crate::state::wear::Wear;
use crate::trials::Preparer;

/// Maximum number of decoded inputs that a pass keeps. It covers a Deployment with the default history.
const MAX_DECODED: usize = 16;

/// The driver of the manager.
struct Workloads {
    registry: Registry,
    store: Arc<Store>,
    node_name: String,
    manager: Manager,
    pass: Pass,
    hand_overs: HandOvers,
    /// The latest inputs of this pass, each with its revision.
    decoded: VecDeque<(Target, u64, Shared)>,
    started: Instant,
}

/// Runs the controllers until the future is dropped. The statuses of restored pods must have been published, because a
/// finished pod without a status would count as active.
pub(crate) fn run(
    registry: Registry,
    store: Arc<Store>,
    wear: Wear,
    node_name: String,
    preparer: Preparer,
) -> impl Future<Output = ()> {
    run_controller(
        "workloads",
        registry.objects().clone(),
        Box::new(Workloads::new(registry, store, wear, node_name, preparer)),
    )
}

#[async_trait]
impl Controller for Workloads {
    async fn start(&mut self, watches: &mut Watches) -> Result<(), StorageError> {
        let objects = self.registry.objects();
        migration::complete(objects, &kinds::served(objects)).await?;
        self.hand_overs.clear();

        for (resource, kind) in Vec::from_iter(kinds::watched()) {
            let mut listed = BTreeSet::new();
            for object in watches.list(resource).await? {
                let object = object?;
                listed.insert(object.uid().to_owned());
                if !object.is_replica() {
                    self.manager.observe_stored(kind, &object);
                }

                progress();
                consume_budget().await;
            }
            self.manager.retain(kind, &listed);
        }
        Ok(())
    }

    fn observe(&mut self, resource: &'static Resource, update: &Update) -> bool {
        let before = update.before.as_ref().map(Object::uid);
        if let Some(before) = before.filter(|_| before != update.after.as_ref().map(Object::uid)) {
            self.manager.forget(before);
            self.hand_overs.forget(before);
        }

        if let Some(object) = &update.after
            && !(update.is_status_only() && self.manager.skip_status(object))
            && !object.is_replica()
            && let Some(kind) = kinds::kind(resource)
        {
            self.manager.observe_stored(kind, object);
        }
        true
    }

    async fn reconcile(&mut self, watches: &mut Watches) -> Result<Next, StorageError> {
        let task = self.manager.next_task(self.now());
        if let Some(task) = &task {
            self.perform(task, watches).await?;
            if !self.pass.is_full() {
                return Ok(Next::Continue);
            }
        }

        self.decoded.clear();
        let retry = self.pass.commit().await;
        let timeout = self.manager.next_wake(self.now()).into_iter().chain(retry).min();
        Ok(if task.is_some() { Next::Continue } else { Next::Wait(timeout) })
    }
}

impl Workloads {
    fn new(registry: Registry, store: Arc<Store>, wear: Wear, node_name: String, preparer: Preparer) -> Self {
        let manager = Manager::new(kinds::served(registry.objects()));
        let pass = Pass::new(store.clone(), wear);
        Self {
            registry,
            store,
            node_name,
            manager,
            pass,
            hand_overs: HandOvers::new(preparer),
            decoded: VecDeque::new(),
            started: Instant::now(),
        }
    }

    fn now(&self) -> Now {
        Now { wall: Timestamp::now(), uptime: self.started.elapsed() }
    }

    /// Plans a task and performs its writes. Fails after them if a watch has failed meanwhile.
    async fn perform(&mut self, task: &Task, watches: &mut Watches) -> Result<(), StorageError> {
        let plan = match self.plan(task).await {
            Ok(plan) => plan,
            Err(error) => {
                // Without all its inputs, a controller could duplicate or delete objects.
                tracing::error!(%error, object = task.target.name, "cannot read the inputs of a controller");
                let failure = Failure { is_conflict: false, message: error.to_string() };
                self.manager.finish(task, &Plan::default(), Some((None, &failure)), self.now());
                return Ok(());
            }
        };
        self.pass.add(task, &plan);

        let mut watched = Ok(());
        let mut events = plan.events.as_slice();
        for write in &plan.writes {
            let result = match self.check_deletion(write) {
                Ok(()) => self.pass.write(&self.registry, task, write).await,
                Err(failure) => Err(failure),
            };
            let event = task.event_for_name(write, result.as_ref().map(Object::name));
            self.record(task, event.as_slice()).await;
            if let Err(failure) = result {
                tracing::debug!(error = failure.message, object = task.target.name, "a controller's write failed");
                self.manager.finish(task, &plan, Some((Some(write), &failure)), self.now());
                return watched;
            }

            // Once the status is stored, no later plan repeats these events, so a failed write must not drop them.
            if matches!(write, Write::Status { target, .. } if target.uid == task.target.uid) {
                self.record(task, std::mem::take(&mut events)).await;
            }
            // The store keeps only a short history, which a long plan would exceed.
            if watched.is_ok() {
                watched = watches.drain(self).await.map(drop);
            }
            tokio::task::yield_now().await;
        }

        self.record(task, events).await;
        self.manager.finish(task, &plan, None, self.now());
        watched
    }

    async fn record(&mut self, task: &Task, events: &[Event]) {
        for event in events {
            writes::record(&self.registry, &self.node_name, &task.target, event).await;
        }
    }

    /// Postpones the deletion of data while the store is incomplete, because its owner may only be unreadable.
    fn check_deletion(&self, write: &Write) -> Result<(), Failure> {
        if let Write::Delete { target, .. } = write
            && matches!(target.kind.name, "ConfigMap" | "PersistentVolume" | "PersistentVolumeClaim" | "Secret")
            && self.store.is_incomplete()
        {
            let message = "a part of the node's state is unreadable; see the Node's condition StateLost".into();
            return Err(Failure { is_conflict: false, message });
        }
        Ok(())
    }

    /// Returns a placeholder for a Secret that is stored but cannot be decrypted. The garbage collector would otherwise
    /// delete the objects that it owns.
    fn locked_secret(&self, target: &Target) -> Option<Arc<Value>> {
        let locked = (target.kind.name == "Secret").then(|| self.store.locked_secrets())??;
        let is_locked = locked.objects.contains(&ObjectKey::new("secrets", &target.namespace, &target.name));
        is_locked.then(|| Arc::new(json!({"metadata": {"uid": &*target.uid}})))
    }

    /// Returns the fields of an object that a task can read.
    fn decode(&mut self, target: &Target, object: &Object) -> Shared {
        // Only the garbage collector reads these kinds.
        if matches!(target.kind.name, "ConfigMap" | "Pod" | "Secret") {
            return object.metadata_only().without_managed_fields().into();
        }

        let position = self.decoded.iter().position(|(known, ..)| known == target);
        let known = position.and_then(|position| self.decoded.remove(position));
        let decoded = match known {
            Some((_, revision, decoded)) if revision == object.revision() => decoded,
            _ => Shared::new(object.without_managed_fields()),
        };

        self.decoded.push_front((target.clone(), object.revision(), decoded.clone()));
        self.decoded.truncate(MAX_DECODED);
        decoded
    }

    async fn plan(&mut self, task: &Task) -> Result<Plan, StorageError> {
        let mut loaded = Vec::new();
        for target in &task.reads {
            if let Some(resource) = kinds::resource(target.kind) {
                let key = resource.key(&target.namespace, &target.name);
                let object = self.registry.objects().storage(&key.resource).read_summary(&key).await?;
                loaded.extend(object.map(|object| self.decode(target, &object)).or_else(|| self.locked_secret(target)));
            }
        }
        let loaded: Vec<&Value> = loaded.iter().map(Arc::as_ref).collect();
        if unknown_time::needs_time(&task.target, &loaded) && husk_node::host::time::status().is_awaited() {
            return Ok(unknown_time::waiting_plan(self.now().wall));
        }

        let mut plan = self.manager.plan(task, &loaded, self.now());
        self.hand_overs.postpone(self.registry.objects(), task, &mut plan).await?;
        Ok(plan)
    }
}
