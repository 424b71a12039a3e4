//! One run: drives the pods from creation to removal, and handles interrupts and the timeout.

use std::collections::HashMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use husk_api::view;
use husk_core::duration::HumanDuration;
use husk_core::io::PodUid;
use husk_core::status::{ContainerState, Phase, PodStatus};
use husk_node::container::logs::Output;
use husk_node::{Exit, Kubelet, NodeUpdate, PodHandle};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc, oneshot};

use super::exits::{Ended, Owner};
use super::limits::{Needs, Usage};
use super::printer::{Delivery, Printer};
use super::reporter::{PodRef, StatusDetails, Summary, Update, containers};
use super::verdict::{HealthCheck, Reason, Verdict};
use super::watch::{Change, PodKey};
use crate::interrupts::Interrupts;
use crate::manifest::ManifestPod;
use crate::out::err;

/// Interval at which the live view is refreshed while nothing happens.
const TICK: Duration = Duration::from_millis(200);
/// Grace period in seconds after the second Ctrl-C, counted from the first.
const SHORT_GRACE: i64 = 2;
/// Number of interrupts after which the run ends without waiting for containers.
const INTERRUPTS_TO_KILL: u32 = 3;
/// Time without progress after which a run that was interrupted or timed out stops waiting for its reader.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Time to wait for standard error, which may be the same pipe as a stalled standard output.
const WARNING_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time for loading the programs of the probes and hooks that have not run. Normally they are still loaded.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(5);

/// The condition under which a run succeeds.
pub(super) enum Goal {
    /// All pods succeed.
    Finish { timeout: Option<Duration> },
    /// The pods pass this check.
    Healthy(HealthCheck),
}

/// Outcome of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// All pods succeeded.
    Succeeded,
    /// At least one pod did not succeed.
    Failed,
    /// The timeout expired.
    TimedOut,
    /// The agent stopped, some of its notifications were lost, or the output could not be written.
    Lost,
}

/// State of a run.
pub(crate) struct Session<'a> {
    node: &'a Kubelet,
    printer: Printer,
    /// The error that has ended the output.
    output_error: Option<io::ErrorKind>,
    interrupts: Interrupts,
    node_updates: broadcast::Receiver<NodeUpdate>,
    exits: mpsc::UnboundedReceiver<Exit>,
    /// The size of a full log on an agent with the run's configuration.
    log_bytes: u64,
    /// Set with `--healthy-for`.
    health: Option<HealthCheck>,
    /// Whether the deletion of all pods has been requested.
    is_stopping: bool,
    pods: HashMap<PodUid, PodState>,
    /// The changes that `--watch` detects. `None` without that flag, and once the run is stopping.
    changes: Option<mpsc::UnboundedReceiver<Change>>,
    /// The pods that `--watch` has started, by the index of their [`PodRef`].
    watched: Vec<WatchedPod>,
    started: Instant,
    /// Time from the node's epoch to the start of the run.
    offset: Duration,
    timeout: Option<Duration>,
    timed_out: bool,
    /// Number of interrupts received.
    interrupt_count: u32,
    /// The pods without a grace period that are gone, while their containers still stop.
    lingering: Vec<PodUid>,
}

/// A pod of the manifests, whose versions run one after the other.
struct WatchedPod {
    key: PodKey,
    /// The version that is running, terminating or finished.
    current: Option<PodUid>,
    /// The version that starts when the current one has released its ports and peripherals.
    next: Option<Box<ManifestPod>>,
    /// Whether the pod is no longer in the manifests.
    is_removed: bool,
}

struct PodState {
    pod_ref: PodRef,
    phase: Phase,
    work: Work,
    /// Whether its deletion was requested after it finished.
    reaped: bool,
    /// The instances by container. The kubelet may forget the pod before its last status is shown.
    outputs: Vec<(String, Output)>,
    usage: Usage,
    /// The exits that no status has shown yet.
    exits: Vec<Ended>,
    gone: bool,
}

impl PodState {
    /// Removes and returns the exits that a status shows.
    fn take_exits(&mut self, status: &PodStatus) -> Vec<Ended> {
        let terminations = containers(status).flat_map(|container| match &container.state {
            ContainerState::Terminated(end) => [Some(end), container.last_state.as_ref()],
            _ => [None, container.last_state.as_ref()],
        });
        let ids: Vec<_> = terminations.flatten().map(|end| &end.container_id).collect();
        self.exits.extract_if(.., |exit| ids.contains(&&exit.id)).collect()
    }
}

/// Determines whether a pod that succeeds has done its work.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    /// A pod without a Job may end when it is told to.
    Open,
    Job,
    /// The run has stopped a Job's pod, whose program may exit with 0 on the signal.
    Interrupted,
}

impl<'a> Session<'a> {
    /// Creates a session without pods.
    pub(super) fn new(
        node: &'a Kubelet,
        printer: Printer,
        interrupts: Interrupts,
        exits: mpsc::UnboundedReceiver<Exit>,
        goal: Goal,
        log_bytes: u64,
    ) -> Self {
        let (timeout, health) = match goal {
            Goal::Finish { timeout } => (timeout, None),
            Goal::Healthy(check) => (None, Some(check)),
        };

        Self {
            node,
            printer,
            output_error: None,
            interrupts,
            node_updates: node.watch(),
            exits,
            log_bytes,
            health,
            is_stopping: false,
            pods: HashMap::new(),
            changes: None,
            watched: Vec::new(),
            started: Instant::now(),
            offset: SystemTime::now().duration_since(node.epoch()).unwrap_or_default(),
            timeout,
            timed_out: false,
            interrupt_count: 0,
            lingering: Vec::new(),
        }
    }

    /// Applies the pods, and runs until they are gone.
    pub(crate) async fn run(mut self, pods: Vec<ManifestPod>) -> Outcome {
        for (index, found) in pods.into_iter().enumerate() {
            self.apply(index, found);
        }
        self.finish().await
    }

    /// Runs the pods that a watcher sends, until the run is stopped.
    pub(super) async fn watch(mut self, changes: mpsc::UnboundedReceiver<Change>) -> Outcome {
        self.changes = Some(changes);
        self.finish().await
    }

    fn apply(&mut self, index: usize, found: ManifestPod) -> PodUid {
        let pod_ref = PodRef { index, name: found.name().into() };
        let pod = Arc::new(found.pod.clone());
        self.printer.update(self.started.elapsed(), &pod_ref, Update::Created(pod.clone()));

        let object = view::meta(found.written());
        let kind = found.written()["kind"].as_str().unwrap_or("Pod");
        let (work, owner) = if kind == "Job" { (Work::Job, Owner::Job) } else { (Work::Open, Owner::Other) };
        if let Some(health) = &mut self.health {
            health.add(&pod_ref.name, &pod, owner);
        }

        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let usage = Usage::new(format!("{kind} {namespace}/{}", object.name()), pod.clone(), owner);

        let started = self.node.epoch() + self.offset;
        let mut outputs = Vec::new();
        let PodHandle { uid, .. } = self.node.apply_with(found.pod, found.base, &mut |handle| {
            for (container, log) in &handle.logs {
                self.printer.logs.follow(&pod_ref, container, log, started);
                outputs
                    .extend(self.node.logs().output(&handle.uid, container).map(|output| (container.clone(), output)));
            }
        });

        let state = PodState {
            pod_ref,
            phase: Phase::Pending,
            work,
            reaped: false,
            outputs,
            usage,
            exits: Vec::new(),
            gone: false,
        };
        self.pods.insert(uid.clone(), state);
        uid
    }

    fn on_change(&mut self, change: Change) {
        let (key, next) = match change {
            Change::Start(key, found) => (key, Some(found)),
            Change::Remove(key) => (key, None),
            Change::Message(text) => return self.printer.message(self.started.elapsed(), text),
        };

        let index = self.watched.iter().position(|pod| pod.key == key).unwrap_or(self.watched.len());
        let current = self.watched.get(index).and_then(|pod| pod.current.clone());
        let pod = WatchedPod { key, current: current.clone(), is_removed: next.is_none(), next };
        match self.watched.get_mut(index) {
            Some(known) => *known = pod,
            None => self.watched.push(pod),
        }

        match current.filter(|uid| self.pods.get(uid).is_some_and(|pod| !pod.gone)) {
            Some(uid) => self.node.delete(&uid, None),
            None => self.replace(index),
        }
    }

    /// Forgets a watched pod that is gone and outdated, and starts its next version. A lingering pod is left until the
    /// node forgets it, because it still writes its log and holds its ports.
    fn replace(&mut self, index: usize) {
        let Some(pod) = self.watched.get_mut(index).filter(|pod| pod.is_removed || pod.next.is_some()) else { return };
        if pod.current.as_ref().is_some_and(|uid| self.lingering.contains(uid)) {
            return;
        }

        let next = pod.next.take();
        if let Some(previous) = pod.current.take() {
            self.pods.remove(&previous);
            self.printer.logs.retire(index);
        }

        self.watched[index].current = next.map(|found| self.apply(index, *found));
    }

    /// Lets the run end when the current pods are gone.
    fn stop_watching(&mut self) {
        self.changes = None;
        self.watched.iter_mut().for_each(|pod| pod.next = None);
    }

    /// Runs until all pods are gone, and no more can follow.
    async fn finish(mut self) -> Outcome {
        let (timeout, mut ran_out) = (self.timeout, false);
        let mut time_is_up = pin!(async {
            match timeout {
                Some(timeout) => tokio::time::sleep(timeout).await,
                None => std::future::pending().await,
            }
        });
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut service_problems, mut reported) = (self.node.network().service_problems(), Vec::new());
        service_problems.mark_changed();
        while self.changes.is_some() || !self.pods.values().all(|pod| pod.gone) || self.awaits_lingering_pods() {
            tokio::select! {
                // Order matters: user input first, and log lines only after all earlier notifications.
                biased;
                _ = self.interrupts.next() => self.on_interrupt(),
                () = &mut time_is_up, if !ran_out => {
                    ran_out = true;
                    self.on_timeout();
                }
                notice = self.node_updates.recv() => match notice {
                    Ok(notice) => {
                        // An exit is sent before the status that shows it.
                        while let Ok(exit) = self.exits.try_recv() {
                            self.on_exit(exit).await;
                        }
                        self.on_node_update(notice);
                    }
                    Err(error) => {
                        // This loop never blocks, so it should not fall behind.
                        let cause = match error {
                            RecvError::Lagged(missed) => format!("{missed} notifications were lost"),
                            RecvError::Closed => "the agent stopped".to_owned(),
                        };
                        err(format_args!("error: {cause}: the outcome of the pods is unknown"));
                        return self.end(Outcome::Lost, Summary::default()).await;
                    }
                },
                Some(change) = async { self.changes.as_mut()?.recv().await } => self.on_change(change),
                Ok(()) = service_problems.changed() => {
                    let current = service_problems.borrow_and_update().clone();
                    for problem in current.iter().filter(|problem| !reported.contains(*problem)) {
                        self.note(&format!("Service {}/{}: {}", problem.namespace, problem.name, problem.message));
                    }
                    reported = current;
                }
                delivery = self.printer.forward_one(), if self.output_error.is_none() => {
                    if let Delivery::Ended(Err(error)) = delivery {
                        self.on_output_error(&error);
                    }
                }
                _ = tick.tick() => self.printer.tick(self.started.elapsed()),
            }
            self.check_health();
        }

        let verdict = self.health.take().map(|health| health.finish(self.started.elapsed()));
        let outcome = self.outcome(verdict.as_ref());
        let limits = self.suggested_limits();
        self.end(outcome, Summary { limits, verdict }).await
    }

    fn awaits_lingering_pods(&self) -> bool {
        !self.lingering.is_empty() && self.interrupt_count < INTERRUPTS_TO_KILL
    }

    /// Stops the pods once `--healthy-for` needs no more from them.
    fn check_health(&mut self) {
        // A pending update may be a failure that has occurred in time.
        if self.is_stopping || !self.node_updates.is_empty() {
            return;
        }

        let Some(health) = &mut self.health else { return };
        health.on_findings(
            self.node
                .findings()
                .borrow()
                .iter()
                .filter_map(|finding| self.pods.get(&finding.pod).map(|state| (state.pod_ref.index, finding))),
        );

        match health.advance(self.started.elapsed()) {
            Some(Verdict::Healthy(time)) => {
                self.note(&format!("ready for {}: stopping gracefully", HumanDuration(time)))
            }
            Some(Verdict::Unhealthy(_)) => self.note("the health check has failed: stopping gracefully"),
            None => return,
        }
        self.delete_all(None);
    }

    async fn on_exit(&mut self, exit: Exit) {
        let Some(state) = self.pods.get_mut(&exit.instance.pod) else { return };
        let ended = Ended::from(&exit);
        if let Some(health) = &mut self.health {
            health.on_exit(state.pod_ref.index, &ended);
        }

        if let Some(container) = state.usage.container(&ended.container)
            && let Ok(needs) =
                tokio::time::timeout(MEASURE_TIMEOUT, Needs::measure(&exit.container, container, self.log_bytes)).await
        {
            state.usage.on_exit(&ended, needs);
        }
        state.exits.push(ended);
    }

    /// Returns the suggested limits as YAML. The replicas of a workload share one document.
    fn suggested_limits(&self) -> Option<String> {
        let mut pods: Vec<_> = self.pods.values().collect();
        pods.sort_by_key(|pod| pod.pod_ref.index);

        let documents = pods.chunk_by(|one, other| one.usage.source == other.usage.source).filter_map(|replicas| {
            let mut usage = replicas[0].usage.clone();
            replicas.iter().for_each(|replica| usage.merge(&replica.usage));
            usage.to_yaml()
        });
        documents.reduce(|all, next| format!("{all}\n---\n{next}"))
    }

    /// Writes the remaining output, and returns the final outcome.
    async fn end(mut self, outcome: Outcome, summary: Summary) -> Outcome {
        if self.output_error.is_none() {
            self.flush(summary).await;
        }

        match self.output_error {
            None | Some(io::ErrorKind::BrokenPipe) => outcome,
            Some(_) => Outcome::Lost,
        }
    }

    /// Waits for the reader, until a signal arrives. A run that was already stopped also gives up on a stalled reader.
    async fn flush(&mut self, summary: Summary) {
        let was_stopped = self.timed_out || summary.verdict.is_some() || self.interrupt_count > 0;
        let progress = self.printer.progress.clone();
        let stalled = async { while tokio::time::timeout(STALL_TIMEOUT, progress.notified()).await.is_ok() {} };

        let written = tokio::select! {
            written = self.printer.finish(self.started.elapsed(), summary) => Some(written),
            _ = self.interrupts.next() => None,
            () = stalled, if was_stopped => None,
        };
        match written {
            Some(Err(error)) if error.kind() != io::ErrorKind::BrokenPipe => self.on_output_error(&error),
            Some(_) => {}
            None => warn_of_unread_output().await,
        }
    }

    /// Stops the pods because the reader has gone (`| head`) or the disk is full. They must not keep running unobserved.
    fn on_output_error(&mut self, error: &io::Error) {
        self.output_error = Some(error.kind());
        self.health.iter_mut().for_each(|health| health.interrupt("could not write its output"));
        self.delete_all(None);

        match error.kind() {
            io::ErrorKind::BrokenPipe => err("standard output was closed: stopping gracefully"),
            _ => err(format_args!("error: cannot write to standard output: {error}; redirect it to another file")),
        }
    }

    fn outcome(&self, verdict: Option<&Verdict>) -> Outcome {
        match verdict {
            Some(Verdict::Healthy(_)) => return Outcome::Succeeded,
            Some(Verdict::Unhealthy(failure)) if failure.reason == Reason::TimedOut => return Outcome::TimedOut,
            Some(Verdict::Unhealthy(_)) => return Outcome::Failed,
            None if self.timed_out => return Outcome::TimedOut,
            None => {}
        }

        let has_succeeded = |pod: &PodState| pod.phase == Phase::Succeeded && pod.work != Work::Interrupted;
        let all_succeeded = !self.pods.is_empty() && self.pods.values().all(has_succeeded);
        if all_succeeded { Outcome::Succeeded } else { Outcome::Failed }
    }

    fn on_node_update(&mut self, notice: NodeUpdate) {
        let (at, pod, update) = match notice {
            NodeUpdate::Event { at, event } => (at, event.pod.clone(), Update::Event(event)),
            NodeUpdate::Status { at, pod, status, views, .. } => {
                let Some(state) = self.pods.get_mut(&pod) else { return };
                let exits = state.take_exits(&status);
                let signals = state.outputs.iter().filter_map(|(name, output)| {
                    Some((name.clone(), output.instances.borrow().last.as_ref()?.stop_signal()))
                });
                (at, pod, Update::Status(status, StatusDetails { views, stop_signals: signals.collect(), exits }))
            }
            NodeUpdate::Gone { at, pod } => {
                let Some(state) = self.pods.get(&pod) else { return };
                (at, pod, Update::Gone(state.usage.suggestions()))
            }
            NodeUpdate::Forgotten { pod, .. } => return self.on_forgotten(&pod),
            NodeUpdate::Moved { .. } | NodeUpdate::Node { .. } | NodeUpdate::ShutDown { .. } => return,
        };
        let Some(state) = self.pods.get_mut(&pod) else { return };
        self.printer.update(at.since_epoch().saturating_sub(self.offset), &state.pod_ref, update.clone());
        match update {
            Update::Status(status, ..) => {
                state.phase = status.phase;
                state.usage.on_status(&status);
                self.health.iter_mut().for_each(|health| health.on_status(state.pod_ref.index, &status));

                if status.phase.is_terminal() && !state.reaped {
                    // Delete a finished pod at once, since it cannot be inspected later.
                    state.reaped = true;
                    self.node.delete(&pod, None);
                }
            }
            Update::Event(event) => {
                self.health.iter_mut().for_each(|health| health.on_event(state.pod_ref.index, &event))
            }
            Update::Gone(_) => {
                state.gone = true;
                self.lingering.extend((!state.phase.is_terminal()).then_some(pod));
                let index = state.pod_ref.index;
                self.replace(index);
            }
            Update::Created(_) | Update::Log(..) | Update::Lost(..) => {}
        }
    }

    fn on_forgotten(&mut self, pod: &PodUid) {
        self.lingering.retain(|other| other != pod);

        if let Some(state) = self.pods.get(pod).filter(|state| state.gone) {
            self.replace(state.pod_ref.index);
        }
    }

    fn on_interrupt(&mut self) {
        self.interrupt_count += 1;
        self.health.iter_mut().for_each(|health| health.interrupt("was interrupted by a signal"));

        let (grace, note) = match self.interrupt_count {
            1 => (None, "stopping gracefully; Ctrl-C again to shorten the grace period"),
            2 => (Some(SHORT_GRACE), "stopping with a short grace period; Ctrl-C again to kill"),
            0 | INTERRUPTS_TO_KILL.. => (Some(0), "killing"),
        };
        self.note(note);
        self.delete_all(grace);
    }

    fn on_timeout(&mut self) {
        if self.changes.is_none() && self.pods.values().all(|pod| pod.phase.is_terminal()) {
            // The pods finished in time. Only cleanup remains.
            return;
        }
        self.timed_out = true;
        let after = HumanDuration(self.timeout.unwrap_or_default());
        self.note(&format!("timed out after {after}: stopping gracefully"));
        self.delete_all(None);
    }

    fn delete_all(&mut self, grace: Option<i64>) {
        self.is_stopping = true;
        self.stop_watching();
        for (uid, pod) in self.pods.iter_mut().filter(|(_, pod)| !pod.gone) {
            if pod.work == Work::Job && !pod.phase.is_terminal() {
                pod.work = Work::Interrupted;
                let text = format!("{} has not finished, so its Job fails", pod.pod_ref.name);
                self.printer.message(self.started.elapsed(), text);
            }
            self.node.delete(uid, grace);
        }
    }

    fn note(&mut self, text: &str) {
        self.printer.note(self.started.elapsed(), text);
    }
}

/// Reports that the output is incomplete, unless standard error is blocked too.
async fn warn_of_unread_output() {
    let (sender, written) = oneshot::channel::<()>();

    // The runtime would wait for one of its own threads at the exit.
    let _ = std::thread::Builder::new().spawn(move || {
        err("warning: the output is incomplete, because the run was stopped before standard output had been read");
        drop(sender);
    });
    let _ = tokio::time::timeout(WARNING_TIMEOUT, written).await;
}
