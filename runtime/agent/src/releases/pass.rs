//! Feeds the state of the node to the trial of each source, and carries out the results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use husk_api::trial;
use husk_apiserver::StorageError;
use husk_images::Order;
use husk_release::{Side, Verdict};
use husk_util::progress;

use super::check::Candidate;
use super::item::{Item, TrialAnnotation};
use super::pods::{CONFIRMATION_TIME, Work};
use super::survey::{Scene, Survey};
use super::{POLL_INTERVAL, Releases};
use crate::trials;

impl Releases {
    /// Starts each pending release that has passed its check.
    pub(super) async fn check_pending(&mut self, now: Duration) -> Result<(), StorageError> {
        let is_due = |order| order != Order::RollBack;
        let pending = self
            .sources
            .all
            .iter()
            .filter(|(_, it)| it.pending.as_ref().is_some_and(|it| is_due(it.import.request.order)));

        for file in Vec::from_iter(pending.map(|(file, _)| file.clone())) {
            progress();
            let Some(shipped) = self.shipped.files.get(&file) else { continue };
            let others = self.sources.latest_beside(&file);

            let Some(source) = self.sources.all.get_mut(&file) else { continue };
            let running = source.running().clone();
            let Some(pending) = &mut source.pending else { continue };

            let candidate = Candidate {
                file: &file,
                base: &shipped.base,
                new: &pending.edition,
                running: &running,
                others: &others,
                registry: &self.services.registry,
                node: &self.services.node,
                preparer: &self.services.preparer,
            };
            let is_exempt = pending.edition.has_annotation(TrialAnnotation::Off);
            pending.check.has_passed = is_exempt || pending.check.run(&candidate, now).await?;

            if pending.check.has_passed && pending.import.request.order == Order::Run {
                self.sources.switch(&file, now);
                self.is_choice_due = true;
            } else if !pending.check.has_passed {
                let confirmation = pending.check.failing_since.map(|since| since + CONFIRMATION_TIME);
                self.wakes.extend(confirmation.filter(|at| now < *at).into_iter().chain([now + POLL_INTERVAL]));
            }
        }
        Ok(())
    }

    /// Evaluates the release of each source that runs.
    pub(super) async fn judge_running(&mut self, now: Duration) -> Result<(), StorageError> {
        let applied = self.services.applied.borrow_and_update().clone();
        let of_kubelet = self.findings.borrow_and_update().clone();
        let survey = Survey::read(&self.services.registry, applied, of_kubelet, &self.sources.node_name).await?;
        let covered = self.covered();

        for file in Vec::from_iter(self.sources.all.keys().filter(|it| self.shipped.files.contains_key(*it)).cloned()) {
            progress();
            let Some(source) = self.sources.all.get(&file) else { continue };

            // Another source's trial answers for the pods that it has restarted, unless they are on trial here too.
            let record = source.trial.record();
            let is_answered =
                |item: &Item| !record.is_open() && covered.values().flatten().any(|it| it.key == item.key);
            let own = source.chosen.iter().filter(|item| !is_answered(item));
            let items = own.chain(covered.get(&file).into_iter().flatten()).map(Arc::as_ref).collect();

            let has_own_trials = source.running().has_own_trials;
            let scene = Scene { items, changed: record.changed(), known: &self.subjects, has_own_trials };
            let work = survey.work(&scene, &mut self.edits).await?;
            self.observe(&file, work, now).await?;
        }
        Ok(())
    }

    /// Returns, for each source with an open trial, the workloads of other sources whose data it has changed.
    fn covered(&self) -> BTreeMap<String, Vec<Arc<Item>>> {
        let open = self.sources.all.iter().filter(|(_, it)| it.trial.record().is_open() && it.previous.is_some());
        let covered = open.map(|(file, source)| {
            let own = BTreeSet::from_iter(source.kept().flat_map(|it| &it.items).map(|item| &item.subject));
            let foreign = BTreeSet::from_iter(source.trial.record().changed().iter().filter(|it| !own.contains(it)));

            let others = self.sources.all.values().filter(|_| !foreign.is_empty()).flat_map(|other| &other.chosen);
            (file.clone(), others.filter(|item| foreign.contains(&item.subject)).cloned().collect())
        });
        covered.collect()
    }

    async fn observe(&mut self, file: &str, work: Work, now: Duration) -> Result<(), StorageError> {
        let Work { findings, deviations, pods, blocking, completed } = work;
        let Some(source) = self.sources.all.get_mut(file) else { return Ok(()) };
        source.note_completed(completed);
        source.deviations = deviations;

        let side = source.side();
        self.wakes.extend(source.trial.observe(&findings, source.current.terms(), now));
        self.wakes.extend((source.trial.record().verdict() == Verdict::Progressing).then_some(now + POLL_INTERVAL));

        if source.side() != side {
            self.is_choice_due = true;
            if side == Side::Current {
                self.leave_current(file, &pods);
            }
            return Ok(());
        }

        let registry = &self.services.registry;
        for pod in blocking.iter().filter(|_| !source.running().has_own_trials) {
            trials::delete(registry, pod).await?;
        }

        let node_name = &self.sources.node_name;
        let own = BTreeSet::from_iter(source.chosen.iter().map(|item| &item.subject));
        let is_own = |pod: &&_| {
            trials::subject_of(husk_apiserver::Object::meta(pod), node_name).is_some_and(|it| own.contains(&it))
        };
        for pod in pods.iter().filter(|_| !source.running().has_own_trials).filter(is_own) {
            trials::show(registry.objects(), pod, source.report_for(pod)).await?;
        }
        Ok(())
    }

    /// Saves what the return to the previous release would destroy.
    fn leave_current(&mut self, file: &str, pods: &[husk_apiserver::Object]) {
        let users = self.sources.running_beside(file);
        let Some(source) = self.sources.all.get_mut(file) else { return };
        source.keep_credentials(&users);

        let failures = source.trial.record().failures();
        let has_failed = |name: String| failures.iter().any(|cause| cause.pod.as_ref() == Some(&name));
        let logs = pods.iter().filter(|pod| has_failed(super::pods::pod_name(pod))).filter_map(|pod| {
            let name = trial::record_name(pod.meta(), pod.pod_spec())?;
            Some((format!("{}/{name}", pod.namespace()), trials::logs(&self.services.node, pod)))
        });
        source.logs = logs.collect();

        let cause = failures.first().map(|it| format!("{}: {}", it.subject, it.message)).unwrap_or_default();
        tracing::warn!("leaving release {} of {file} for {}: {cause}", source.current.label, source.running().label);
    }
}
