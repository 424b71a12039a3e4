//! Checks that neither the tolerance nor a deliberate difference hides a fault, by injecting faults into Husk's traces.

use super::compare::compare;
use super::differences::explain;
use super::recording::{self, COMMITTED, Case, Entry, Millis};
use super::replay::replay;

/// Number of pods whose traces are altered: four rounds of the generator's stories.
const PODS: usize = 112;

/// Injects a fault, or returns `None` if the trace has no place for it.
type Alteration = fn(&Case, &mut Vec<Entry>) -> Option<()>;

const ALTERATIONS: &[(&str, Alteration)] = &[
    ("another exit code", |_, trace| replace(trace, "step", "exit 0", "exit 1")),
    ("no preStop hook", |_, trace| remove(trace, "step", "preStop")),
    ("a late start", |_, trace| shift(trace, "start", 5000)),
    ("a late removal", |_, trace| shift(trace, "gone", 5000)),
    ("another phase", |_, trace| replace(trace, "phase", "Succeeded", "Failed")),
    ("another restart count", |_, trace| replace(trace, "restartCount", "2", "3")),
    ("another state", |case, trace| never_running(case, trace)),
    ("another last state", |_, trace| replace(trace, "lastState", "terminated", "terminated Error 7")),
    ("another reason", |_, trace| replace(trace, "Ready", "False PodCompleted", "False PodFailed")),
    ("never initialized", |_, trace| remove(trace, "Initialized", "True")),
    ("no pending resize", |_, trace| remove(trace, "PodResizePending", "True")),
    ("a longer stop timeout", |_, trace| replace(trace, "stopTimeout", "2", "4")),
    ("no empty resources", |_, trace| remove_throughout(trace, "resources")),
    ("no container ID", |_, trace| remove_throughout(trace, "containerID")),
    ("no mount warning", |_, trace| remove(trace, "event", "Warning FailedMount")),
    ("no hook warning", |_, trace| remove(trace, "event", "Warning FailedPreStopHook")),
    ("no probe warning", |_, trace| remove(trace, "event", "Warning Unhealthy Liveness")),
    ("no pull warning", |_, trace| remove(trace, "event", "Warning Failed Failed to pull")),
    ("another event", |_, trace| replace(trace, "event", "Normal Killing", "Warning Killing")),
    ("a short back-off", |_, trace| short_back_off(trace)),
    ("an early probe kill", |case, trace| early_probe_kill(case, trace)),
    ("an early sidecar stop", |_, trace| early_sidecar_stop(trace)),
    ("ready during postStart", ready_during_post_start),
];

#[test]
fn altered_traces_are_rejected() {
    let replayed: Vec<_> = recording::read(COMMITTED).take(PODS).map(|case| (replay(&case), case)).collect();
    let mut accepted = Vec::new();

    for (fault, alter) in ALTERATIONS {
        let mut is_applied = false;
        for (trace, case) in &replayed {
            let mut trace = trace.clone();
            if alter(case, &mut trace).is_none() {
                continue;
            }

            is_applied = true;
            trace.sort_by_key(|entry| entry.at);
            if compare(&case.trace, &trace).iter().all(|mismatch| explain(case, mismatch).is_some()) {
                accepted.push((fault, &case.name));
            }
        }
        assert!(is_applied, "no trace has a place for {fault}");
    }
    assert!(accepted.is_empty(), "{accepted:?}");
}

fn find(trace: &[Entry], topic: &str, prefix: &str) -> Option<usize> {
    trace.iter().position(|entry| entry.is(&entry.subject, topic, prefix))
}

fn replace(trace: &mut [Entry], topic: &str, prefix: &str, value: &str) -> Option<()> {
    find(trace, topic, prefix)?;
    for entry in trace.iter_mut().filter(|entry| entry.is(&entry.subject, topic, prefix)) {
        entry.value = value.into();
    }
    Some(())
}

fn remove(trace: &mut Vec<Entry>, topic: &str, prefix: &str) -> Option<()> {
    find(trace, topic, prefix)?;
    trace.retain(|entry| !entry.is(&entry.subject, topic, prefix));
    Some(())
}

fn never_running(case: &Case, trace: &mut [Entry]) -> Option<()> {
    // The kubelet may hardly show a container as running if the pod is deleted during a hook.
    case.hook_at_deletion().is_none().then(|| replace(trace, "state", "running", "waiting ContainerCreating")).flatten()
}

/// Removes a field from the status of a container that has run for long.
fn remove_throughout(trace: &mut Vec<Entry>, topic: &str) -> Option<()> {
    let is_healthy = trace.iter().any(|entry| entry.topic == "image" && entry.value.contains("/healthy-"));
    is_healthy.then(|| remove(trace, topic, "")).flatten()
}

/// Moves the first step of a kind, and everything after it.
fn shift(trace: &mut [Entry], step: &str, by: Millis) -> Option<()> {
    let first = find(trace, "step", step)?;
    trace[first..].iter_mut().for_each(|entry| entry.at += by);
    Some(())
}

/// Moves everything from a time on.
fn shift_from(trace: &mut [Entry], from: Millis, by: Millis) {
    trace.iter_mut().filter(|entry| entry.at >= from).for_each(|entry| entry.at += by);
}

fn short_back_off(trace: &mut [Entry]) -> Option<()> {
    let back_off = find(trace, "event", "Warning BackOff")?;
    find(&trace[back_off..], "step", "start")?;

    let end = trace[back_off].at + 10_000;
    shift_from(trace, end, -5000);
    Some(())
}

/// Counts the failure of a probe that runs at the start of the container.
fn early_probe_kill(case: &Case, trace: &mut [Entry]) -> Option<()> {
    let failure = find(trace, "event", "Warning Unhealthy").filter(|_| case.name.starts_with("first-probe"))?;
    let Entry { at, subject, value, .. } = trace[failure].clone();

    // After a longer delay, the two schedules can really be a period apart.
    let kind = value.split(' ').nth(2)?;
    let period = case.probe_time(&subject, kind, "periodSeconds");
    (case.probe_time(&subject, kind, "initialDelaySeconds") <= period).then(|| shift_from(trace, at, -period))
}

/// Signals a sidecar together with an app for which it had to wait.
fn early_sidecar_stop(trace: &mut [Entry]) -> Option<()> {
    let last_stop = |role| trace.iter().rposition(|entry| entry.subject.starts_with(role) && entry.value == "stop");
    let at = trace[last_stop("app")?].at;
    let sidecar = last_stop("sidecar").filter(|index| trace[*index].at >= at + 4000)?;

    trace[sidecar].at = at;
    Some(())
}

fn ready_during_post_start(case: &Case, trace: &mut Vec<Entry>) -> Option<()> {
    let name = case.hook_at_deletion()?.container;
    let hook = trace.iter().find(|entry| entry.is(name, "step", "postStart"))?.clone();
    let exit = trace.iter().find(|entry| entry.is(name, "step", "exit"))?.clone();

    trace.push(Entry { topic: "ready".into(), value: "true".into(), ..hook });
    trace.push(Entry { topic: "ready".into(), value: "false".into(), ..exit });
    Some(())
}
