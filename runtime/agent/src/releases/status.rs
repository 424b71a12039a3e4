//! Shows the state of releases: in the list of bundles, in the log, in events and in the conditions of pods.

use std::time::Duration;

use husk_api::trial;
use husk_api::trial::Report;
use husk_apiserver::Object;
use husk_images::Order;
use husk_images::bundle::{Cause, Release, ReleaseState, describe_verdict};
use husk_release::{Side, Verdict};

use super::pods::CONFIRMATION_TIME;
use super::source::{Import, Pending, Source};
use crate::node_events::NodeEvent;

/// Maximum number of causes that are shown.
const MAX_CAUSES: usize = 10;

/// The state of a source's latest release.
pub(super) struct Status {
    pub(super) state: ReleaseState,
    causes: Vec<Cause>,
    /// The label of the release that runs.
    running: Option<String>,
    /// The label of the release that a rollback would leave running.
    previous: Option<String>,
}

impl Status {
    fn new<'a>(state: ReleaseState, causes: impl IntoIterator<Item = &'a husk_release::Cause>) -> Self {
        let convert = |husk_release::Cause { subject, pod, message }: &husk_release::Cause| Cause {
            object: subject.clone(),
            pod: pod.clone(),
            state,
            message: message.clone(),
        };
        Self {
            state,
            causes: causes.into_iter().take(MAX_CAUSES).map(convert).collect(),
            running: None,
            previous: None,
        }
    }

    pub(super) fn committed() -> Self {
        Self::new(ReleaseState::Committed, [])
    }

    pub(super) fn with_message(state: ReleaseState, subject: &str, message: &str) -> Self {
        Self::new(state, [&husk_release::Cause { subject: subject.into(), pod: None, message: message.into() }])
    }

    pub(super) fn apply_to(self, release: &mut Release) {
        release.state = self.state;
        release.causes = self.causes;
        release.running = self.running.or((!release.has_manifests).then(|| release.label()));
        release.previous = self.previous;
    }
}

impl Source {
    pub(super) fn latest_import(&self) -> &Import {
        self.pending.as_ref().map_or(&self.import, |pending| &pending.import)
    }

    pub(super) fn status(&self, now: Duration) -> Status {
        let status = match &self.pending {
            Some(pending) => pending.status(now),
            None if !self.deviations.is_empty() => Status::new(ReleaseState::Reverted, &self.deviations),
            None => {
                let state = match self.trial.record().verdict() {
                    Verdict::Progressing => ReleaseState::Progressing,
                    Verdict::Committed => ReleaseState::Committed,
                    Verdict::Reverted => ReleaseState::Reverted,
                    Verdict::Stuck => ReleaseState::Stuck,
                };
                Status::new(state, self.trial.causes())
            }
        };

        let running = Some(self.running().label.clone()).filter(|label| !label.is_empty());
        let previous =
            if self.pending.is_some() { running.clone() } else { self.previous.as_ref().map(|it| it.label.clone()) };
        Status { running, previous, ..status }
    }

    /// Returns the condition `husk.dev/Committed` of a pod. Without the annotation, a pod shows only a revert.
    pub(super) fn report_for(&self, pod: &Object) -> Option<Report> {
        let record = self.trial.record();
        let describe = |causes| {
            let status = Status::new(ReleaseState::Reverted, causes);
            Vec::from_iter(status.causes.iter().map(Cause::to_string)).join("; ")
        };

        Some(match (record.side(), record.verdict()) {
            (Side::Previous, Verdict::Reverted) => {
                let (running, failed) = (&self.running().label, &self.current.label);
                Report::Reverted(format!(
                    "release {running} runs in place of {failed}: {}",
                    describe(record.failures())
                ))
            }
            _ if trial::policy(pod.meta()).is_none() => return None,
            (Side::Previous, _) => Report::Comparing(describe(record.failures())),
            (Side::Current, Verdict::Committed) => Report::Committed,
            (Side::Current, Verdict::Stuck) if self.previous.is_none() => Report::Failed(describe(record.causes())),
            (Side::Current, Verdict::Stuck) => Report::Waiting(describe(record.causes())),
            (Side::Current, Verdict::Progressing | Verdict::Reverted) => Report::OnTrial,
        })
    }
}

impl Pending {
    fn status(&self, now: Duration) -> Status {
        let is_refused = self.check.failing_since.is_some_and(|since| now >= since + CONFIRMATION_TIME);
        match self.import.request.order {
            Order::RollBack => Status::with_message(ReleaseState::Reverted, "", "the operator has rolled it back"),
            _ if is_refused => Status::new(ReleaseState::Stuck, &self.check.problems),
            Order::Stage if self.check.has_passed => Status::new(ReleaseState::Staged, []),
            Order::Stage | Order::Run => Status::with_message(ReleaseState::Progressing, "", "it is being prepared"),
        }
    }
}

/// Logs the verdict on a bundle, and returns its event.
pub(super) fn announce_bundle(release: &Release) -> NodeEvent {
    let message = release.verdict();
    logged(match release.state {
        ReleaseState::Reverted => NodeEvent::warning("BundleReverted", message),
        ReleaseState::Stuck => NodeEvent::warning("BundleStuck", message),
        ReleaseState::Staged => NodeEvent::normal("BundleStaged", message),
        ReleaseState::Committed | ReleaseState::Progressing => NodeEvent::normal("BundleCommitted", message),
    })
}

/// Logs the verdict on a file in the manifest directory, and returns its event.
pub(super) fn announce_file(file: &str, label: &str, status: &Status) -> NodeEvent {
    let Status { state, causes, running, .. } = status;
    let message = describe_verdict(label, &format!("the file {file}"), *state, causes, running.as_deref());

    logged(match state {
        ReleaseState::Reverted => NodeEvent::warning("ManifestReverted", message),
        ReleaseState::Stuck => NodeEvent::warning("ManifestStuck", message),
        _ => NodeEvent::normal("ManifestCommitted", message),
    })
}

fn logged(event: NodeEvent) -> NodeEvent {
    event.log();
    event
}
