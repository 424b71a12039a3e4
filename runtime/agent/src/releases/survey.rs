//! Compares the objects of a bundle with those in the API.

use std::collections::BTreeMap;

use husk_api::internal::bundle::{DIGEST_ANNOTATION, IMAGES_ANNOTATION, describe, name_of_file};
use husk_api::internal::trial;
use husk_api::static_pod::FILE_ANNOTATION;
use husk_apiserver::internal::Object;
use husk_apiserver::{PODS, Registry, Scope, StorageError};
use husk_images::internal::{Release, ReleaseState};
use husk_node::internal::FindingKind;

use super::edits::Edits;
use super::pods::{BLOCKED_TIME, CONFIRMATION_TIME, Subject};
use super::verdict::Finding;
use crate::pod_object::node_uid;
use crate::sources::objects::{Applied, BundlePod, FileObject};
use crate::trials::has_failed_trial;

/// The resources that hold the revisions of workloads.
const REVISIONS: [&str; 2] = ["replicasets.apps", "controllerrevisions.apps"];

/// The pods and revisions of all bundles at one moment.
pub(super) struct Survey {
    registry: Registry,
    of_kubelet: Vec<husk_node::internal::Finding>,
    /// The pods of workloads by the uid of their controller.
    pods: BTreeMap<String, Vec<Object>>,
    /// The ReplicaSets and ControllerRevisions, likewise.
    revisions: BTreeMap<String, Vec<Object>>,
    /// The mirror pods by the name of their bundle.
    mirrors: BTreeMap<String, Vec<Object>>,
    /// The pods from any source that keep running with outdated variables.
    outdated: Vec<Object>,
}

/// Returns whether a pod comes from a bundle, or may wait for the variables of one.
pub(super) fn affects_releases(pod: &Object) -> bool {
    pod.meta().annotations().contains_key(IMAGES_ANNOTATION)
        || trial::is_restored(pod.meta())
        || keeps_outdated_variables(pod)
}

/// Returns whether a pod has outdated variables, and is not going to end by itself as that of a Job is.
fn keeps_outdated_variables(pod: &Object) -> bool {
    pod.pod_status().condition(trial::VARIABLES_CONDITION).is_some()
        && matches!(pod.pod_spec().restart_policy(), "" | "Always")
        && !pod.is_terminating()
        // The objects of a cluster's pod are not those of the node.
        && !pod.is_replica()
}

impl Survey {
    pub(super) async fn read(
        registry: &Registry,
        of_kubelet: Vec<husk_node::internal::Finding>,
    ) -> Result<Self, StorageError> {
        let objects = registry.objects();
        let controller = |object: &Object| object.meta().controller().map(|owner| owner.uid().to_owned());
        let mut survey = Self {
            registry: registry.clone(),
            of_kubelet,
            pods: BTreeMap::new(),
            revisions: BTreeMap::new(),
            mirrors: BTreeMap::new(),
            outdated: Vec::new(),
        };

        for pod in objects.read_all(&PODS.scope(None)).await? {
            if keeps_outdated_variables(&pod) {
                survey.outdated.push(pod.clone());
            }
            if let Some(bundle) = pod.meta().annotations().get(FILE_ANNOTATION).and_then(name_of_file) {
                survey.mirrors.entry(bundle.to_owned()).or_default().push(pod);
            } else if let Some(owner) = controller(&pod) {
                survey.pods.entry(owner).or_default().push(pod);
            }
        }
        for resource in REVISIONS {
            for revision in objects.read_all(&Scope { resource: resource.into(), namespace: None }).await? {
                survey.revisions.entry(controller(&revision).unwrap_or_default()).or_default().push(revision);
            }
        }
        Ok(survey)
    }

    pub(super) fn pods_of(&self, controller: &Object) -> &[Object] {
        self.pods.get(controller.uid()).map_or(&[], Vec::as_slice)
    }

    pub(super) fn revisions_of(&self, workload: &Object) -> &[Object] {
        self.revisions.get(workload.uid()).map_or(&[], Vec::as_slice)
    }

    /// Returns the findings about a release.
    pub(super) async fn findings(
        &self,
        release: &Release,
        applied: &Applied,
        edits: &mut Edits,
    ) -> Result<Vec<Finding>, StorageError> {
        let mut findings = Vec::new();
        let object = "its manifests".to_owned();
        let mut subject = Subject {
            object,
            verdict: release.state,
            deadline: None,
            of_kubelet: &self.of_kubelet,
            findings: &mut findings,
        };

        let snapshot = &applied.snapshot;
        let file = snapshot.bundles.iter().find(|file| file.bundle == release.name);
        let is_current =
            file.map(|file| &file.digest) == release.has_manifests.then(|| release.digest.to_string()).as_ref();
        if let Some(problem) = file.and_then(|file| file.problem.as_ref()) {
            subject.add(ReleaseState::Stuck, CONFIRMATION_TIME, problem);
            return Ok(findings);
        } else if !is_current {
            subject.add(ReleaseState::Stuck, BLOCKED_TIME, "the agent has not read them; if this lasts, import again");
            return Ok(findings);
        }

        let wanted = file.map_or(&[][..], |file| &file.pods);
        for pod in wanted {
            subject.object.clone_from(&pod.object);
            self.add_static_pod(&mut subject, pod).await?;
        }
        for mirror in self.mirrors.get(&release.name).into_iter().flatten() {
            if wanted.iter().all(|pod| pod.key != PODS.key(mirror.namespace(), mirror.name())) {
                subject.object = describe("Pod", mirror.namespace(), mirror.name());
                subject.wait_for("it is stopping");
            }
        }

        let objects = snapshot.objects.iter().filter(|object| name_of_file(&object.file) == Some(&release.name));
        for object in objects.clone() {
            self.add_object(&mut subject, object, applied, edits).await?;
        }

        // Until the rest of the release is in place, a rollout may be about to replace these pods.
        if subject.findings.iter().all(|finding| finding.state == ReleaseState::Committed) {
            objects.for_each(|object| self.add_outdated_pods(&mut subject, object));
        }
        Ok(findings)
    }

    /// Adds the pods whose variables have earlier values of an object of the release.
    fn add_outdated_pods(&self, subject: &mut Subject<'_>, object: &FileObject) {
        let key = &object.key;
        let is_affected = |finding: &husk_node::internal::Finding| match &finding.kind {
            FindingKind::OutdatedVariables(all) => {
                all.iter().any(|it| *it.resource == *key.resource && *it.name == *key.name)
            }
            _ => false,
        };

        for pod in self.outdated.iter().filter(|pod| *pod.namespace() == *key.namespace) {
            let uid = node_uid(pod);
            if self.of_kubelet.iter().any(|finding| finding.pod == uid && is_affected(finding))
                && let Some(resource) = object.resource()
            {
                subject.object = describe(resource.kind, &key.namespace, &key.name);
                subject.add_outdated_variables(pod);
            }
        }
    }

    async fn add_static_pod(&self, subject: &mut Subject<'_>, pod: &BundlePod) -> Result<(), StorageError> {
        if let Some(file) = &pod.rival {
            subject.add(
                ReleaseState::Stuck,
                CONFIRMATION_TIME,
                format!("it runs from {file}; remove it from one of them"),
            );
            return Ok(());
        }

        match self.registry.objects().read(&pod.key).await? {
            Some(mirror) if !mirror.meta().annotations().contains_key(trial::STATIC_HASH) => {
                subject.add(ReleaseState::Stuck, CONFIRMATION_TIME, "a pod from the API has its name; delete that pod");
            }
            Some(mirror) if !mirror.is_terminating() && trial::version(mirror.meta()) == pod.content => {
                subject.add_pod(&mirror, std::time::Duration::ZERO);
            }
            Some(mirror) if !mirror.is_terminating() => {
                // A restored pod may stand for an earlier release.
                let is_substitute = !trial::is_restored(mirror.meta())
                    || has_failed_trial(self.registry.objects(), &mirror, &pod.content).await?;
                if !(is_substitute && subject.add_reverted(&mirror)) {
                    subject.wait_for("its previous version is still running");
                }
            }
            Some(_) | None => subject.wait_for("it is being replaced"),
        }
        Ok(())
    }

    async fn add_object(
        &self,
        subject: &mut Subject<'_>,
        object: &FileObject,
        applied: &Applied,
        edits: &mut Edits,
    ) -> Result<(), StorageError> {
        let Some(resource) = object.resource() else { return Ok(()) };
        subject.object = describe(resource.kind, &object.key.namespace, &object.key.name);

        subject.deadline = None;

        let storage = self.registry.objects().storage(&object.key.resource);
        let stored = match object.images {
            Some(_) => storage.read(&object.key).await?,
            None => storage.read_summary(&object.key).await?,
        };
        let stored = stored.filter(|stored| !stored.is_terminating());
        let is_applied = |stored: &Object| stored.meta().annotations().get(DIGEST_ANNOTATION) == Some(&object.digest);

        match (applied.failure(object).filter(|_| !stored.as_ref().is_some_and(is_applied)), stored) {
            (Some(cause), _) => subject.add(ReleaseState::Stuck, CONFIRMATION_TIME, cause),
            (None, Some(stored)) if edits.is_edited(&self.registry, object, &stored).await => {
                let cause = "a client has changed its template, as `kubectl rollout undo` does";
                let remedy = "change it back, or delete the object to have it created from the bundle";
                subject.add(ReleaseState::Reverted, CONFIRMATION_TIME, format!("{cause}; {remedy}"));
            }
            (None, Some(stored)) => subject.add_workload(resource.kind, &stored, object.images.as_deref(), self),
            (None, None) => subject.wait_for("it is being created"),
        }
        Ok(())
    }
}
