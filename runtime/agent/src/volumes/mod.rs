//! Runs the volume controller of `husk_controllers`: reads its input from the store and the disk, and performs its
//! plans.

mod cache;
pub(crate) mod directories;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use husk_api::storage::VOLUMES_DIR;
use husk_api::{RawObject, view};
use husk_apiserver::{
    Controller, Expected, Key, NODES, Next, Object, ObjectRef, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS,
    Registry, Resource, STORAGE_CLASSES, Shared, StorageError, Update, Watches, WriteOptions, revision_of,
    run_controller,
};
use husk_controllers::Event;
use husk_controllers::volumes::{Action, Consumer, Snapshot, Step, default_class, reconcile};
use husk_node::volumes::is_claim_mounted;
use husk_util::{Backoff, SmallMap, idle, run_blocking};
use serde_json::Value;

use self::cache::Cache;
use crate::controllers::writes;

const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// Interval between checks while a deletion waits for the kubelet to unmount a claim.
const UNMOUNT_PERIOD: Duration = Duration::from_secs(1);
/// Time without changes after which the cache is dropped.
const CACHE_LIFETIME: Duration = Duration::from_secs(2);
/// Pause after a reconciliation, for each claim and volume. A reconciliation visits all of them, so the pause keeps its
/// share of the CPU constant, and lets the next one handle more changes at once.
const PAUSE_PER_OBJECT: Duration = Duration::from_micros(50);

/// The driver of the volume controller.
pub(crate) struct VolumeController {
    registry: Registry,
    data_dir: PathBuf,
    node_name: String,
    /// Whether a StorageClass has existed since the agent started.
    has_had_class: bool,
    /// The conditions of the last plan as uid and message. They are not recorded again.
    reported: BTreeSet<String>,
    /// The pods that refer to claims. Other pods cause no reconciliation.
    consumers: SmallMap<Key, Arc<Consumer>>,
    cache: Cache,
    /// Whether the last plan was empty and nothing has changed since.
    is_settled: bool,
    backoff: Backoff,
}

#[async_trait]
impl Controller for VolumeController {
    async fn start(&mut self, watches: &mut Watches) -> Result<(), StorageError> {
        self.consumers = SmallMap::default();
        self.cache = Cache::default();
        self.is_settled = false;

        for pod in watches.list(&PODS).await? {
            let pod = pod?;
            self.set_pod(&PODS.key(pod.namespace(), pod.name()), Some(&pod));
        }
        for resource in [&PERSISTENT_VOLUME_CLAIMS, &PERSISTENT_VOLUMES, &STORAGE_CLASSES, &NODES] {
            watches.add(resource)?;
        }
        // A pod that was created during the listing protects its claim too.
        watches.drain(self).await.map(drop)
    }

    fn observe(&mut self, resource: &'static Resource, update: &Update) -> bool {
        let is_relevant = match resource.kind {
            "Pod" if update.is_status_only() && !self.consumers.contains_key(&update.key) => false,
            "Pod" => self.set_pod(&update.key, update.after.as_ref()),
            // The labels decide whether a volume's node affinity matches.
            "Node" => update.before.as_ref().map(Object::labels) != update.after.as_ref().map(Object::labels),
            _ => true,
        };
        self.is_settled &= !is_relevant;
        is_relevant
    }

    async fn reconcile(&mut self, _: &mut Watches) -> Result<Next, StorageError> {
        if self.is_settled {
            self.cache = Cache::default();
            return Ok(Next::Wait(None));
        }

        self.ensure_class().await;
        let snapshot = self.snapshot().await?;
        let plan = reconcile(&snapshot, jiff::Timestamp::now());
        let count = u32::try_from(snapshot.claims.len() + snapshot.volumes.len()).unwrap_or(u32::MAX);
        self.cache.directories = (count > 0).then_some(snapshot.directories);

        let mut has_progressed = false;
        for step in &plan.steps {
            if self.perform(step).await {
                has_progressed = true;
                self.cache.record(&step.action);
            } else {
                self.cache.directories = None;
            }
        }
        self.report(&plan.conditions).await;
        idle(tokio::time::sleep(PAUSE_PER_OBJECT * count)).await;
        if has_progressed {
            return Ok(Next::Continue);
        }

        let timeout = if plan.steps.is_empty() && self.has_had_class {
            self.backoff.reset();
            self.is_settled = !plan.waits_for_unmount;
            if self.is_settled { CACHE_LIFETIME } else { UNMOUNT_PERIOD }
        } else {
            self.backoff.next_delay()
        };
        if !self.is_settled {
            self.cache = Cache::default();
        }
        Ok(Next::Wait(Some(timeout)))
    }
}

impl VolumeController {
    /// Creates the driver, and the default StorageClass if there is no class.
    pub(crate) async fn new(registry: Registry, data_dir: &Path, node_name: &str) -> Self {
        let mut controller = Self {
            registry,
            data_dir: data_dir.canonicalize().unwrap_or_else(|_| data_dir.to_owned()),
            node_name: node_name.to_owned(),
            has_had_class: false,
            reported: BTreeSet::new(),
            consumers: SmallMap::default(),
            cache: Cache::default(),
            is_settled: false,
            backoff: RETRY_DELAYS,
        };
        controller.ensure_class().await;
        controller
    }

    /// Reconciles claims and volumes for the lifetime of the agent.
    pub(crate) fn run(self) -> impl Future<Output = ()> {
        run_controller("volumes", self.registry.objects().clone(), Box::new(self))
    }

    /// Updates the summary of a pod, and returns whether it has changed.
    fn set_pod(&mut self, key: &Key, pod: Option<&Object>) -> bool {
        match pod.filter(|pod| !pod.is_replica()).and_then(Consumer::from_stored).map(Arc::new) {
            Some(consumer) => self.consumers.insert(key.clone(), consumer.clone()) != Some(consumer),
            None => self.consumers.remove(key).is_some(),
        }
    }

    async fn ensure_class(&mut self) {
        if self.has_had_class {
            return;
        }
        let created = match self.registry.objects().read_all(&STORAGE_CLASSES.scope(None)).await {
            Ok(classes) if classes.is_empty() => self.create(&STORAGE_CLASSES, &default_class()).await,
            listed => listed.map(drop),
        };
        self.has_had_class = created.is_ok();
        if let Err(error) = created {
            tracing::warn!(%error, "cannot create the default StorageClass yet");
        }
    }

    async fn snapshot(&mut self) -> Result<Snapshot, StorageError> {
        let objects = self.registry.objects();
        let node = objects.read(&NODES.key("", &self.node_name)).await?;
        let mut snapshot = Snapshot {
            consumers: self.consumers.values().cloned().collect(),
            node: node.map(|node| Shared::new(node.without_managed_fields())).unwrap_or_default(),
            ..Snapshot::default()
        };
        for (resource, listed) in [
            (&PERSISTENT_VOLUME_CLAIMS, &mut snapshot.claims),
            (&PERSISTENT_VOLUMES, &mut snapshot.volumes),
            (&STORAGE_CLASSES, &mut snapshot.classes),
        ] {
            *listed = self.cache.list(objects, resource).await?;
        }
        if snapshot.claims.is_empty() && snapshot.volumes.is_empty() {
            return Ok(snapshot);
        }
        let data_dir = self.data_dir.clone();
        let known = self.cache.directories.take();
        self.on_disk(move |root| {
            let is_deleted = |object: &Value| view::meta(object).is_terminating();
            let claims = snapshot.claims.iter().filter(|claim| is_deleted(claim)).map(|claim| view::meta(claim).uid());
            let volumes = snapshot.volumes.iter();
            let released = volumes.filter(|volume| is_deleted(volume) || husk_api::storage::is_claim_deleted(volume));
            let uids =
                claims.chain(released.map(|volume| view::PersistentVolume::new(volume).spec().claim_ref().uid()));
            let mounted = uids.filter(|uid| !uid.is_empty() && is_claim_mounted(&data_dir, uid));
            snapshot.mounted.extend(mounted.map(str::to_owned));

            let has_volume = |name: &str| snapshot.volumes.iter().any(|volume| view::meta(volume).name() == name);
            snapshot.directories = known.map_or_else(|| directories::scan(root, &has_volume), Ok)?;
            snapshot.disk_bytes = directories::disk_bytes(root)?;
            snapshot.root = root.display().to_string();
            Ok(snapshot)
        })
        .await
    }

    /// Runs blocking work on the parent of the provisioned directories.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StorageError> {
        let root = self.data_dir.join(VOLUMES_DIR);
        let work = move || work(&root).map_err(|error| format!("{}: {error}", root.display()));
        let done = run_blocking(work).await;
        done.unwrap_or_else(|error| Err(error.to_string())).map_err(StorageError::Failed)
    }

    /// Performs a step and records its event. Returns whether it succeeded.
    async fn perform(&self, step: &Step) -> bool {
        let storage = |key: &Key| self.registry.objects().storage(&key.resource);
        let (result, reason) = match step.action.clone() {
            Action::Create(object) => {
                let reason =
                    if resource_of(&step.about).kind == PODS.kind { "FailedBinding" } else { "ProvisioningFailed" };
                (self.create(resource_of(&object), &object).await, reason)
            }
            Action::Update(object) => {
                let key = key_of(&object);
                let written = storage(&key).write(&key, Expected::Revision(revision_of(&object)), object).await;
                (written.map(drop), "FailedBinding")
            }
            Action::Remove(object) => {
                let key = key_of(&object);
                (storage(&key).erase(&key, revision_of(&object)).await.map(drop), "VolumeFailedDelete")
            }
            Action::OwnDirectory { name, owner } => {
                (self.on_disk(move |root| directories::own(root, &name, &owner)).await, "ProvisioningFailed")
            }
            Action::DisownDirectory(name) => {
                (self.on_disk(move |root| directories::disown(root, &name)).await, "VolumeFailedDelete")
            }
            Action::RemoveDirectory(name) => {
                (self.on_disk(move |root| directories::remove(root, &name)).await, "VolumeFailedDelete")
            }
        };
        let event = match &result {
            Ok(()) => step.event.clone(),
            // The conflicting change causes another reconciliation.
            Err(StorageError::Conflict) => None,
            Err(error) => Some(Event { is_warning: true, reason, message: error.to_string() }),
        };
        if let Some(event) = event {
            self.record(&step.about, &event).await;
        }
        result.is_ok()
    }

    async fn create(&self, resource: &'static Resource, object: &Value) -> Result<(), StorageError> {
        let namespace = view::meta(object).namespace();
        let (target, object) =
            (ObjectRef::new(resource, namespace, ""), RawObject { value: object.clone(), repeated: Vec::new() });
        let created = self.registry.create_object(target, object, &WriteOptions::default()).await;
        created.map(drop).map_err(|error| StorageError::Failed(error.to_string()))
    }

    /// Records the conditions that the previous plan did not have.
    async fn report(&mut self, conditions: &[(Shared, Event)]) {
        let previous = std::mem::take(&mut self.reported);
        for (object, event) in conditions {
            let key = format!("{} {}", view::meta(object).uid(), event.message);
            if !previous.contains(&key) {
                self.record(object, event).await;
            }
            self.reported.insert(key);
        }
    }

    async fn record(&self, about: &Value, event: &Event) {
        let kind = resource_of(about).kind;
        if event.is_warning {
            tracing::warn!(kind, name = view::meta(about).name(), "{}", event.message);
        }
        writes::record_about(&self.registry, &self.node_name, kind, about, event).await;
    }
}

fn resource_of(object: &Value) -> &'static Resource {
    match view::Object::new(object).kind() {
        "Pod" => &PODS,
        "PersistentVolume" => &PERSISTENT_VOLUMES,
        _ => &PERSISTENT_VOLUME_CLAIMS,
    }
}

fn key_of(object: &Value) -> Key {
    let meta = view::meta(object);
    resource_of(object).key(meta.namespace(), meta.name())
}
