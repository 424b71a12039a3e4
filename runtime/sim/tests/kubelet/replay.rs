//! Plays a case through the core, and returns a trace in the form of `tests/kubelet/condense.py`.

use std::time::Duration;

use husk_api::{Gates, Subresource, WallClockEpoch, k8s};
use husk_core::io::{Hook, InstanceRef, PodUid};
use husk_core::spec::{PodMeta, PodSpec};
use husk_core::status::PodStatus;
use husk_core::{Action, Input, Instant, Node};
use husk_sim::{Scenario, Subject, Watch};
use serde_json::{Value, json};

use super::recording::{Case, Entry, Millis};
use super::status::Status;

/// Limit of virtual time, which no generated pod reaches.
const UNTIL: Duration = Duration::from_secs(240);

/// Returns Husk's trace of a case.
pub(super) fn replay(case: &Case) -> Vec<Entry> {
    // As on the recorded node, another pod holds a part of the only CPU.
    let ballast = json!({"containers": [{"name": "app", "image": "i", "resources": {"requests": {"cpu": "100m"}}}]});
    let mut object = pod(&case.name, &case.spec);
    let subjects = Subject::from_pods([&object, &pod("ballast", &ballast)].map(core_pod));

    let set_up = json!({"takes": 0.1, "fails": if lacks_volume(&object) { 1000 } else { 0 }});
    let scripts = json!({&case.name: {"containers": case.scripts, "setUp": set_up}});
    let scenario = json!({"node": {"allocatable": {"cpu": "1"}}, "pods": scripts});
    let mut scenario: Scenario = serde_json::from_value(scenario).expect("a scenario");

    // A fact is timed from a step, whose time is known from a run with the earlier facts.
    let mut run = play(&subjects, &scenario);
    for fact in &case.facts {
        let when = &fact.when;
        let mut steps = run.trace.iter().filter(|entry| entry.is(&when.container, "step", &when.step));
        let Some(step) = steps.nth(when.index) else { break };
        let at = step.at + (when.seconds * 1000.0).round() as Millis;

        if let Some(change) = fact.what.pointer("/update/change/resources") {
            object.status = run.statuses.iter().rfind(|(since, _)| *since <= at).map(|(_, it)| api_status(it));
            resize(&mut object, change);
        }

        let fact = json!({"at": at as f64 / 1000.0, "what": fact.what});
        scenario.facts.push(serde_json::from_value(fact).expect("a fact"));
        run = play(&subjects, &scenario);
    }
    run.trace
}

fn pod(name: &str, spec: &Value) -> k8s::Pod {
    let metadata = json!({"name": name, "namespace": "default", "resourceVersion": "1"});
    let object = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    let mut pod = husk_api::pod_from_json(&object).expect("a pod");
    husk_api::default_pod(&mut pod);
    pod
}

fn core_pod(pod: &k8s::Pod) -> (PodMeta, PodSpec) {
    (husk_api::core_meta(pod), husk_api::core_spec(pod))
}

/// Returns whether the pod uses a volume whose source is missing. The generator names such a source `absent`.
fn lacks_volume(pod: &k8s::Pod) -> bool {
    let unused = husk_api::unused_volumes(&pod.metadata, pod.spec.as_ref());
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());

    let mut used = volumes.filter(|volume| !unused.contains(&volume.name.as_str())).map(|it| json!(it).to_string());
    used.any(|volume| volume.contains("absent") && !volume.contains("optional"))
}

/// Applies a resize that kube-apiserver has accepted, and checks that Husk's API does so with Husk's status.
fn resize(pod: &mut k8s::Pod, change: &Value) {
    let old = pod.clone();
    let spec = pod.spec.as_mut().expect("a spec");
    let mut containers = spec.init_containers.iter_mut().flatten().chain(&mut spec.containers);
    let container = containers.find(|container| container.name == change["container"]).expect("the container");
    container.resources = serde_json::from_value(json!({"requests": change["requests"]})).expect("resources");

    let errors = husk_api::validate_pod_update(&old, pod, Subresource::Resize, &Gates::default());
    assert!(errors.is_empty(), "{:?}: {errors:?}", pod.metadata.name);
}

/// Returns the observations of the first subject.
fn play(subjects: &[Subject], scenario: &Scenario) -> Tracer {
    let pod = PodUid::from(subjects[0].id.as_str());
    let mut tracer =
        Tracer { pod, trace: Vec::new(), statuses: Vec::new(), status: Status::default(), signalled: Vec::new() };
    husk_sim::play(subjects, scenario, UNTIL, &mut tracer).expect("no invariant is violated");
    tracer
}

struct Tracer {
    pod: PodUid,
    trace: Vec<Entry>,
    statuses: Vec<(Millis, PodStatus)>,
    /// The fields of the last status.
    status: Status,
    /// The instances whose stop timeouts are not in the trace yet.
    signalled: Vec<InstanceRef>,
}

impl Tracer {
    fn push(&mut self, now: Instant, subject: &str, topic: &str, value: &str) {
        let value = value.replace(&format!("({})", self.pod), "(UID)");
        self.trace.push(Entry { at: millis(now), subject: subject.into(), topic: topic.into(), value });
    }

    fn step(&mut self, now: Instant, pod: &PodUid, subject: &str, step: &str) {
        if *pod == self.pod {
            self.push(now, subject, "step", step);
        }
    }
}

impl Watch for Tracer {
    fn input(&mut self, now: Instant, input: &Input) {
        let (instance, step) = match input {
            Input::Applied { meta, .. } => return self.step(now, &meta.uid.as_str().into(), "pod", "apply"),
            Input::DeleteRequested { pod, .. } => return self.step(now, pod, "pod", "delete"),
            Input::ImageReady { instance, pulled: Some(_), .. } => (instance, "pull".into()),
            Input::ImageFailed { instance, .. } => (instance, "pull failed".into()),
            Input::Started { instance, .. } => (instance, "start".into()),
            Input::StartFailed { instance, .. } => (instance, "exit 128".into()),
            Input::Exited { instance, outcome, .. } => (instance, format!("exit {}", outcome.exit_code())),
            _ => return,
        };
        self.step(now, &instance.pod, &instance.container, &step);
    }

    fn action(&mut self, now: Instant, action: &Action) {
        let (instance, step) = match action {
            Action::Record { event } if event.pod == self.pod => {
                // A scenario cannot name the cause of a failed setup, which here is always a volume.
                let reason = event.reason.replace("FailedCreatePodSandBox", "FailedMount");
                let text = format!("{} {reason} {}", event.kind.as_str(), event.message);
                return self.push(now, event.container().unwrap_or("pod"), "event", text.trim_end());
            }
            Action::Gone { pod } => return self.step(now, pod, "pod", "gone"),
            Action::RunHook { instance, hook: Hook::PostStart } => (instance, "postStart"),
            Action::RunHook { instance, hook: Hook::PreStop } => (instance, "preStop"),
            Action::Signal { instance, .. } => {
                self.signalled.extend((instance.pod == self.pod).then(|| instance.clone()));
                (instance, "stop")
            }
            _ => return,
        };
        self.step(now, &instance.pod, &instance.container, step);
    }

    fn settled(&mut self, now: Instant, node: &Node) {
        for instance in std::mem::take(&mut self.signalled) {
            let kill_at = node.stopping(now, &instance).and_then(|stop| stop.kill_at);
            let timeout = kill_at.map_or(0.0, |at| (at - now).as_secs_f64());
            self.push(now, &instance.container, "stopTimeout", &timeout.to_string());
        }
    }

    fn decided(&mut self, now: Instant, node: &Node) {
        let Some(mut status) = node.status(&self.pod).cloned() else { return };

        // The API server counts a deletion as a generation, and the simulator does not.
        if self.trace.iter().any(|entry| entry.is("pod", "step", "delete")) {
            status.observed_generation += 1;
            status.conditions.iter_mut().for_each(|condition| condition.observed_generation += 1);
        }
        if self.statuses.last().is_some_and(|(_, last)| *last == status) {
            return;
        }

        let text = json!(api_status(&status)).to_string().replace(&format!("({})", self.pod), "(UID)");
        self.status.update(millis(now), text.parse().expect("JSON"), &mut self.trace);
        self.statuses.push((millis(now), status));
    }
}

fn api_status(status: &PodStatus) -> k8s::PodStatus {
    husk_api::status_object(status, &WallClockEpoch(Default::default()))
}

fn millis(instant: Instant) -> Millis {
    instant.since_epoch().as_millis() as Millis
}
