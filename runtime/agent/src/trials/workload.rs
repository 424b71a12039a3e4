//! Feeds the state of one workload to the rules, and stores their decisions.

use husk_api::trial;
use husk_api::trial::{Kept, Record, Report, Retry};
use husk_apiserver::{Expected, Key, Object, StorageError};
use serde_json::Value;

use super::enforcement::{Evaluation, enforce};
use super::kept::{self, Live};
use super::machine::{self, Progress, Sample};
use super::observation::Observation;
use super::preparation::{Preparation, Stage};
use super::subject::{self, is_unfinished, takes_part};
use super::{Services, evidence, record};

/// Time without a pod after which a workload counts as deleted, and its last good version is removed.
pub(super) const FORGET_AFTER_MS: u64 = 300_000;

/// A workload that has a record, or a pod that needs one.
pub(super) struct Workload {
    pub(super) key: Key,
    /// The pods for the next reconciliation.
    pub(super) pods: Vec<Object>,
    pub(super) forget_at: Option<u64>,
    progress: Progress,
    /// The time at which the failed version is tried with the good objects.
    retry_at: Option<u64>,
    /// The preparation of a failed version that has never had its images.
    download: Option<Preparation>,
}

impl Workload {
    pub(super) fn new(key: Key) -> Self {
        let progress = Progress::default();
        Self { key, pods: Vec::new(), forget_at: None, progress, retry_at: None, download: None }
    }

    pub(super) fn next_wake_ms(&self) -> Option<u64> {
        self.retry_at.into_iter().chain(self.progress.next_wake_ms()).chain(self.forget_at).min()
    }

    /// Updates the record, and then the pods. Returns the record. `stopped` is a recent pod that had no trial.
    pub(super) async fn reconcile(
        &mut self,
        services: &Services,
        stopped: Option<&Object>,
        now: u64,
    ) -> Result<Record, StorageError> {
        let objects = services.registry.objects();
        let pods = std::mem::take(&mut self.pods);
        let stored = objects.read(&self.key).await?;

        let stage = services.preparer.entries.borrow().iter().rfind(|it| it.key == self.key).map(|it| it.stage.clone());
        let is_needed = pods.iter().any(takes_part) || (stage.is_some() && self.download.is_none());
        self.forget_at = self.forget_at.or(Some(now + FORGET_AFTER_MS)).filter(|_| !is_needed);
        if self.forget_at.is_some_and(|due| due <= now) {
            objects.remove(&self.key, stored.as_ref().map_or("", Object::uid)).await?;
            return Ok(Record::default());
        }

        let before = record::read(stored.as_ref());
        let mut record = before.clone();
        accept_predecessor(services, &mut record, &pods, stopped).await?;
        self.reconsider(services, &mut record, &pods, now).await?;

        // Without this, a restart between two pods would leave the successor unschedulable.
        if let Some(good) = record.good.first().filter(|_| pods.is_empty())
            && let Ok(pod) = husk_api::from_json(&good.pod)
        {
            services.node.peripherals().declare(&pod);
        }

        // A verdict that cannot be stored must be reached again, so it changes the progress only after the write.
        let mut progress = self.progress.clone();
        let subject = subject::select(&record, &pods, &progress.uid);
        let evaluation = match subject {
            Some(pod) => Some(evaluate(services, &mut progress, &mut record, pod, &pods, now).await?),
            None => {
                progress.observe_nothing(&mut record, pods.iter().filter(|pod| is_unfinished(pod)).count(), now);
                None
            }
        };

        if record.failed == before.failed && record.good == before.good {
            self.progress = progress.clone();
        }
        if record != before {
            let expected = stored.map_or(Expected::Absent, |stored| Expected::Revision(stored.revision()));
            let encoded = record::encode(&mut record, &self.key);
            objects.storage(&self.key.resource).write(&self.key, expected, encoded).await?;
        }
        self.progress = progress;

        if record.report() != before.report() {
            evidence::announce(services, &record).await;
        }
        for pod in &pods {
            let is_peer = subject.is_some_and(|subject| is_peer(subject, pod));
            let obstacle = match &stage {
                Some(Stage::Failed(cause)) if pod.phase() == "Running" && self.download.is_none() => {
                    Some(cause.as_str())
                }
                _ => None,
            };
            enforce(&services.registry, &record, pod, evaluation.as_ref().filter(|_| is_peer), obstacle).await?;
        }
        Ok(record)
    }

    /// Gives a displaced version another trial if its images have arrived, or its objects have changed.
    async fn reconsider(
        &mut self,
        services: &Services,
        record: &mut Record,
        pods: &[Object],
        now: u64,
    ) -> Result<(), StorageError> {
        let download = self.download.take();
        // New variables need a new pod.
        let has_stopped = !pods.iter().any(|pod| record.rejects(pod.meta()) && !pod.is_terminating());
        let Some(failed) = record.displaced().filter(|_| has_stopped) else {
            self.retry_at = None;
            return Ok(());
        };

        if failed.retry == Retry::WithImages {
            // A slow link does not make a version bad.
            let start = || services.preparer.start(self.key.clone(), failed.pod.clone(), None);
            self.download = Some(download.filter(|it| it.pod == failed.pod).unwrap_or_else(start));
        }
        let has_images = self.download.as_ref().is_some_and(|download| download.stage() == Stage::Ready);

        let live = Live::read(services.registry.objects(), &failed.pod, record).await?;
        machine::reconsider(record, &live.ids(), has_images, &mut self.retry_at, now);
        Ok(())
    }
}

fn is_peer(subject: &Object, pod: &Object) -> bool {
    let [one, other] = [subject, pod].map(|pod| (trial::version(pod.meta()), trial::is_restored(pod.meta())));
    one == other
}

/// Applies the rules to one of the `pods`.
async fn evaluate(
    services: &Services,
    progress: &mut Progress,
    record: &mut Record,
    subject: &Object,
    pods: &[Object],
    now: u64,
) -> Result<Evaluation, StorageError> {
    let meta = subject.meta();
    let pod = subject.without_managed_fields();
    // In the other order, the effect of an edit could count as the state before it.
    let seen = Observation::from_pod(subject, &services.findings.borrow());
    let (live, current) = configuration(services, &pod, record).await?;

    let pin = match trial::is_restored(meta) {
        true => Kept::pinned(meta),
        false => record::pin_for(record, meta).filter(|_| trial::is_held(meta)),
    };
    let sample = Sample { pod: &pod, seen: &seen, live: pin.as_ref().unwrap_or(&current), mounted: &live.mounted() };
    let report = progress.observe(record, sample, now);

    if record.rejects(meta)
        && let Some(failed) = &mut record.failed
    {
        failed.logs = evidence::logs(&services.node, subject);
        // Only a later edit is a reason for another trial, and not one that the pin has hidden.
        if pin.is_some() {
            failed.objects.clone_from(&current.objects);
        }

        for peer in pods.iter().filter(|pod| pod.is_replica() && is_peer(subject, pod) && !pod.is_terminating()) {
            machine::add_uid(failed, peer.uid());
        }
    }

    match live.store(services.registry.objects(), &progress.kept).await {
        // Only a good version needs the copies. A store without room for them must not prevent a revert.
        Err(error) if record.candidate.is_none() && record.displaced().is_none() => Err(error),
        _ => Ok(Evaluation {
            report: report.filter(|it| *it != Report::Committed || is_committed(subject)),
            pin: live.pin(),
        }),
    }
}

/// Returns whether a pod of a committed version may show that. A new pod does so once it is ready.
fn is_committed(pod: &Object) -> bool {
    let shown = pod.pod_status().condition(trial::CONDITION);
    trial::is_ready(pod.pod_status()) || shown.is_some_and(|shown| shown.reason() != trial::REVERTED)
}

/// Returns the configuration with which a pod would start now.
async fn configuration(services: &Services, pod: &Value, record: &Record) -> Result<(Live, Kept), StorageError> {
    let live = Live::read(services.registry.objects(), pod, record).await?;
    let images = kept::images(&services.images, pod).await;

    let current = Kept { objects: live.ids(), images };
    Ok((live, current))
}

/// Accepts a predecessor that had no trial as the good version.
async fn accept_predecessor(
    services: &Services,
    record: &mut Record,
    pods: &[Object],
    stopped: Option<&Object>,
) -> Result<(), StorageError> {
    let works = |pod: &&Object| trial::is_held(pod.meta()) || (!takes_part(pod) && trial::is_ready(pod.pod_status()));
    let Some(object) = pods.iter().find(works).or(stopped).filter(|_| record.good.is_empty()) else { return Ok(()) };

    let pod = object.without_managed_fields();
    let (live, current) = configuration(services, &pod, record).await?;
    let current = record::pin_for(record, object.meta()).unwrap_or(current);
    live.store(services.registry.objects(), &current).await?;

    let mut good = machine::entry(record, &pod, &current);
    Observation::from_pod(object, &services.findings.borrow()).describe(&mut good);
    machine::promote(record, good);
    Ok(())
}
