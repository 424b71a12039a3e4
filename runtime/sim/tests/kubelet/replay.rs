//! Plays a case through the core, and returns a trace in the form of `tests/kubelet/condense.py`.

use std::collections::BTreeMap;
use std::time::Duration;

use husk_core::io::{Hook, PodUid};
use husk_core::spec::{PodMeta, PodSpec};
use husk_core::status::{ContainerState, PodStatus, Terminated};
use husk_core::{Action, Input, Instant, Node};
use husk_sim::{Scenario, Subject, Watch};
use serde_json::{Value, json};

use super::recording::{Case, Entry, Millis};

/// Limit of virtual time, which no generated pod reaches.
const UNTIL: Duration = Duration::from_secs(240);

/// The values of a status, by subject and topic.
type Fields = BTreeMap<(String, String), String>;

/// Returns Husk's trace of a case.
pub(super) fn replay(case: &Case) -> Vec<Entry> {
    // As on the recorded node, another pod holds a part of the only CPU.
    let ballast = json!({"containers": [{"name": "app", "image": "i", "resources": {"requests": {"cpu": "100m"}}}]});
    let subjects = Subject::from_pods([pod(&case.name, &case.spec), pod("ballast", &ballast)]);
    let scenario = json!({"node": {"allocatable": {"cpu": "1"}}, "pods": {&case.name: {"containers": case.scripts}}});
    let mut scenario: Scenario = serde_json::from_value(scenario).expect("a scenario");

    // A fact is timed from a step, whose time is known from a run with the earlier facts.
    let mut trace = play(&subjects, &scenario);
    for fact in &case.facts {
        let when = &fact.when;
        let mut steps = trace.iter().filter(|entry| entry.is(&when.container, "step", &when.step));
        let Some(step) = steps.nth(when.index) else { break };

        let fact = json!({"at": step.at as f64 / 1000.0 + when.seconds, "what": fact.what});
        scenario.facts.push(serde_json::from_value(fact).expect("a fact"));
        trace = play(&subjects, &scenario);
    }
    trace
}

fn pod(name: &str, spec: &Value) -> (PodMeta, PodSpec) {
    let metadata = json!({"name": name, "namespace": "default"});
    let object = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    let mut pod = husk_api::pod_from_json(&object).expect("a pod");
    husk_api::default_pod(&mut pod);
    (husk_api::core_meta(&pod), husk_api::core_spec(&pod))
}

/// Returns the trace of the first subject.
fn play(subjects: &[Subject], scenario: &Scenario) -> Vec<Entry> {
    let pod = PodUid::from(subjects[0].id.as_str());
    let mut tracer = Tracer { pod, trace: Vec::new(), status: PodStatus::default(), fields: Fields::new() };
    husk_sim::play(subjects, scenario, UNTIL, &mut tracer).expect("no invariant is violated");
    tracer.trace
}

struct Tracer {
    pod: PodUid,
    trace: Vec<Entry>,
    /// The last status in the trace, and its fields.
    status: PodStatus,
    fields: Fields,
}

impl Tracer {
    fn push(&mut self, now: Instant, subject: &str, topic: &str, value: &str) {
        let at = now.since_epoch().as_millis() as Millis;
        let value = value.replace(&format!("({})", self.pod), "(UID)");
        self.trace.push(Entry { at, subject: subject.into(), topic: topic.into(), value });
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
                let text = words(&[event.kind.as_str(), &event.reason, &event.message]);
                return self.push(now, event.container().unwrap_or("pod"), "event", &text);
            }
            Action::Gone { pod } => return self.step(now, pod, "pod", "gone"),
            Action::RunHook { instance, hook: Hook::PostStart } => (instance, "postStart"),
            Action::RunHook { instance, hook: Hook::PreStop } => (instance, "preStop"),
            Action::Signal { instance, .. } => (instance, "stop"),
            _ => return,
        };
        self.step(now, &instance.pod, &instance.container, step);
    }

    fn settled(&mut self, _now: Instant, _node: &Node) {}

    fn decided(&mut self, now: Instant, node: &Node) {
        let Some(status) = node.status(&self.pod).filter(|status| **status != self.status) else { return };
        self.status = status.clone();

        // A field that has disappeared becomes empty.
        let mut new: Fields = self.fields.keys().map(|key| (key.clone(), String::new())).collect();
        new.extend(fields(status));
        for (key, value) in &new {
            if self.fields.get(key).map_or("", String::as_str) != value {
                self.push(now, &key.0, &key.1, value);
            }
        }
        self.fields = new;
    }
}

fn fields(status: &PodStatus) -> Fields {
    let mut fields = Fields::new();
    let mut set = |subject: &str, topic: &str, value: String| fields.insert((subject.into(), topic.into()), value);

    set("pod", "phase", words(&[status.phase.as_str(), &status.reason]));
    set("pod", "qosClass", status.qos_class.map(|class| format!("{class:?}")).unwrap_or_default());
    for condition in &status.conditions {
        let text = words(&[&format!("{:?}", condition.status), &condition.reason, &condition.message]);
        set("pod", &condition.kind, text);
    }

    for container in status.init_container_statuses.iter().chain(&status.container_statuses) {
        let name = &container.name;
        let cpu = container.allocated_resources.get("cpu");
        let state = match &container.state {
            ContainerState::Waiting { reason, message } => words(&["waiting", reason, message]),
            ContainerState::Running { .. } => "running".into(),
            ContainerState::Terminated(end) => terminated(end),
        };

        set(name, "state", state);
        set(name, "lastState", container.last_state.as_ref().map(terminated).unwrap_or_default());
        set(name, "allocatedResources", cpu.map(ToString::to_string).unwrap_or_default());
        set(name, "ready", container.ready.to_string());
        set(name, "started", container.started.to_string());
        set(name, "restartCount", container.restart_count.to_string());
    }
    fields
}

fn terminated(end: &Terminated) -> String {
    words(&["terminated", &end.reason, &end.exit_code.to_string()])
}

fn words(parts: &[&str]) -> String {
    parts.iter().copied().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}
