//! Operations on a container instance, which is one run of a container: signals, termination messages, and exec for
//! probes and hooks.

use std::time::Duration;

use husk_core::io::{Outcome, Trap};
use husk_core::termination_message;
use husk_engine::{Container, Line, ReadyFlag, Stream, Warning};
use k8s_openapi::api::core::v1::Container as Definition;

/// Maximum number of bytes of an exec's output that are included in a message.
const MAX_OUTPUT: usize = 10 * 1024;
/// Exit code of a Go program that panics.
const GO_PANIC: i32 = 2;
/// Maximum delay of a stop signal. It is half of the shortest time before a container is killed.
const MAX_SIGNAL_DELAY: Duration = Duration::from_secs(1);

/// Delivers a stop signal, once the container has had its first time slice to set up its handlers.
pub(crate) fn signal(container: &Container, name: &str) {
    if container.had_first_slice() {
        return deliver(container, name);
    }

    let container = container.clone();
    let name = name.to_owned();
    husk_util::task::spawn(async move {
        container.wait_for_first_slice(MAX_SIGNAL_DELAY).await;
        deliver(&container, &name);
    });
}

fn deliver(container: &Container, name: &str) {
    if let Err(error) = container.signal(name) {
        // An image may specify an unknown signal, and the pod must still terminate.
        tracing::warn!(%error, "cannot send the stop signal; sending SIGTERM instead");
        let _ = container.signal("SIGTERM");
    }
}

/// Waits for a container to exit, and passes each of its warnings to `report` before returning.
pub(crate) async fn wait_with_warnings(container: &Container, mut report: impl FnMut(Warning)) -> Outcome {
    let mut warnings = container.warnings();
    let mut reported = 0;
    let mut outcome = None;
    loop {
        let new = warnings.borrow_and_update()[reported..].to_vec();
        reported += new.len();
        new.into_iter().for_each(&mut report);
        if let Some(outcome) = outcome {
            return outcome;
        }

        tokio::select! {
            exited = container.wait() => outcome = Some(exited),
            Ok(()) = warnings.changed() => {}
        }
    }
}

/// Returns the first line of a trap's description, or an empty string if there was no trap.
pub fn reason(detail: Option<String>) -> String {
    let detail = detail.unwrap_or_default();
    let (reason, location) = detail.split_once('\n').unwrap_or((&detail, ""));
    if !location.is_empty() {
        tracing::debug!(reason, place = location, "trap");
    }
    reason.to_owned()
}

/// Returns the termination message of an exited container: the cause of any trap, and the container's own message
/// (STATE-06).
pub(crate) fn exit_message(container: &Container, outcome: Outcome, policy: MessagePolicy) -> String {
    let mut message = termination_message::from_file(container.termination_message());
    if message.is_empty() && policy == MessagePolicy::FallbackToLogsOnError && outcome.exit_code() != 0 {
        // A backtrace would displace the guest's own message.
        let lines = container.guest_lines();
        let lines: Vec<_> =
            lines.iter().map(|line| [&*line.text, if line.partial { "" } else { "\n" }].concat()).collect();
        message = termination_message::from_log(lines.iter().map(String::as_str));
    }
    if message.is_empty() && matches!(outcome, Outcome::Trap(Trap::Unreachable) | Outcome::Code(GO_PANIC)) {
        message = panic_message(container.guest_lines());
    }
    termination_message::join(&reason(container.detail()), &message)
}

/// Returns the last panic that Rust, Go, Zig or C's `assert` has printed, or an empty string. Other output stays out of
/// the status, which more users can read.
fn panic_message(mut lines: Vec<Line>) -> String {
    lines.retain(|line| line.stream == Stream::Stderr);
    let starts_panic = |line: &Line| {
        line.text.contains("panicked at ") || ["panic: ", "Assertion failed"].iter().any(|it| line.text.starts_with(it))
    };
    let Some(first) = lines.iter().rposition(starts_panic) else { return String::new() };

    let is_message =
        |text: &&str| !text.is_empty() && !text.starts_with("note: run with") && *text != "stack backtrace:";
    let mut message =
        lines[first..].iter().map(|line| &*line.text).take_while(is_message).collect::<Vec<_>>().join("\n");
    message.truncate(message.floor_char_boundary(termination_message::MAX_LOG_BYTES));
    message
}

/// A container's `terminationMessagePolicy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum MessagePolicy {
    /// Use the content of the termination message file.
    #[default]
    File,
    /// Use the end of the log if the file is empty and the container failed.
    FallbackToLogsOnError,
}

impl MessagePolicy {
    /// Returns the policy of a container.
    pub(crate) fn from_container(container: &Definition) -> Self {
        match container.termination_message_policy.as_deref() {
            Some("FallbackToLogsOnError") => Self::FallbackToLogsOnError,
            _ => Self::File,
        }
    }
}

/// The failure of a command in a container, with a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ExecFailure {
    /// The command ran and failed. Its output may contain secrets.
    Failed { cause: String, output: String },
    /// The command could not be run.
    NotRun(String),
    /// The node lacked descriptors, memory or threads to run the command.
    Transient(String),
}

impl ExecFailure {
    /// Returns the failure of a command without output.
    pub(crate) fn failed(cause: impl Into<String>) -> Self {
        Self::Failed { cause: cause.into(), output: String::new() }
    }

    /// Returns the message without the command's output.
    pub(crate) fn cause(&self) -> &str {
        let (Self::Failed { cause, .. } | Self::NotRun(cause) | Self::Transient(cause)) = self;
        cause
    }

    /// Returns the cause, followed by the command's output.
    pub(crate) fn message(&self) -> String {
        match self {
            Self::Failed { cause, output } if !output.is_empty() => format!("{cause}: {output}"),
            _ => self.cause().to_owned(),
        }
    }
}

/// Runs a command in the container's context. Dropping the future kills the command.
pub(crate) async fn exec(container: &Container, command: &[String]) -> Result<(), ExecFailure> {
    match container.ready_flag(command) {
        Some(ReadyFlag::Ready) => return Ok(()),
        Some(ReadyFlag::NotReady) => return Err(ExecFailure::failed("guest has not reported ready")),
        Some(ReadyFlag::NotImported) => {
            return Err(ExecFailure::failed(
                "guest cannot report ready, because it never calls health::ready; add that call, or use another probe",
            ));
        }
        None => {}
    }

    let mut exec = container.exec(command).await.map_err(|failure| match failure {
        husk_engine::StartError::Transient(message) => ExecFailure::Transient(message),
        other => ExecFailure::NotRun(other.to_string()),
    })?;
    let done = exec.wait().await;
    if done.outcome == Outcome::Code(0) {
        return Ok(());
    }
    let cause = match done.outcome {
        Outcome::Code(code) => format!("exit code {code}"),
        Outcome::Signal(number) => format!("ended by signal {number}"),
        Outcome::Trap(_) => reason(done.detail),
    };
    let kept = &done.output[..done.output.len().min(MAX_OUTPUT)];
    Err(ExecFailure::Failed { cause, output: String::from_utf8_lossy(kept).trim_end().to_owned() })
}
