//! The findings about the workloads of a bundle.

use std::time::Duration;

use husk_api::internal::bundle::IMAGES_ANNOTATION;
use husk_api::internal::{trial, view};
use husk_api::manifest::template_path;
use husk_apiserver::internal::Object;
use husk_images::internal::ReleaseState;

use super::pods::{BLOCKED_TIME, CONFIRMATION_TIME, STEP_TIME, Subject};
use super::survey::Survey;

const DEPLOYMENT_REVISION: &str = "deployment.kubernetes.io/revision";
const REVISION_LABEL: &str = "controller-revision-hash";
const INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// The pods that a workload wants and has.
struct Rollout<'a> {
    wanted: usize,
    updated: Vec<&'a Object>,
    outdated: Vec<&'a Object>,
    /// The remedy, if the controller will not replace the outdated pods.
    obstacle: Option<&'static str>,
}

impl Subject<'_> {
    /// Adds an applied object. `images` is the digest of the images in its manifest.
    pub(super) fn add_workload(&mut self, kind: &str, workload: &Object, images: Option<&str>, survey: &Survey) {
        let deadline = workload.spec().get("progressDeadlineSeconds");
        self.deadline =
            Some(Duration::from_secs(count(deadline) as u64)).filter(|it| deadline.is_set() && *it != STEP_TIME);

        let rollout = match kind {
            "Job" => return self.add_job(workload, survey),
            "CronJob" | "PodTemplate" => return,
            _ if template_path(kind).is_none() => return,
            _ if workload.status().get("observedGeneration").as_i64() < workload.meta().generation() => {
                return self.wait_for("its controller has not seen the change yet");
            }
            "Deployment" => deployment(workload, survey),
            "DaemonSet" => daemon_set(workload, survey),
            "StatefulSet" => stateful_set(workload, survey),
            _ => {
                let is_updated = |pod: &Object| images_digest(pod.meta()) == images;
                let obstacle = Some("its controller never replaces them; delete them, or use a Deployment");
                Rollout { obstacle, ..Rollout::new(replicas(workload), survey.pods_of(workload), &is_updated) }
            }
        };
        self.add_rollout(workload, &rollout);

        let is_ordered =
            kind == "StatefulSet" && workload.spec().get("podManagementPolicy").as_str() != Some("Parallel");
        for pod in rollout.outdated.iter().filter(|pod| is_ordered && !pod.is_terminating()) {
            self.add_blocking_pod(pod);
        }
    }

    fn add_rollout(&mut self, workload: &Object, rollout: &Rollout<'_>) {
        let Rollout { wanted, updated, outdated, obstacle } = rollout;
        let min_ready = Duration::from_secs(count(workload.spec().get("minReadySeconds")) as u64);

        for pod in updated {
            if !self.add_reverted(pod) {
                self.add_pod(pod, min_ready);
            }
        }
        for pod in outdated.iter().filter(|pod| !trial::is_restored(pod.meta()) && !pod.is_terminating()) {
            self.add_reverted(pod);
        }
        if updated.len() >= *wanted && outdated.is_empty() {
            return;
        }

        for condition in conditions(workload) {
            match (condition.type_(), condition.status(), condition.reason()) {
                ("RolloutBlocked", "True", _) | (_, _, "SurgeBlocked") => {
                    return self.add(ReleaseState::Stuck, CONFIRMATION_TIME, condition.message());
                }
                ("ReplicaFailure", "True", _) => self.add(ReleaseState::Stuck, BLOCKED_TIME, condition.message()),
                _ => {}
            }
        }

        let progress =
            format!("{} of {wanted} pods are updated, and {} old ones remain", updated.len(), outdated.len());
        let is_on_trial = updated.iter().any(|pod| trial::policy(pod.meta()).is_some());
        match obstacle.filter(|_| outdated.iter().any(|pod| !pod.is_terminating())) {
            Some(remedy) => self.add(ReleaseState::Stuck, CONFIRMATION_TIME, format!("{progress}: {remedy}")),
            // The rollout may wait for that pod, which has a deadline of its own.
            None if is_on_trial || !min_ready.is_zero() && !updated.is_empty() => {
                self.add(ReleaseState::Progressing, Duration::ZERO, progress);
            }
            None => self.wait_for(progress),
        }
    }

    fn add_job(&mut self, job: &Object, survey: &Survey) {
        let is_true = |kind: &str| conditions(job).find(|it| it.type_() == kind && it.status() == "True");
        if let Some(failure) = is_true("Failed") {
            return self.add(ReleaseState::Stuck, Duration::ZERO, format!("it has failed: {}", failure.message()));
        }
        if is_true("Complete").is_some() || job.spec().get("suspend").as_bool() == Some(true) {
            return;
        }

        self.add(ReleaseState::Progressing, Duration::ZERO, "it has not completed yet");
        survey.pods_of(job).iter().for_each(|pod| self.add_job_pod(pod));
    }
}

impl<'a> Rollout<'a> {
    fn new(wanted: usize, pods: impl IntoIterator<Item = &'a Object>, is_updated: &dyn Fn(&Object) -> bool) -> Self {
        let unfinished = pods.into_iter().filter(|pod| !matches!(pod.phase(), "Succeeded" | "Failed"));
        let (mut updated, outdated): (Vec<_>, _) = unfinished.partition(|pod| is_updated(pod));

        updated.retain(|pod| !pod.is_terminating());
        Self { wanted, updated, outdated, obstacle: None }
    }
}

fn deployment<'a>(deployment: &Object, survey: &'a Survey) -> Rollout<'a> {
    let sets = survey.revisions_of(deployment);
    let revision = deployment.meta().annotations().get(DEPLOYMENT_REVISION);
    let template = deployment.spec().view::<view::DeploymentSpec>().template();

    // A paused Deployment keeps its revision.
    let newest = sets.iter().find(|set| {
        set.meta().annotations().get(DEPLOYMENT_REVISION) == revision
            && images_digest(set.spec().view::<view::ReplicaSetSpec>().template().meta())
                == images_digest(template.meta())
    });
    let is_updated = |pod: &Object| pod.meta().controller().map(|owner| owner.uid()) == newest.map(Object::uid);

    let is_paused = deployment.spec().get("paused").as_bool() == Some(true);
    let obstacle = is_paused.then_some("it is paused; run `kubectl rollout resume`");
    Rollout {
        obstacle,
        ..Rollout::new(replicas(deployment), sets.iter().flat_map(|set| survey.pods_of(set)), &is_updated)
    }
}

fn daemon_set<'a>(set: &Object, survey: &'a Survey) -> Rollout<'a> {
    let newest = survey.revisions_of(set).iter().max_by_key(|revision| revision.field("revision").as_i64());
    let hash = newest.and_then(|revision| revision.labels().get(REVISION_LABEL));
    let is_updated = |pod: &Object| pod.labels().get(REVISION_LABEL) == hash;

    let wanted = count(set.status().get("desiredNumberScheduled"));
    Rollout { obstacle: on_delete(set), ..Rollout::new(wanted, survey.pods_of(set), &is_updated) }
}

fn stateful_set<'a>(set: &Object, survey: &'a Survey) -> Rollout<'a> {
    let hash = set.status().get("updateRevision").as_str();
    let is_updated = |pod: &Object| pod.labels().get(REVISION_LABEL) == hash;

    // The manifest wants the pods below its partition to stay as they are.
    let spec = set.spec().view::<view::StatefulSetSpec>();
    let partition = spec.update_strategy().rolling_update().partition().unwrap_or(0);
    let first = spec.ordinals().start().unwrap_or(0) + partition;
    let is_included =
        |pod: &&Object| pod.labels().get(INDEX_LABEL).and_then(|it| it.parse().ok()).is_none_or(|it: i64| it >= first);

    let wanted = replicas(set).saturating_sub(partition.try_into().unwrap_or(0));
    Rollout {
        obstacle: on_delete(set),
        ..Rollout::new(wanted, survey.pods_of(set).iter().filter(is_included), &is_updated)
    }
}

fn on_delete(set: &Object) -> Option<&'static str> {
    let is_on_delete = set.spec().get("updateStrategy").get("type").as_str() == Some("OnDelete");
    is_on_delete.then_some("its strategy is OnDelete; delete the old pods")
}

/// Returns the conditions of any workload, which have the same fields as those of a Deployment.
fn conditions(workload: &Object) -> impl Iterator<Item = view::DeploymentCondition<'_>> {
    workload.status().view::<view::DeploymentStatus>().conditions()
}

fn images_digest(meta: view::ObjectMeta<'_>) -> Option<&str> {
    meta.annotations().get(IMAGES_ANNOTATION)
}

fn replicas(workload: &Object) -> usize {
    count(workload.spec().get("replicas"))
}

fn count(number: view::Json<'_>) -> usize {
    number.as_i64().and_then(|number| number.try_into().ok()).unwrap_or(0)
}
