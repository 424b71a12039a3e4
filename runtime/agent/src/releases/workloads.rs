//! The findings about the workloads of a release.

use std::time::Duration;

use husk_api::bundle::{DATA_ANNOTATION, IMAGES_ANNOTATION};
use husk_api::{trial, view};
use husk_apiserver::Object;
use husk_release::{Exits, Finding, State, Task};

use super::pods::Subject;
use super::survey::Survey;

/// Time for which the API may reject the pods of a workload, as it does until its ServiceAccount exists.
const REJECTION_TIME: Duration = Duration::from_secs(20);

const DEPLOYMENT_REVISION: &str = "deployment.kubernetes.io/revision";
const REVISION_LABEL: &str = "controller-revision-hash";
const INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// The pods that a workload wants and has.
struct Rollout<'a> {
    wanted: usize,
    updated: Vec<&'a Object>,
    outdated: Vec<&'a Object>,
    /// The number of updated pods that the node has rejected or evicted.
    lost: u64,
    /// The remedy, if the controller will not replace the outdated pods.
    obstacle: Option<&'static str>,
}

impl Subject<'_> {
    /// Adds an applied workload whose pods run until they are replaced.
    pub(super) fn add_workload(&mut self, kind: &str, workload: &Object, survey: &Survey) {
        let rollout = match kind {
            _ if workload.status().get("observedGeneration").as_i64() < workload.meta().generation() => {
                return self.wait_for("its controller has not seen the change yet");
            }
            "Deployment" => deployment(workload, survey),
            "DaemonSet" => daemon_set(workload, survey),
            "StatefulSet" => stateful_set(workload, survey),
            _ => replica_set(workload, survey),
        };

        let pods = rollout.updated.iter().chain(&rollout.outdated).filter(|pod| !pod.is_terminating());
        if pods.filter(|pod| self.add_substitute(pod)).count() > 0 {
            return;
        }
        self.add_rollout(workload, &rollout);

        // Its controller replaces only pods that are ready, so a broken one would outlast every correction.
        if kind == "StatefulSet" && rollout.obstacle.is_none() && rollout.updated.iter().all(|pod| is_ready(pod)) {
            let blocking = rollout.outdated.iter().filter(|pod| !pod.is_terminating() && !is_ready(pod));
            self.work.blocking.extend(blocking.copied().cloned());
        }
    }

    fn add_rollout(&mut self, workload: &Object, rollout: &Rollout<'_>) {
        let Rollout { wanted, updated, outdated, lost, obstacle } = rollout;
        updated.iter().for_each(|pod| self.add_pod(pod));

        if *lost > 0 {
            let exits = Some(Exits { instance: workload.uid().into(), count: *lost });
            let finding = Finding::new(self.name, Task::Run, State::Fulfilled, "the node keeps evicting its pods");
            self.work.findings.push(Finding { exits, ..finding });
        }
        if updated.len() >= *wanted && outdated.is_empty() {
            return;
        }

        for condition in conditions(workload) {
            match (condition.type_(), condition.status(), condition.reason()) {
                ("RolloutBlocked", "True", _) | (_, _, "SurgeBlocked") => {
                    // This is the better account of a pod that waits for the old one's port.
                    let position = self.work.findings.partition_point(|it| it.duty.subject != self.name);
                    self.work.findings.truncate(position);
                    return self.fail(Task::Rollout, condition.message());
                }
                ("ReplicaFailure", "True", _) => {
                    return self.add(Task::Rollout, State::failed_after(REJECTION_TIME), condition.message());
                }
                _ => {}
            }
        }

        let progress =
            format!("{} of {wanted} pods are updated, and {} old ones remain", updated.len(), outdated.len());
        let is_stopping = outdated.iter().any(|pod| pod.is_terminating());
        match obstacle.filter(|_| outdated.iter().any(|pod| !pod.is_terminating())) {
            Some(remedy) => self.fail(Task::Rollout, format!("{progress}: {remedy}")),
            None if is_stopping || updated.iter().all(|pod| is_ready(pod)) => self.wait_for(progress),
            // The rollout waits for a pod, which has a deadline of its own.
            None => self.add(Task::Rollout, State::Undecided, progress),
        }
    }
}

impl<'a> Rollout<'a> {
    fn new(wanted: usize, pods: impl IntoIterator<Item = &'a Object>, is_updated: &dyn Fn(&Object) -> bool) -> Self {
        let (finished, unfinished): (Vec<_>, Vec<_>) =
            pods.into_iter().partition(|pod| matches!(pod.phase(), "Succeeded" | "Failed"));
        let lost = finished.iter().filter(|pod| is_updated(pod) && trial::has_failed(pod.pod_status())).count() as u64;
        let (mut updated, outdated): (Vec<_>, _) = unfinished.into_iter().partition(|pod| is_updated(pod));

        updated.retain(|pod| !pod.is_terminating());
        Self { wanted, updated, outdated, lost, obstacle: None }
    }
}

fn is_ready(pod: &Object) -> bool {
    trial::is_ready(pod.pod_status())
}

fn replica_set<'a>(set: &Object, survey: &'a Survey) -> Rollout<'a> {
    // Admission changes other parts of a pod.
    let content = |template: view::PodTemplateSpec<'_>| {
        let fields =
            |it: view::Container<'_>| ["image", "command", "args", "env"].map(|name| it.json().get(name).to_value());
        (shipment(template.meta()), Vec::from_iter(template.spec().containers().map(fields)))
    };
    let wanted = content(set.spec().get("template").view());
    let is_updated = |pod: &Object| content(view::PodTemplateSpec::new(&pod.to_value())) == wanted;

    let obstacle = Some("its controller never replaces them; delete them, or use a Deployment");
    Rollout { obstacle, ..Rollout::new(replicas(set), survey.pods_of(set), &is_updated) }
}

fn deployment<'a>(deployment: &Object, survey: &'a Survey) -> Rollout<'a> {
    let sets = survey.dependents_of(deployment);
    let revision = deployment.meta().annotations().get(DEPLOYMENT_REVISION);
    let content = |owner: &Object| {
        let template = owner.spec().get("template").view::<view::PodTemplateSpec>();
        (template.meta().annotations().json().to_value(), template.spec().to_value())
    };

    // A paused Deployment keeps its revision.
    let is_latest = |set: &&Object| set.meta().annotations().get(DEPLOYMENT_REVISION) == revision;
    let newest = sets.iter().filter(is_latest).find(|set| content(set) == content(deployment));
    let is_updated = |pod: &Object| pod.meta().controller().map(|owner| owner.uid()) == newest.map(Object::uid);

    let is_paused = deployment.spec().get("paused").as_bool() == Some(true);
    let obstacle = is_paused.then_some("it is paused; run `kubectl rollout resume`");
    Rollout {
        obstacle,
        ..Rollout::new(replicas(deployment), sets.iter().flat_map(|set| survey.pods_of(set)), &is_updated)
    }
}

fn daemon_set<'a>(set: &Object, survey: &'a Survey) -> Rollout<'a> {
    let newest = survey.dependents_of(set).iter().max_by_key(|revision| revision.field("revision").as_i64());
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
pub(super) fn conditions(workload: &Object) -> impl Iterator<Item = view::DeploymentCondition<'_>> {
    workload.status().view::<view::DeploymentStatus>().conditions()
}

/// Returns the digests of the images and of the data that a pod is bound to.
fn shipment(meta: view::ObjectMeta<'_>) -> [Option<String>; 2] {
    [IMAGES_ANNOTATION, DATA_ANNOTATION].map(|key| meta.annotations().get(key).map(str::to_owned))
}

fn replicas(workload: &Object) -> usize {
    count(workload.spec().get("replicas"))
}

fn count(number: view::Json<'_>) -> usize {
    number.as_i64().and_then(|number| number.try_into().ok()).unwrap_or(0)
}
