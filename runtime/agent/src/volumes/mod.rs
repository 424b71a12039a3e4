//! Runs the volume controller of `husk_controllers`: reads its input from the store and the disk, and performs its
//! plans.

mod cache;
pub(crate) mod directories;
mod watches;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use husk_api::RawObject;
use husk_api::storage::VOLUMES_DIR;
use husk_apiserver::{
    Expected, Key, NODES, ObjectRef, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, Registry, Resource, STORAGE_CLASSES,
    Shared, StorageError, WriteOptions, revision_of,
};
use husk_controllers::Event;
use husk_controllers::volumes::{Action, Consumer, Snapshot, Step, default_class, reconcile};
use husk_core::event::EventKind;
use husk_node::volumes::is_claim_mounted;
use husk_store::Store;
use husk_util::internal::{RestartableLoop, idle, run_blocking};
use serde_json::Value;

use self::cache::Cache;
use self::watches::Watches;

/// Delay before the first retry after a failure. It doubles with each further failure.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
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
    store: Arc<Store>,
    data_dir: PathBuf,
    node_name: String,
    /// Whether a StorageClass has existed since the agent started.
    has_had_class: bool,
    /// The conditions of the last plan as uid and message. They are not recorded again.
    reported: BTreeSet<(String, String)>,
    retry_delay: Duration,
}

impl VolumeController {
    /// Creates the driver, and the default StorageClass if there is no class.
    pub(crate) async fn new(registry: Registry, store: Arc<Store>, data_dir: &Path, node_name: &str) -> Self {
        let mut controller = Self {
            registry,
            store,
            data_dir: data_dir.canonicalize().unwrap_or_else(|_| data_dir.to_owned()),
            node_name: node_name.to_owned(),
            has_had_class: false,
            reported: BTreeSet::new(),
            retry_delay: MIN_RETRY_DELAY,
        };
        controller.ensure_class().await;
        controller
    }

    /// Reconciles claims and volumes for the lifetime of the agent.
    pub(crate) async fn run(mut self) {
        let mut supervised = RestartableLoop::new("volumes");
        while supervised.run(self.follow_with_retries()).await.is_none() {}
    }

    async fn follow_with_retries(&mut self) {
        loop {
            let Err(error) = self.follow().await;
            if matches!(error, StorageError::Expired { .. }) {
                tokio::task::yield_now().await;
            } else {
                tracing::warn!(%error, "restarting the volume controller");
                idle(tokio::time::sleep(self.next_retry_delay())).await;
            }
        }
    }

    async fn follow(&mut self) -> Result<std::convert::Infallible, StorageError> {
        let mut watches = Watches::start(self.registry.objects()).await?;
        let mut cache = Cache::default();
        loop {
            watches.drain().await?;
            self.ensure_class().await;
            let consumers = watches.consumers();
            let snapshot = self.snapshot(consumers, &mut cache).await?;
            let plan = reconcile(&snapshot, jiff::Timestamp::now());
            let count = u32::try_from(snapshot.claims.len() + snapshot.volumes.len()).unwrap_or(u32::MAX);
            cache.directories = (count > 0).then(|| snapshot.directories.clone());
            drop(snapshot);

            let mut completed = 0;
            for step in &plan.steps {
                if self.perform(step).await {
                    completed += 1;
                    cache.record(&step.action);
                } else {
                    cache.directories = None;
                }
            }
            self.report(&plan.conditions).await;
            idle(tokio::time::sleep(PAUSE_PER_OBJECT * count)).await;
            if completed > 0 {
                continue;
            }
            let timeout = if plan.steps.is_empty() && self.has_had_class {
                self.retry_delay = MIN_RETRY_DELAY;
                plan.waits_for_unmount.then_some(UNMOUNT_PERIOD)
            } else {
                Some(self.next_retry_delay())
            };
            if timeout.is_none()
                && let Ok(changed) = tokio::time::timeout(CACHE_LIFETIME, idle(watches.changed())).await
            {
                changed?;
                continue;
            }

            cache = Cache::default();
            match timeout {
                Some(timeout) => tokio::time::timeout(timeout, idle(watches.changed())).await.unwrap_or(Ok(()))?,
                None => idle(watches.changed()).await?,
            }
        }
    }

    fn next_retry_delay(&mut self) -> Duration {
        let doubled = (self.retry_delay * 2).min(MAX_RETRY_DELAY);
        std::mem::replace(&mut self.retry_delay, doubled)
    }

    async fn ensure_class(&mut self) {
        if self.has_had_class {
            return;
        }
        let created = match self.list(&STORAGE_CLASSES).await {
            Ok(classes) if classes.is_empty() => self.create(&STORAGE_CLASSES, &default_class()).await,
            listed => listed.map(drop),
        };
        self.has_had_class = created.is_ok();
        if let Err(error) = created {
            tracing::warn!(%error, "cannot create the default StorageClass yet");
        }
    }

    async fn list(&self, resource: &Resource) -> Result<Vec<Shared>, StorageError> {
        Ok(self.registry.objects().list(&resource.scope(None)).await?.items)
    }

    async fn snapshot(&self, consumers: Vec<Arc<Consumer>>, cache: &mut Cache) -> Result<Snapshot, StorageError> {
        let mut snapshot = Snapshot {
            claims: cache.list(&self.store, &PERSISTENT_VOLUME_CLAIMS),
            volumes: cache.list(&self.store, &PERSISTENT_VOLUMES),
            classes: cache.list(&self.store, &STORAGE_CLASSES),
            consumers,
            node: self.registry.objects().get(&NODES.key("", &self.node_name)).await?.unwrap_or_default(),
            ..Snapshot::default()
        };
        if snapshot.claims.is_empty() && snapshot.volumes.is_empty() {
            return Ok(snapshot);
        }
        let data_dir = self.data_dir.clone();
        let known = cache.directories.take();
        self.on_disk(move |root| {
            let is_deleted = |object: &Value| !object["metadata"]["deletionTimestamp"].is_null();
            let claims = snapshot.claims.iter().filter(|claim| is_deleted(claim)).map(|claim| &claim["metadata"]);
            let volumes = snapshot.volumes.iter();
            let released = volumes.filter(|volume| is_deleted(volume) || husk_api::storage::is_claim_deleted(volume));
            let deleted = claims.chain(released.map(|volume| &volume["spec"]["claimRef"]));
            let uids = deleted.filter_map(|claim| claim["uid"].as_str());
            snapshot.mounted = uids.filter(|uid| is_claim_mounted(&data_dir, uid)).map(str::to_owned).collect();
            let has_volume = |name: &str| snapshot.volumes.iter().any(|volume| volume["metadata"]["name"] == name);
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
                let reason = if step.about["kind"] == "Pod" { "FailedBinding" } else { "ProvisioningFailed" };
                (self.create(resource_of(&object), &object).await, reason)
            }
            Action::Update(object) => {
                let key = key_of(resource_of(&object), &object);
                let written = storage(&key).put(&key, Expected::Revision(revision_of(&object)), object).await;
                (written.map(drop), "FailedBinding")
            }
            Action::Remove(object) => {
                let key = key_of(resource_of(&object), &object);
                (storage(&key).delete(&key, revision_of(&object)).await.map(drop), "VolumeFailedDelete")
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
        let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
        let (target, object) =
            (ObjectRef::new(resource, namespace, ""), RawObject { value: object.clone(), repeated: Vec::new() });
        let created = self.registry.create(target, object, &WriteOptions::default()).await;
        created.map(drop).map_err(|error| StorageError::Failed(error.to_string()))
    }

    /// Records the conditions that the previous plan did not have.
    async fn report(&mut self, conditions: &[(Shared, Event)]) {
        let previous = std::mem::take(&mut self.reported);
        for (object, event) in conditions {
            let key = (object["metadata"]["uid"].to_string(), event.message.clone());
            if !previous.contains(&key) {
                self.record(object, event).await;
            }
            self.reported.insert(key);
        }
    }

    async fn record(&self, about: &Value, Event { is_warning, reason, message }: &Event) {
        let kind = if about["kind"] == "Pod" { "Pod" } else { resource_of(about).kind };
        if *is_warning {
            tracing::warn!(kind, name = about["metadata"]["name"].as_str(), "{message}");
        }
        let level = if *is_warning { EventKind::Warning } else { EventKind::Normal };
        let recorded = self.registry.objects().record_about(kind, about, &self.node_name, level, reason, message);
        if let Err(error) = recorded.await {
            tracing::warn!(%error, reason, "cannot record an event of a volume");
        }
    }
}

fn resource_of(object: &Value) -> &'static Resource {
    if object["kind"] == PERSISTENT_VOLUMES.kind { &PERSISTENT_VOLUMES } else { &PERSISTENT_VOLUME_CLAIMS }
}

fn key_of(resource: &Resource, object: &Value) -> Key {
    let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
    resource.key(text("namespace"), text("name"))
}
