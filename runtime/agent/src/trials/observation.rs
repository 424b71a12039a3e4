//! Reads the inputs of a trial from a pod's status.

use husk_api::internal::{trial, view};
use husk_core::reasons;

/// Maximum number of characters of a cause.
const MAX_CAUSE: usize = 300;

/// The state of a pod, ordered by how well it explains a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    Ready,
    /// The pod is being set up, or downloads or compiles an image.
    Starting,
    /// A container runs, but the pod is not ready.
    Unready,
    /// A container has exited.
    Exited,
    PullFailed,
    /// The pod does not fit, or a container cannot be created.
    Blocked,
    /// The node has rejected or evicted the pod.
    Failed,
}

/// The summary of one status.
pub(super) struct Observation {
    pub(super) activity: Activity,
    /// The reason why the pod is not ready.
    pub(super) cause: String,
    /// The sum of the restart counts.
    pub(super) restarts: u64,
    /// The highest restart count.
    pub(super) max_restarts: u64,
}

impl Observation {
    pub(super) fn new(status: view::PodStatus<'_>) -> Self {
        let mut seen = Self { activity: Activity::Ready, cause: String::new(), restarts: 0, max_restarts: 0 };
        seen.add(Activity::Starting, "the pod did not start in time".into());

        for container in status.init_container_statuses().chain(status.container_statuses()) {
            let count = container.restart_count().unwrap_or(0).unsigned_abs();
            seen.restarts = seen.restarts.saturating_add(count);
            seen.max_restarts = seen.max_restarts.max(count);
            if container.ready() != Some(true) {
                seen.add_container(container);
            }
        }
        if status.container_statuses().any(|container| container.state().running().is_set()) {
            seen.add(Activity::Unready, "the pod did not stay ready".into());
        }

        let scheduled = status.condition(reasons::POD_SCHEDULED).unwrap_or_default();
        if trial::has_failed(status) {
            seen.add(Activity::Failed, format!("{}: {}", status.reason(), status.message()));
        } else if scheduled.reason() == reasons::UNSCHEDULABLE {
            seen.add(Activity::Blocked, scheduled.message().into());
        } else if trial::is_ready(status) {
            seen.activity = Activity::Ready;
        }
        seen
    }

    fn add_container(&mut self, container: view::ContainerStatus<'_>) {
        let name = container.name();
        let state = container.state();
        let waiting = state.waiting();

        let activity = match waiting.reason() {
            _ if state.running().is_set() => {
                return self.add(Activity::Unready, format!("container {name} is not ready"));
            }
            reason if state.terminated().is_set() || reason == reasons::CRASH_LOOP_BACK_OFF => {
                let exit = state.terminated().if_set().unwrap_or(container.last_state().terminated());
                let code = exit.exit_code().unwrap_or(0);
                let cause = format!("container {name} exited with code {code} ({}) {}", exit.reason(), exit.message());
                return self.add(Activity::Exited, cause);
            }
            "" | reasons::CONTAINER_CREATING | reasons::POD_INITIALIZING | reasons::COMPILING => return,
            reasons::ERR_IMAGE_PULL
            | reasons::IMAGE_PULL_BACK_OFF
            | reasons::ERR_IMAGE_NEVER_PULL
            | reasons::SIGNATURE_VALIDATION_FAILED => Activity::PullFailed,
            _ => Activity::Blocked,
        };
        self.add(activity, format!("container {name}: {}: {}", waiting.reason(), waiting.message()));
    }

    fn add(&mut self, activity: Activity, cause: String) {
        if activity > self.activity {
            self.activity = activity;
            self.cause = cause.lines().next().unwrap_or_default().trim_end().chars().take(MAX_CAUSE).collect();
        }
    }
}
