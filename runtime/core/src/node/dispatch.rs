//! Passes the inputs about one pod to its state machine.

use crate::io::Input;
use crate::pod::{Pod, SyncContext};
use crate::shortage::MemoryLimit;

/// Applies an input for a pod. Stale inputs are ignored.
pub(super) fn observe(pod: &mut Pod, input: Input, context: &mut SyncContext<'_>) {
    match input {
        // `Node::handle` handles these itself.
        Input::Applied { .. }
        | Input::Restored { .. }
        | Input::NodeChanged { .. }
        | Input::Pressure { .. }
        | Input::Shutdown { .. }
        | Input::GroupApplied { .. }
        | Input::GroupRemoved { .. }
        | Input::ProbeResult { .. } => {}
        Input::DeleteRequested { grace_seconds, .. } => pod.delete(grace_seconds, context),
        Input::SandboxReady { attempt, ips, .. } => pod.sandbox_ready(attempt, ips),
        Input::SandboxFailed { attempt, reason, message, .. } => pod.sandbox_failed(attempt, reason, message, context),
        Input::TryAgain { .. } => pod.try_again(context.now),
        Input::ImagePulling { instance } => pod.image_pulling(&instance, context),
        Input::ImageReady { instance, image_id, pulled } => {
            pod.image_ready(&instance, image_id, pulled, context);
        }
        Input::ImageFailed { instance, reason, message } => pod.image_failed(&instance, reason, message, context),
        Input::Started { instance, id } => pod.handle_started(&instance, id, false, context),
        Input::StartFailed { instance, reason, message } => pod.start_failed(&instance, reason, message, context),
        Input::Exited { instance, outcome, message } => {
            pod.handle_exited(&instance, outcome, message, MemoryLimit::Own, context)
        }
        Input::HookDone { instance, hook, result } => pod.hook_done(&instance, hook, result, context),
        Input::Remark { instance, reason, message } => pod.remark(&instance, reason, message, context),
        Input::ConditionSet { condition, .. } => pod.condition_set(condition, context),
        Input::Evict { disruption, grace_seconds, .. } => pod.disrupt(disruption, grace_seconds, context),
        Input::LimitExceeded { message, .. } => pod.limit_exceeded(message, context),
        Input::ResourcesUpdated { instance, revision } => pod.resources_updated(&instance, revision),
        Input::ResourcesFailed { instance, revision, message } => {
            pod.resources_failed(&instance, revision, message, context);
        }
        Input::TornDown { attempt, .. } => pod.teardown_done(attempt),
    }
}
