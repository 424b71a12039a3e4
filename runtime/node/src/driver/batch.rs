//! Handles the waiting results of containers together, so that they share one sync, record and status of their pod.
//!
//! Each of the three takes time in proportion to the pod's containers.

use std::time::Duration;

use husk_core::io::{InstanceRef, PodUid, ProbeOutcome, Urgency};
use husk_core::{Input, Node};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{Driver, TaskResult};

/// Maximum number of results in a batch. Their events must fit into the buffer of the updates.
const MAX_BATCH: usize = 128;
/// Time by which a batch is delayed for each other app container of its pod. The start or stop of all containers takes
/// time in proportion to their number too, so a larger pod needs no more batches.
const DELAY_PER_CONTAINER: Duration = Duration::from_micros(100);
/// Maximum number of containers that add to the delay, which also holds back the results of other pods.
const MAX_AWAITED_CONTAINERS: usize = 300;
/// The resolution of timers. Shorter delays are left out.
const MIN_DELAY: Duration = Duration::from_millis(1);

impl TaskResult {
    /// Returns the instance of a result that can be part of a batch.
    fn instance(&self) -> Option<&InstanceRef> {
        match self {
            Self::Image { instance, .. }
            | Self::Created { instance, .. }
            | Self::Hook { instance, .. }
            | Self::Exited { instance, .. }
            | Self::Input(
                Input::ImagePulling { instance }
                | Input::ImageFailed { instance, .. }
                | Input::ProbeResult { instance, .. }
                | Input::Remark { instance, .. },
            ) => Some(instance),
            _ => None,
        }
    }

    /// Returns the number of containers that start and stop together with the container of this result.
    fn peers(&self, node: &Node) -> usize {
        let Some(instance) = self.instance() else { return 0 };
        let apps = node.spec(&instance.pod).map(|spec| &*spec.containers).unwrap_or_default();
        if apps.iter().any(|app| *app.name == *instance.container) { apps.len() - 1 } else { 0 }
    }

    /// Returns whether this is the result of a probe that agrees with its verdict, and so causes no sync.
    fn confirms_verdict(&self, node: &Node) -> bool {
        let Self::Input(Input::ProbeResult { instance, kind, result, .. }) = self else { return false };
        let has_passed = matches!(result, ProbeOutcome::Success | ProbeOutcome::Warning);
        node.probe_verdict(&instance.pod, &instance.container, *kind) == Some(has_passed)
    }

    /// Returns whether this is the exit of a container whose `postStart` hook delays later containers (HOOK-01). Its
    /// restart must have begun before the core learns of their exits.
    fn ends_batch(&self, node: &Node) -> bool {
        let Self::Exited { instance, .. } = self else { return false };
        let container = node.spec(&instance.pod).and_then(|spec| spec.container(&instance.container));
        container.is_some_and(|(_, container)| container.post_start.is_some())
    }

    fn can_join(&self, batch: &[Self]) -> bool {
        match self {
            // A failed probe or hook must stop its container first, because that decides whether the container restarts.
            Self::Exited { instance, .. } => batch.iter().all(|earlier| earlier.instance() != Some(instance)),
            _ => self.instance().is_some(),
        }
    }
}

/// The results that tasks have sent to the driver.
pub(super) struct Results {
    receiver: mpsc::UnboundedReceiver<TaskResult>,
    /// The first result of the next batch, and the time at which that batch is due.
    first: Option<(TaskResult, Instant)>,
    /// Whether the last batch has left results behind. They have waited already, so delays do not add up.
    is_behind: bool,
}

impl Results {
    pub(super) const fn new(receiver: mpsc::UnboundedReceiver<TaskResult>) -> Self {
        Self { receiver, first: None, is_behind: false }
    }

    /// Waits until a batch is due, and returns its first result. This is cancel-safe.
    pub(super) async fn recv(&mut self, node: &Node) -> Option<TaskResult> {
        if self.first.is_none() {
            let first = self.receiver.recv().await?;
            let is_backlog = !self.receiver.is_empty();
            let is_overdue = self.is_behind || self.receiver.len() >= MAX_BATCH;
            let peers = first.peers(node);

            let delay = DELAY_PER_CONTAINER * peers.min(MAX_AWAITED_CONTAINERS) as u32;
            let delay =
                if is_overdue || delay < MIN_DELAY || first.confirms_verdict(node) { Duration::ZERO } else { delay };
            self.first = Some((first, Instant::now() + delay));

            // A result wakes the driver ahead of the tasks of the other containers. The subscribers also need a turn
            // between two batches.
            if peers > 0 || is_backlog {
                tokio::task::yield_now().await;
            }
        }

        let due = self.first.as_ref()?.1;
        if due > Instant::now() {
            tokio::time::sleep_until(due).await;
        }
        self.first.take().map(|(first, _)| first)
    }
}

impl Driver {
    /// Handles a result, together with those behind it that can share its batch.
    pub(super) fn handle_task_results(&mut self, first: TaskResult) {
        let mut batch = Vec::new();
        let mut next = Some(first);
        while let Some(result) = next.take_if(|result| result.can_join(&batch)) {
            let is_last = result.ends_batch(&self.node);
            batch.push(result);
            if !is_last && batch.len() < MAX_BATCH {
                next = self.results.receiver.try_recv().ok();
            }
        }

        self.results.is_behind = !self.results.receiver.is_empty();

        // A result that cannot join is the first of the next batch, unless it is the first of all.
        match next {
            Some(result) if batch.is_empty() => self.handle_task_result(result),
            next => {
                self.results.first = next.map(|result| (result, Instant::now()));
                self.handle_batch(batch);
            }
        }
    }

    fn handle_batch(&mut self, batch: Vec<TaskResult>) {
        let mut with_exits = Vec::new();
        self.node.begin_batch(self.now());
        for result in batch {
            if let TaskResult::Exited { instance, .. } = &result {
                add_new(&mut with_exits, &instance.pod);
            }
            self.handle_task_result(result);
        }
        self.node.end_batch();

        // An exit changes the status, which is then published without the instance's conditions.
        for pod in with_exits {
            self.update_guest_conditions(&pod);
        }
        self.run_created();
    }

    /// Runs the instances that a batch has created.
    fn run_created(&mut self) {
        let mut pods = Vec::new();
        let mut persisted = Vec::new();
        for (instance, container) in std::mem::take(&mut self.created) {
            add_new(&mut pods, &instance.pod);
            if self.needs_checkpoint(&instance) && add_new(&mut persisted, &instance.pod) {
                self.persist(&instance.pod, Urgency::Soon);
            }
            self.run_instance(instance, container);
        }

        let mut has_variables = false;
        for pod in pods {
            let Some(local) = self.pods.get_mut(&pod) else { continue };
            local.pod.compact();
            has_variables |= !local.variables.is_empty();

            if self.deps.devices.simulated().next().is_some() {
                self.publish_guest_conditions(&pod);
            }
        }

        // An object may have changed while an instance was being created.
        if has_variables {
            self.check_variables();
        }
    }
}

/// Adds a pod to a list, and returns whether it was missing.
fn add_new(pods: &mut Vec<PodUid>, pod: &PodUid) -> bool {
    let is_new = !pods.contains(pod);
    if is_new {
        pods.push(pod.clone());
    }
    is_new
}
