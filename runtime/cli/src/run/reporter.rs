//! The updates that a run produces, and the trait for displaying them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use husk_api::k8s::Pod;
use husk_core::event::Event;
use husk_core::status::{ContainerState, ContainerStatus, PodStatus, Terminated};
use husk_engine::RawLine;
use husk_node::ContainerView;

use super::exits::Ended;
use super::limits::Suggestion;
use super::verdict::Verdict;

/// Identifies a pod of the run.
#[derive(Clone, Debug)]
pub(crate) struct PodRef {
    /// Zero-based index among the run's pods.
    pub(crate) index: usize,
    /// Name of the pod, as `namespace/name`.
    pub(crate) name: Arc<str>,
}

/// An update about a pod.
#[derive(Clone, Debug)]
pub(crate) enum Update {
    /// The pod was created. It replaces any earlier one with its index.
    Created(Arc<Pod>),
    /// An event was recorded.
    Event(Arc<Event>),
    /// A pod's status changed.
    Status(Arc<PodStatus>, StatusDetails),
    /// A container wrote a line.
    Log(Arc<str>, RawLine),
    /// This many lines of a container were dropped from its log before they could be displayed.
    Lost(Arc<str>, u64),
    /// The pod was removed. Its containers get these limits suggested.
    Gone(Vec<Suggestion>),
}

/// The details about a pod's containers that its status does not have.
#[derive(Clone, Debug)]
pub(crate) struct StatusDetails {
    pub(super) views: Arc<[ContainerView]>,
    /// The name and the stop signal of each started container.
    pub(super) stop_signals: Vec<(String, String)>,
    /// The exits that the status is the first to show.
    pub(super) exits: Vec<Ended>,
}

/// The results of a run.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    /// The suggested limits as YAML, with one document per pod or workload.
    pub(super) limits: Option<String>,
    /// Set with `--healthy-for`.
    pub(super) verdict: Option<Verdict>,
}

/// Displays updates. It runs on its own thread and may block on output. A broken pipe means that the reader has gone.
pub(crate) trait Reporter: Send {
    /// Reports an update about a pod. `elapsed` is the time since the start of the run.
    fn update(&mut self, elapsed: Duration, pod: &PodRef, update: &Update) -> io::Result<()>;

    /// Reports a message about the run as a whole.
    fn note(&mut self, elapsed: Duration, text: &str) -> io::Result<()>;

    /// Like [`note`](Self::note), for a message that must stay visible after the next one.
    fn message(&mut self, elapsed: Duration, text: &str) -> io::Result<()> {
        self.note(elapsed, text)
    }

    /// Called periodically, to refresh the display.
    fn tick(&mut self, _elapsed: Duration) -> io::Result<()> {
        Ok(())
    }

    /// Called once at the end of the run.
    fn finish(&mut self, elapsed: Duration, summary: &Summary) -> io::Result<()>;
}

/// Returns the statuses of all containers, init containers first.
pub(crate) fn containers(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    let app = status.container_statuses.iter().chain(&status.ephemeral_container_statuses);
    status.init_container_statuses.iter().chain(app)
}

/// Returns the message about dropped log lines.
pub(crate) fn lost_lines_message(lines: u64) -> String {
    let lines = if lines == 1 { "1 line was".to_owned() } else { format!("{lines} lines were") };
    format!("{lines} lost: output was written faster than it could be shown")
}

/// Returns the most recent termination of a container.
pub(crate) fn last_termination(status: &ContainerStatus) -> Option<&Terminated> {
    match &status.state {
        ContainerState::Terminated(end) => Some(end),
        ContainerState::Waiting { .. } | ContainerState::Running { .. } => status.last_state.as_ref(),
    }
}

/// Tracks which container terminations have already been reported.
#[derive(Default)]
pub(crate) struct Terminations {
    reported: std::collections::HashMap<(usize, String), husk_core::Instant>,
}

impl Terminations {
    /// Returns the terminations in `status` that have not been returned before, with their container names.
    pub(crate) fn take_unreported<'a>(&mut self, pod: usize, status: &'a PodStatus) -> Vec<(&'a str, &'a Terminated)> {
        let ended =
            containers(status).filter_map(|container| Some((container.name.as_str(), last_termination(container)?)));
        ended
            .filter(|(name, end)| {
                let Some(at) = end.finished_at else { return false };
                self.reported.insert((pod, (*name).to_owned()), at) != Some(at)
            })
            .collect()
    }
}
