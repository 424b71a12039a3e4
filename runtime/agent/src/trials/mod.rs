//! Keeps the last good version of each workload that asks for a trial, and returns to it if a new version fails.
//!
//! The loop uses only the node's store, so it works offline. The rules in [`machine`] are the same for every source of pods,
//! and each of their decisions is one write to the workload's record. Everything after it follows from the record, and so
//! resumes after a power cut:
//!
//! | Source | Start of an earlier version |
//! |---|---|
//! | A cluster | The failed replica is exchanged for a held one. |
//! | The node's controllers | The failed pods are deleted, and `creation` substitutes their replacements. |
//! | A manifest or a bundle | The source of static pods substitutes the pod from [`Substitutes`]. |
//!
//! The pods of a manifest or a bundle take part only until the next release, and only if they had a record before.

#[cfg(feature = "controllers")]
pub(crate) mod creation;
mod enforcement;
mod evidence;
mod governed;
mod kept;
mod machine;
mod observation;
mod preparation;
mod record;
mod subject;
#[cfg(test)]
mod tests;
mod workload;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;
use husk_api::trial::{Kept, RECORDS, STATIC_HASH};
use husk_api::{trial, view};
use husk_apiserver::{Key, Object, Objects, PODS, Registry, Scope, StorageError, Update};
use husk_images::ImageStore;
use husk_node::{Finding, Kubelet};
use husk_store::Store;
use husk_util::{Backoff, RestartableLoop, idle, progress};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

pub(crate) use self::enforcement::{delete, show};
pub(crate) use self::evidence::logs;
pub(crate) use self::governed::{Governed, OwnRecord, subject_of};
use self::machine::millis;
pub(crate) use self::observation::{Activity, Observation};
pub(crate) use self::preparation::{Preparation, Preparer, Stage, kubelet_preparer};
pub(crate) use self::record::key as record_key;
use self::subject::takes_part;
use self::workload::{FORGET_AFTER_MS, Workload};
use crate::health::Health;

/// Maximum number of stopped pods without a trial that are remembered.
const MAX_STOPPED: usize = 16;
/// Maximum number of changes of pods that are observed before a pass.
const MAX_BATCH: usize = 1024;
const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));

/// The part of the trials that the source of static pods carries out.
pub(crate) struct Substitutes {
    /// A JSON object with the pods that run in place of failed static pods, by the content digests of those.
    pub(crate) pods: watch::Receiver<Value>,
    pub(crate) preparer: Preparer,
}

/// The parts of the agent that trials use.
struct Services {
    registry: Registry,
    node: Arc<Kubelet>,
    images: ImageStore,
    preparer: Preparer,
    findings: watch::Receiver<Vec<Finding>>,
}

/// The loop that runs all trials.
pub(crate) struct Trials {
    services: Services,
    store: Arc<Store>,
    /// Notified when a ConfigMap or a Secret may have changed.
    references: watch::Receiver<u64>,
    substitutes: watch::Sender<Value>,
    /// The workloads that belong to releases, which set this.
    pub(crate) governed: watch::Sender<Governed>,
    workloads: Vec<Workload>,
    /// Pods that were ready until the given time. The rollout that first asks for a trial returns to one of them.
    stopped: VecDeque<(u64, Object)>,
    health: Arc<Health>,
    started: Instant,
    backoff: Backoff,
}

impl Trials {
    pub(crate) fn new(
        registry: Registry,
        store: Arc<Store>,
        node: Arc<Kubelet>,
        references: watch::Receiver<u64>,
        data_dir: PathBuf,
        preparer: Preparer,
        health: Arc<Health>,
    ) -> Self {
        let findings = node.findings();
        let trials = Self {
            services: Services { registry, node, images: ImageStore::of(&data_dir), preparer, findings },
            store,
            references,
            substitutes: watch::Sender::default(),
            governed: watch::Sender::default(),
            workloads: Vec::new(),
            stopped: VecDeque::new(),
            health,
            started: Instant::now(),
            backoff: RETRY_DELAYS,
        };

        // A static pod that has failed must not start again with the agent.
        trials.publish_substitutes();
        trials
    }

    pub(crate) fn substitutes(&self) -> Substitutes {
        Substitutes { pods: self.substitutes.subscribe(), preparer: self.services.preparer.clone() }
    }

    /// Runs for the lifetime of the agent.
    pub(crate) async fn run(mut self) {
        let mut supervised = RestartableLoop::new("trials");
        loop {
            supervised.run(self.follow_or_back_off()).await;
        }
    }

    async fn follow_or_back_off(&mut self) {
        match self.follow().await {
            Ok(()) | Err(StorageError::Conflict | StorageError::Expired { .. }) => {}
            Err(error) => tracing::warn!(%error, "cannot update the trials of pods; retrying"),
        }
        idle(sleep(self.backoff.next_delay())).await;
    }

    async fn follow(&mut self) -> Result<(), StorageError> {
        let objects = self.services.registry.objects().clone();
        let mut pods = objects.watch_from_now(PODS.scope(None))?;
        let mut records = objects.watch_from_now(records())?;
        let mut preparations = self.services.preparer.entries.subscribe();
        let mut governed = self.governed.subscribe();

        loop {
            let wake = Box::pin(self.pass()).await?.map(|wake| self.started + Duration::from_millis(wake));
            self.backoff.reset();
            tokio::task::yield_now().await;

            let mut is_due = false;
            while !is_due {
                let is_active = !self.workloads.is_empty();
                is_due = tokio::select! {
                    change = idle(pods.next_update()) => self.observe(&change?),
                    change = records.next_key() => change.map(|_| true)?,
                    Ok(()) = self.references.changed(), if is_active => true,
                    Ok(()) = self.services.findings.changed(), if is_active => true,
                    Ok(()) = preparations.changed() => true,
                    Ok(()) = governed.changed(), if is_active => true,
                    () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => true,
                };
            }
            for _ in 0..MAX_BATCH {
                let Some(change) = pods.next_update().now_or_never() else { break };
                self.observe(&change?);
            }
        }
    }

    /// Returns whether the change of a pod concerns a trial.
    fn observe(&mut self, change: &Update) -> bool {
        let Some(pod) = change.after.as_ref().or(change.before.as_ref()) else { return false };
        let Some(key) = record::key(pod.meta(), pod.pod_spec()) else { return false };
        if self.own_record(pod).is_some() {
            return false;
        } else if takes_part(pod) {
            return true;
        }

        let serves = |pod: &Object| !pod.is_terminating() && trial::is_ready(pod.pod_status());
        if !change.after.as_ref().is_some_and(serves)
            && let Some(before) = change.before.as_ref().filter(|before| serves(before))
        {
            self.stopped.truncate(MAX_STOPPED - 1);
            self.stopped.push_front((millis(self.started.elapsed()), before.clone()));
        }
        self.workloads.iter().any(|workload| workload.key == key)
    }

    /// Returns the fate of a pod's record, if a release decides the pod's version.
    fn own_record(&self, pod: &Object) -> Option<OwnRecord> {
        let subject = subject_of(pod.meta(), self.services.node.node_name())?;
        self.governed.borrow().get(&subject).copied().filter(|_| !trial::is_restored(pod.meta()))
    }

    /// Reconciles every workload. Returns the time of the next pass, if one is due without a change.
    async fn pass(&mut self) -> Result<Option<u64>, StorageError> {
        // The pods that a shutdown stops have not failed.
        if self.health.is_shutting_down.load(Ordering::Relaxed) {
            return Ok(None);
        }

        let objects = self.services.registry.objects().clone();
        let now = millis(self.started.elapsed());
        self.stopped.retain(|(since, _)| now < since + FORGET_AFTER_MS);

        let mut pods = objects.read_all(&PODS.scope(None)).await?;
        let stored = objects.read_all(&records()).await?;
        let frozen = pods.iter().filter(|pod| self.own_record(pod) == Some(OwnRecord::Kept));
        let frozen = Vec::from_iter(frozen.filter_map(|pod| record::key(pod.meta(), pod.pod_spec())));

        pods.retain(|pod| self.own_record(pod).is_none());
        let mut used = self.assign(&stored, pods);

        // Unreadable pods and records may still need what seems unused.
        let is_complete = !self.store.is_incomplete();
        let mut result = Ok(());
        for workload in &mut self.workloads {
            progress();
            let is_own = |pod: &&Object| record::key(pod.meta(), pod.pod_spec()).as_ref() == Some(&workload.key);
            let stopped = self.stopped.iter().map(|(_, pod)| pod).find(is_own);
            if !is_complete {
                workload.forget_at = None;
            }

            let record = match workload.pods.is_empty() && frozen.contains(&workload.key) {
                true => {
                    *workload = Workload::new(workload.key.clone());
                    objects.read(&workload.key).await.map(|stored| record::read(stored.as_ref()))
                }
                false => workload.reconcile(&self.services, stopped, now).await,
            };
            match record {
                Ok(record) => used.extend(kept::all_objects(&record).into_iter().flat_map(|ids| ids.values().cloned())),
                Err(error) => result = Err(error),
            }
        }
        self.publish_substitutes();
        result?;

        self.workloads.retain(|workload| workload.forget_at.is_none_or(|due| now < due));
        if is_complete {
            kept::sweep(&objects, &used).await?;
        }
        Ok(self.workloads.iter().filter_map(Workload::next_wake_ms).min())
    }

    /// Passes the pods to their workloads. Returns the kept objects to which they are pinned.
    fn assign(&mut self, records: &[Object], pods: Vec<Object>) -> Vec<String> {
        let stored = records.iter().map(|record| Key::new(RECORDS, record.namespace(), record.name()));
        let wanted = pods.iter().filter(|pod| takes_part(pod)).filter_map(|it| record::key(it.meta(), it.pod_spec()));
        let prepared = Vec::from_iter(self.services.preparer.entries.borrow().iter().map(|entry| entry.key.clone()));
        for key in stored.chain(wanted).chain(prepared) {
            if self.workloads.iter().all(|workload| workload.key != key) {
                self.workloads.push(Workload::new(key));
            }
        }

        let mut used = Vec::new();
        self.workloads.iter_mut().for_each(|workload| workload.pods.clear());
        for pod in pods {
            let key = record::key(pod.meta(), pod.pod_spec());
            if let Some(workload) = self.workloads.iter_mut().find(|workload| Some(&workload.key) == key.as_ref()) {
                used.extend(Kept::pinned(pod.meta()).unwrap_or_default().objects.into_values());
                workload.pods.push(pod);
            }
        }
        used
    }

    fn publish_substitutes(&self) {
        let mut all = Value::Null;
        for stored in self.store.list(husk_store::Scope { resource: RECORDS, namespace: None }).objects {
            let record = record::decode(serde_json::from_slice(&stored.body).unwrap_or_default());
            let restored =
                record::restored(&record).filter(|pod| view::meta(pod).annotations().contains_key(STATIC_HASH));
            if let (Some(failed), Some(restored)) = (&record.failed, restored) {
                all[&failed.version] = restored;
            }
        }

        if *self.substitutes.borrow() != all {
            self.substitutes.send_replace(all);
        }
    }
}

/// Returns the object that holds a pod's template, if it is a workload of the group `apps`.
pub(crate) async fn read_owner(objects: &Objects, pod: view::ObjectMeta<'_>) -> Result<Option<Object>, StorageError> {
    let Some([kind, name]) = trial::owner(pod) else { return Ok(None) };
    objects.read(&Key::new(format!("{}s.apps", kind.to_ascii_lowercase()), pod.namespace(), name)).await
}

fn records() -> Scope {
    Scope { resource: RECORDS.into(), namespace: None }
}

/// Returns the pods to which a trial in progress would return, or has returned.
#[cfg(feature = "cluster")]
pub(crate) async fn last_good_pods(objects: &Objects) -> Result<Vec<Value>, StorageError> {
    let mut all = Vec::new();
    for stored in objects.read_all(&records()).await? {
        let record = record::read(Some(&stored));
        if record.fallback().is_none()
            || (record.good.len() == 1 && record.candidate.is_none() && record.failed.is_none())
        {
            continue;
        }

        for mut good in record.good {
            good.pod["metadata"]["annotations"][trial::KEPT] = good.kept.to_value().to_string().into();
            all.push(good.pod);
        }
    }
    Ok(all)
}
