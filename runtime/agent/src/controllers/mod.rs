//! The loop that runs the workload controllers and the garbage collector of `husk_controllers`.

mod budget;
mod migration;
mod unknown_time;
mod watches;
mod writes;

use std::sync::Arc;

use husk_apiserver::{Registry, StorageError};
use husk_controllers::{Event, Failure, Manager, Now, Plan, Target, Task, Write};
use husk_store::{ObjectKey, Store};
use husk_util::internal::{idle, progress};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::Instant;

use self::watches::{Watches, resource};
use crate::state::wear::Wear;

/// The state of the loop.
struct Controllers {
    registry: Registry,
    store: Arc<Store>,
    wear: Wear,
    node_name: String,
    manager: Manager,
    watches: Watches,
    started: Instant,
}

/// Runs the controllers until the future is dropped. The statuses of restored pods must have been published, because a
/// finished pod without a status would count as active.
pub(crate) async fn run(registry: Registry, store: Arc<Store>, wear: Wear, node_name: String) {
    let watches = Watches::new(registry.objects().clone(), store.clone());
    migration::complete(registry.objects(), &store, &watches.served()).await;
    let manager = Manager::new(watches.served());
    let mut controllers = Controllers { registry, store, wear, node_name, manager, watches, started: Instant::now() };
    loop {
        progress();
        controllers.watches.catch_up(&mut controllers.manager).await;
        match controllers.manager.next_task(controllers.now()) {
            Some(task) => controllers.perform(&task).await,
            None => {
                let timeout = controllers.manager.next_wake(controllers.now());
                idle(controllers.watches.wait(&mut controllers.manager, timeout)).await;
            }
        }
    }
}

impl Controllers {
    fn now(&self) -> Now {
        Now { wall: Timestamp::now(), uptime: self.started.elapsed() }
    }

    /// Plans a task and performs its writes.
    async fn perform(&mut self, task: &Task) {
        tokio::task::yield_now().await;
        let plan = match self.plan(task).await {
            Ok(plan) => plan,
            Err(error) => {
                // Without all its inputs, a controller could duplicate or delete objects.
                tracing::error!(%error, object = task.target.name, "cannot read the inputs of a controller");
                let failure = Failure { is_conflict: false, message: error.to_string() };
                return self.manager.finish(task, &Plan::default(), Some((None, &failure)), self.now());
            }
        };
        let mut events = plan.events.as_slice();
        for write in &plan.writes {
            let result = match self.check_deletion(write) {
                Ok(()) => budget::perform(&self.registry, &self.wear, task, write).await,
                Err(failure) => Err(failure),
            };
            if let Some(event) = task.event(write, result.as_deref()) {
                writes::record(&self.registry, &self.node_name, &task.target, &event).await;
            }
            if let Err(failure) = result {
                tracing::debug!(error = failure.message, object = task.target.name, "a controller's write failed");
                return self.manager.finish(task, &plan, Some((Some(write), &failure)), self.now());
            }
            // Once the status is stored, no later plan repeats these events, so a failed write must not drop them.
            if matches!(write, Write::Status { target, .. } if target.uid == task.target.uid) {
                self.record(task, std::mem::take(&mut events)).await;
            }
            // The store keeps only a short history, which a long plan would exceed.
            self.watches.catch_up(&mut self.manager).await;
            tokio::task::yield_now().await;
        }
        self.record(task, events).await;
        self.manager.finish(task, &plan, None, self.now());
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
            && husk_store::internal::is_incomplete(&self.store)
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

    async fn plan(&mut self, task: &Task) -> Result<Plan, StorageError> {
        let mut loaded = Vec::new();
        for target in &task.reads {
            if let Some(resource) = resource(target.kind) {
                let object = self.registry.objects().get(&resource.key(&target.namespace, &target.name)).await?;
                loaded.extend(object.or_else(|| self.locked_secret(target)));
            }
        }
        let loaded: Vec<&Value> = loaded.iter().map(Arc::as_ref).collect();
        if unknown_time::needs_time(&task.target, &loaded) && husk_node::host::time::status().is_awaited() {
            return Ok(unknown_time::waiting_plan(self.now().wall));
        }
        Ok(self.manager.plan(task, &loaded, self.now()))
    }
}
