//! Simulated responses to the actions of the core, Husk's pod lifecycle state machine. In the agent, the driver
//! performs each action and reports the result as an input.

use husk_core::io::{Action, Input, Outcome, ProbeOutcome};

/// Returns the input that reports success (`succeeds`) or failure of an action. Returns `None` if the action has no
/// response, or if it fails by getting none.
pub(crate) fn respond(action: Action, succeeds: bool) -> Option<Input> {
    let message = || "as drawn".to_owned();
    Some(match action {
        Action::SetUp { pod, attempt } if succeeds => {
            Input::SandboxReady { pod, attempt, ips: vec!["127.1.2.3".into()] }
        }
        Action::SetUp { pod, attempt } => {
            Input::SandboxFailed { pod, attempt, reason: "FailedMount".into(), message: message() }
        }
        Action::PullImage { instance } if succeeds => {
            Input::ImageReady { instance, image_id: "sha256:1".into(), pulled: None }
        }
        Action::PullImage { instance } => {
            Input::ImageFailed { instance, reason: "ErrImagePull".into(), message: message() }
        }
        Action::Start { instance } if succeeds => {
            let id = format!("husk://{}-{}", instance.container, instance.attempt);
            Input::Started { instance, id }
        }
        Action::Start { instance } => {
            Input::StartFailed { instance, reason: "RunContainerError".into(), message: message() }
        }
        Action::Signal { instance, .. } if succeeds => {
            Input::Exited { instance, outcome: Outcome::Signal(15), message: String::new() }
        }
        Action::Kill { instance } => Input::Exited { instance, outcome: Outcome::Signal(9), message: String::new() },
        Action::RunProbe { instance, kind, run, .. } => {
            let result = if succeeds { ProbeOutcome::Success } else { ProbeOutcome::Failure };
            Input::ProbeResult { instance, kind, run, result, message: message() }
        }
        Action::RunHook { instance, hook } => {
            Input::HookDone { instance, hook, result: if succeeds { Ok(()) } else { Err(message()) } }
        }
        Action::UpdateResources { instance, revision, .. } if succeeds => {
            Input::ResourcesUpdated { instance, revision }
        }
        Action::UpdateResources { instance, revision, .. } => {
            Input::ResourcesFailed { instance, revision, message: message() }
        }
        Action::Teardown { pod, attempt } => Input::TornDown { pod, attempt },
        Action::Signal { .. }
        | Action::CancelHook { .. }
        | Action::StatusChanged { .. }
        | Action::Gone { .. }
        | Action::Persist { .. }
        | Action::Forget { .. }
        | Action::Record { .. } => return None,
    })
}
