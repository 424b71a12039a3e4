//! Makes the pods of a workload follow its record.

use husk_api::trial::{CONDITION, KEPT, Kept, RESTORED, REVERTED, Record, Report, Retry};
use husk_api::{trial, view};
use husk_apiserver::{DeleteOptions, Object, ObjectRef, Objects, PODS, Preconditions, Registry, StorageError};
use serde_json::Value;

use super::record;
use super::subject::{is_unfinished, takes_part};

/// The results of the evaluation of one pod, which hold for all pods of its version.
pub(super) struct Evaluation {
    pub(super) report: Option<Report>,
    /// The pin for objects that were deleted.
    pub(super) pin: Option<Kept>,
}

/// Replaces, pins or annotates one pod. `obstacle` is the reason why its successor cannot be prepared.
pub(super) async fn enforce(
    registry: &Registry,
    record: &Record,
    pod: &Object,
    evaluation: Option<&Evaluation>,
    obstacle: Option<&str>,
) -> Result<(), StorageError> {
    let meta = pod.meta();
    if pod.is_terminating() {
        return Ok(());
    }

    #[cfg(feature = "cluster")]
    if let Some(replacement) = pod.is_replica().then(|| replica_in_place_of(record, meta)).flatten() {
        return husk_cluster::restore_replica(registry.objects(), &pod.to_value(), replacement).await;
    }

    // The source of static pods replaces them itself, and they cannot be changed.
    let is_static = meta.annotations().contains_key(trial::STATIC_HASH);
    if !pod.is_replica() && !is_static && must_be_deleted(record, meta) {
        return delete(registry, pod).await;
    }

    let is_restored = trial::is_restored(meta);
    let is_current = is_restored && record.failed.as_ref().is_some_and(|failed| record::is_current(failed, meta));
    let pin = match evaluation {
        _ if is_restored => Kept::pinned(meta),
        _ if trial::is_held(meta) => record::pin_for(record, meta),
        Some(evaluation) => evaluation.pin.clone(),
        None => Kept::pinned(meta).filter(|_| takes_part(pod)),
    };
    let cause = match &record.failed {
        Some(failed) if is_current => Some(failed.cause.as_str()),
        _ if is_restored => meta.annotations().get(RESTORED),
        _ => obstacle,
    };

    let mut annotations = Vec::new();
    if !is_static && pin != Kept::pinned(meta) {
        annotations.push((KEPT, pin.map(|pin| pin.to_value().to_string())));
    }
    if !is_static && cause != meta.annotations().get(RESTORED) {
        annotations.push((RESTORED, cause.map(str::to_owned)));
    }

    let own = evaluation.and_then(|evaluation| evaluation.report.clone()).filter(|_| is_unfinished(pod));
    let shown = pod.pod_status().condition(CONDITION);
    let change = match (obstacle, own) {
        (Some(cause), _) => Change::Show(Report::Reverted(cause.into())),
        _ if is_restored => record.report().filter(|_| is_current).map_or(Change::None, Change::Show),
        (None, Some(report)) => Change::Show(report),
        (None, None) if shown.is_some_and(|shown| shown.reason() == REVERTED) => Change::Remove,
        (None, None) => Change::None,
    };
    mark(registry.objects(), pod, &annotations, change).await
}

/// Gives a pod the conditions of a report, or of no trial.
pub(crate) async fn show(objects: &Objects, pod: &Object, report: Option<Report>) -> Result<(), StorageError> {
    mark(objects, pod, &[], report.map_or(Change::Remove, Change::Show)).await
}

/// The change of a pod's conditions.
enum Change {
    None,
    Remove,
    Show(Report),
}

/// Returns the pod for which a replica of a cluster is exchanged.
#[cfg(any(feature = "cluster", test))]
pub(super) fn replica_in_place_of(record: &Record, meta: view::ObjectMeta<'_>) -> Option<Value> {
    let failed = record.failed.as_ref()?;
    let is_restored = trial::is_restored(meta);
    if record.rejects(meta) || (is_restored && !record::is_current(failed, meta)) {
        return record::restored(record);
    }

    // A comparison must not wait for the link. A trial is repeated only if the cluster still has the pod.
    let is_good =
        record.good.first().is_some_and(|it| it.version == failed.version && it.kept.objects == failed.objects);
    let is_due = failed.retry == Retry::Now && (is_good || failed.comparison.is_some());
    (is_restored && is_due).then(|| failed.pod.clone())
}

/// Returns whether one of the node's own controllers must create a pod again.
pub(super) fn must_be_deleted(record: &Record, meta: view::ObjectMeta<'_>) -> bool {
    // A restored pod has the labels of the version that it replaces.
    let failed = record.failed.as_ref().filter(|it| trial::is_restored(meta) && it.version == trial::version(meta));
    record.rejects(meta) || failed.is_some_and(|failed| failed.retry == Retry::Now || !record::is_current(failed, meta))
}

async fn mark(
    objects: &Objects,
    pod: &Object,
    annotations: &[(&str, Option<String>)],
    change: Change,
) -> Result<(), StorageError> {
    let report = match &change {
        Change::None => None,
        Change::Remove => Some(None),
        Change::Show(report) => Some(Some(report)),
    };
    let report = report.filter(|report| !Report::is_shown(*report, pod.pod_status()));
    if annotations.is_empty() && report.is_none() {
        return Ok(());
    }

    let mut apply = |stored: &mut Value| {
        let present = &mut stored["metadata"]["annotations"];
        for (key, value) in annotations {
            match value {
                Some(value) => present[*key] = value.as_str().into(),
                None => record::remove(present, &[key]),
            }
        }
        if let Some(report) = report {
            Report::apply(report, &mut stored["status"]);
        }
        view::meta(stored).uid() == pod.uid()
    };
    objects.modify(&PODS.key(pod.namespace(), pod.name()), &mut apply).await.map(drop)
}

/// Deletes a pod with its own grace period, unless it is gone.
pub(crate) async fn delete(registry: &Registry, pod: &Object) -> Result<(), StorageError> {
    let preconditions = Some(Preconditions { uid: Some(pod.uid().into()), resource_version: None });
    let options = DeleteOptions { preconditions, ..DeleteOptions::default() };

    match registry.delete(ObjectRef::new(&PODS, pod.namespace(), pod.name()), &options).await {
        Err(error) if !matches!(error.code, 404 | 409) => Err(StorageError::Failed(error.message)),
        _ => Ok(()),
    }
}
