//! Compares the objects of a release with those in the API.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use husk_api::bundle::DIGEST_ANNOTATION;
use husk_api::trial;
use husk_apiserver::{Object, PODS, Registry, Scope, StorageError};
use husk_node::FindingKind;
use husk_release::{Finding, Task};

use super::edits::Edits;
use super::item::{Body, Item};
use super::pods::{Subject, Work, pod_name};
use crate::pod_object::node_uid;
use crate::sources::contents::FilePod;
use crate::sources::objects::{Applied, Failure, FileObject};
use crate::trials::subject_of;

/// The resources whose objects stand between a workload and its pods, or hold its revisions.
const DEPENDENTS: [&str; 3] = ["replicasets.apps", "controllerrevisions.apps", "jobs.batch"];

/// The pods, revisions and Jobs of the node at one moment.
pub(super) struct Survey {
    registry: Registry,
    applied: Arc<Applied>,
    of_kubelet: Vec<husk_node::Finding>,
    /// The pods of workloads by the uid of their controller.
    pods: BTreeMap<String, Vec<Object>>,
    /// The ReplicaSets, ControllerRevisions and Jobs, likewise.
    dependents: BTreeMap<String, Vec<Object>>,
    /// The objects that have unfinished pods, as their manifests name them.
    with_pods: BTreeSet<String>,
    /// The pods that keep running with outdated variables, each with the object that defines it.
    outdated: Vec<(Option<String>, Object)>,
}

/// The part of a release that is to be surveyed.
pub(super) struct Scene<'a> {
    /// The items that are in effect, with those of other sources that the verdict covers.
    pub(super) items: Vec<&'a Item>,
    /// The objects that differ between the two releases.
    pub(super) changed: &'a BTreeSet<String>,
    /// The objects of all sources.
    pub(super) known: &'a BTreeSet<String>,
    pub(super) has_own_trials: bool,
}

/// Returns whether a pod has outdated variables, and is not going to end by itself as that of a Job is.
pub(super) fn keeps_outdated_variables(pod: &Object) -> bool {
    pod.pod_status().condition(trial::VARIABLES_CONDITION).is_some()
        && matches!(pod.pod_spec().restart_policy(), "" | "Always")
        && !pod.is_terminating()
        // The objects of a cluster's pod are not those of the node.
        && !pod.is_replica()
}

impl Survey {
    pub(super) async fn read(
        registry: &Registry,
        applied: Arc<Applied>,
        of_kubelet: Vec<husk_node::Finding>,
        node_name: &str,
    ) -> Result<Self, StorageError> {
        let objects = registry.objects();
        let controller = |object: &Object| object.meta().controller().map(|owner| owner.uid().to_owned());
        let mut survey = Self {
            registry: registry.clone(),
            applied,
            of_kubelet,
            pods: BTreeMap::new(),
            dependents: BTreeMap::new(),
            with_pods: BTreeSet::new(),
            outdated: Vec::new(),
        };

        for pod in objects.read_all(&PODS.scope(None)).await? {
            let subject = subject_of(pod.meta(), node_name);
            if keeps_outdated_variables(&pod) {
                survey.outdated.push((subject.clone(), pod.clone()));
            }
            survey.with_pods.extend(subject.filter(|_| !matches!(pod.phase(), "Succeeded" | "Failed")));
            if let Some(owner) = controller(&pod) {
                survey.pods.entry(owner).or_default().push(pod);
            }
        }

        for resource in DEPENDENTS {
            for object in objects.read_all(&Scope { resource: resource.into(), namespace: None }).await? {
                survey.dependents.entry(controller(&object).unwrap_or_default()).or_default().push(object);
            }
        }
        Ok(survey)
    }

    pub(super) fn pods_of(&self, controller: &Object) -> &[Object] {
        self.pods.get(controller.uid()).map_or(&[], Vec::as_slice)
    }

    pub(super) fn dependents_of(&self, workload: &Object) -> &[Object] {
        self.dependents.get(workload.uid()).map_or(&[], Vec::as_slice)
    }

    /// Returns the state of a release.
    pub(super) async fn work(&self, scene: &Scene<'_>, edits: &mut Edits) -> Result<Work, StorageError> {
        let mut work = Work::default();
        let has_own_trial = scene.has_own_trials;

        for item in &scene.items {
            let subject =
                &mut Subject { name: &item.subject, has_own_trial, of_kubelet: &self.of_kubelet, work: &mut work };
            match &item.body {
                Body::Pod(pod) => self.add_static_pod(subject, item, pod).await?,
                Body::Object(object) => self.add_object(subject, item, object, scene, edits).await?,
            }
            self.add_outdated_pods(subject, item, scene);
        }

        // The successor of a removed workload may need its port or its peripheral.
        for name in scene.changed.iter().filter(|it| self.with_pods.contains(*it) && !scene.known.contains(*it)) {
            Subject { name, has_own_trial, of_kubelet: &self.of_kubelet, work: &mut work }.wait_for("it is stopping");
        }
        Ok(work)
    }

    /// Adds the pods from the API whose variables have earlier values of an object. No release may replace them.
    fn add_outdated_pods(&self, subject: &mut Subject<'_>, item: &Item, scene: &Scene<'_>) {
        let key = &item.key;
        let is_affected = |finding: &husk_node::Finding| match &finding.kind {
            FindingKind::OutdatedVariables(all) => {
                all.iter().any(|it| *it.resource == *key.resource && *it.name == *key.name)
            }
            _ => false,
        };

        for (owner, pod) in self.outdated.iter().filter(|(_, pod)| *pod.namespace() == *key.namespace) {
            let uid = node_uid(pod);
            let is_foreign = owner.as_ref().is_none_or(|it| !scene.known.contains(it) && !scene.changed.contains(it));

            if is_foreign && self.of_kubelet.iter().any(|finding| finding.pod == uid && is_affected(finding)) {
                subject.fail(
                    Task::Own,
                    pod.pod_status().condition(trial::VARIABLES_CONDITION).unwrap_or_default().message(),
                );
                subject.work.findings.last_mut().into_iter().for_each(|it: &mut Finding| it.pod = Some(pod_name(pod)));
            }
        }
    }

    async fn add_static_pod(&self, subject: &mut Subject<'_>, item: &Item, file: &FilePod) -> Result<(), StorageError> {
        if let Some(rival) = self.applied.snapshot.rivals.get(&file.pod.content) {
            subject.fail(Task::Own, format!("it runs from {rival}; remove it from one of them"));
            return Ok(());
        }

        match self.registry.objects().read(&item.key).await? {
            Some(mirror) if !mirror.meta().annotations().contains_key(trial::STATIC_HASH) => {
                subject.fail(Task::Own, "a pod from the API has its name; delete that pod");
            }
            Some(mirror) if mirror.is_terminating() => subject.wait_for("it is being replaced"),
            Some(mirror) if trial::version(mirror.meta()) == file.pod.content => match mirror.phase() {
                "Succeeded" => subject.work.completed.push(item.id.clone()),
                _ => subject.add_pod(&mirror),
            },
            Some(mirror) if subject.add_substitute(&mirror) => {}
            Some(mirror) if mirror.uid() == &*file.pod.uid.0 && item.body.rank().is_none() => {
                subject.fail(Task::Own, "a pod with the same uid keeps running; change or remove metadata.uid");
            }
            Some(_) => subject.wait_for("its previous version is still running"),
            None => subject.wait_for("it is being replaced"),
        }
        Ok(())
    }

    async fn add_object(
        &self,
        subject: &mut Subject<'_>,
        item: &Item,
        object: &FileObject,
        scene: &Scene<'_>,
        edits: &mut Edits,
    ) -> Result<(), StorageError> {
        let storage = self.registry.objects().storage(&item.key.resource);
        let stored = match item.template {
            Some(_) => storage.read(&item.key).await?,
            None => storage.read_summary(&item.key).await?,
        };

        // A namespace that a client has created may already be as the manifest wants it.
        let is_applied = |stored: &Object| {
            let digest = stored.meta().annotations().get(DIGEST_ANNOTATION);
            digest == Some(&object.digest) || (item.kind == "Namespace" && self.applied.has_succeeded(object))
        };

        match (stored.filter(|it| !it.is_terminating() && is_applied(it)), self.applied.failure(object)) {
            (None, Some(Failure::Conflict(cause))) => subject.fail(Task::Own, format!("it {cause}")),
            (None, Some(Failure::Error(cause))) => subject.fail(Task::Apply, format!("it {cause}")),
            (None, None) => subject.wait_for("it is being applied"),
            (Some(_), _) if item.template.is_none() => {}
            (Some(stored), _) if edits.is_edited(&self.registry, object, &stored).await => {
                let cause = "a client has changed its template, as `kubectl rollout undo` does";
                subject.deviate(None, format!("{cause}; change it back, or ship a release that changes it"));
            }
            (Some(stored), _) => match item.kind {
                "Job" => subject.add_job(item, &stored, scene.changed.contains(&item.subject), self),
                "CronJob" => subject.add_cron_job(&stored, self),
                kind => subject.add_workload(kind, &stored, self),
            },
        }
        Ok(())
    }
}
