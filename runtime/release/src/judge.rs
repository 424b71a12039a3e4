//! Derives the states of a pod's duties from one observation.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::duty::{Duty, Exits, Finding, State, Task};
use crate::report::{DutyReport, WorkReport};

/// Time for a step that ends by itself, such as a compilation. It is the default of `progressDeadlineSeconds`.
pub const STEP_TIME: Duration = Duration::from_secs(600);
/// Time for which a pod may be unable to start. Its ConfigMap or its claim may be applied just after it.
const BLOCKED_TIME: Duration = Duration::from_secs(20);

/// The state of a pod.
#[derive(Clone, Debug)]
pub struct Pod<'a> {
    /// Its namespace and name.
    pub name: String,
    /// Its uid.
    pub uid: &'a str,
    /// Its progress.
    pub stage: Stage,
    /// The reason why it does not work.
    pub cause: &'a str,
    /// Its init containers, sidecars and app containers.
    pub containers: Vec<Container<'a>>,
}

/// The progress of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The node has rejected or evicted it.
    Failed,
    /// It lacks an image, a volume, a port, a peripheral or a resource.
    Blocked,
    /// The node sets it up, or compiles its modules.
    Creating,
    /// Its init containers or the initial delay of a readiness probe may take this long.
    Initializing(Duration),
    /// A startup probe has not succeeded yet, and may take this long.
    StartingUp(Duration),
    /// It is not ready, or the last run of a liveness probe has failed.
    Unready,
    /// It is ready, but a probe has no result yet, or has failed fewer times than its threshold.
    Unprobed,
    /// It is ready.
    Ready,
}

/// The state of a container.
#[derive(Clone, Debug)]
pub struct Container<'a> {
    /// Its name.
    pub name: &'a str,
    /// The state of its latest instance.
    pub run: Run,
    /// Its restart count.
    pub restarts: u64,
    /// The latest report of that instance.
    pub report: Option<&'a WorkReport>,
}

/// The state of a container's instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Run {
    /// It has not started.
    Waiting,
    /// It runs.
    Running,
    /// It has exited, and should not have.
    Exited,
    /// It has finished its work.
    Completed,
}

/// Adds the findings about a pod of the object `subject`.
pub fn judge(subject: &str, pod: &Pod<'_>, findings: &mut Vec<Finding>) {
    let mut add = |container: &str, task, state, message: &str, exits| {
        let duty = Duty { subject: subject.into(), container: container.into(), task };
        findings.push(Finding { duty, state, pod: Some(pod.name.clone()), message: message.into(), exits });
    };

    let start = match pod.stage {
        Stage::Failed => State::failed_after(Duration::ZERO),
        Stage::Blocked => State::failed_after(BLOCKED_TIME),
        Stage::Creating => State::Preparing(STEP_TIME),
        _ => State::Fulfilled,
    };
    add("", Task::Start, start, pod.cause, None);

    for Container { name, run, restarts, report } in &pod.containers {
        let state = match run {
            Run::Waiting => State::Undecided,
            Run::Running | Run::Completed => State::Fulfilled,
            Run::Exited => State::FAILING,
        };
        let exits = Exits { instance: format!("{}/{name}", pod.uid), count: restarts + u64::from(*run == Run::Exited) };
        let message = if *run == Run::Exited { pod.cause.into() } else { format!("container {name} keeps restarting") };
        add(name, Task::Run, state, &message, Some(exits));

        match report {
            Some(report) => {
                judge_report(name, report, &mut |task, state, message| add(name, task, state, message, None))
            }
            None if *run == Run::Running => {
                let message = format!("container {name} has not reported its duties, as its predecessor did");
                add(name, Task::Report, State::Silent, &message, None);
            }
            None => {}
        }
    }

    // A guest that does no work is often unready for that reason, and its report is the better account.
    let is_idle = pod.containers.iter().any(|container| container.report.is_some_and(WorkReport::is_idle));
    let ready = match pod.stage {
        Stage::Initializing(time) => State::Starting(time),
        Stage::StartingUp(time) => State::Preparing(time),
        Stage::Unready if !is_idle => State::FAILING,
        Stage::Failed | Stage::Blocked | Stage::Creating | Stage::Unready | Stage::Unprobed => State::Undecided,
        Stage::Ready => State::Fulfilled,
    };
    add("", Task::Ready, ready, pod.cause, None);
}

fn judge_report(container: &str, report: &WorkReport, add: &mut dyn FnMut(Task, State, &str)) {
    let failed = |symptom: &str| State::Failed { symptom: symptom.into(), limit: None };
    let total = report.working.saturating_add(report.failing);
    let summary = format!("container {container} reports {}/{total} working: {}", report.working, report.cause);
    let summary = summary.trim_end_matches([':', ' ']);

    add(Task::Report, State::Fulfilled, "");
    for DutyReport { name, symptom } in &report.duties {
        let task = Task::Named(name.clone());
        match symptom {
            Some(symptom) => add(task, failed(symptom), &format!("{summary}; failing: {name} ({symptom})")),
            None => add(task, State::Fulfilled, ""),
        }
    }

    if report.failing > 0 && report.duties.iter().all(|duty| duty.symptom.is_none()) {
        add(Task::Count(report.failing), failed("failing"), summary);
    }
    add(Task::Work, if report.is_idle() { failed("idle") } else { State::Fulfilled }, summary);
}
