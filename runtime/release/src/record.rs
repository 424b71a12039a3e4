//! The stored part of a trial. Time without power proves nothing, so it has no timers.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::duty::{Duty, Fault, Task};

/// One of the two releases that a node keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The one that was shipped last.
    Current,
    /// The last good one before it.
    Previous,
}

/// The verdict on the current release. Only another verdict replaces one, so a restart does not withdraw it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// There is none yet.
    #[default]
    Progressing,
    /// It works, or the previous release does no better.
    Committed,
    /// The previous release does better, or the operator has chosen it.
    Reverted,
    /// It does not work, and no release that the node has does better.
    Stuck,
}

/// One reason for a verdict, or for the lack of one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    /// The object, which is empty if the cause lies in none.
    pub subject: String,
    /// The namespace and the name of its pod, if the cause lies in one.
    pub pod: Option<String>,
    /// The explanation.
    pub message: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Phase {
    /// The current release runs.
    #[default]
    Current,
    /// The previous release runs, to show whether it fulfils the duties that the current one has failed.
    Comparing(Vec<Question>),
    /// The previous release runs until the next trial.
    Reverted,
    /// The previous release runs until the operator decides otherwise.
    RolledBack,
}

/// A fault of the current release, on which the previous one is compared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Question {
    pub(crate) fault: Fault,
    /// The time for which the previous release must fulfil the duty. A rare fault takes longer to rule out.
    pub(crate) proof_seconds: u64,
    /// Whether the previous release also does better by working without that duty.
    pub(crate) is_dispensable: bool,
}

/// A fault that is not known to be the current release's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shared {
    pub(crate) fault: Fault,
    pub(crate) origin: Origin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Origin {
    /// The previous release had the fault when the current one arrived.
    Before,
    /// A comparison has not found the previous release better, or could not have.
    Compared,
}

/// The state of a trial that outlasts the agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Record {
    pub(crate) phase: Phase,
    pub(crate) verdict: Verdict,
    pub(crate) causes: Vec<Cause>,
    /// The reasons why the node has last left the current release.
    pub(crate) failures: Vec<Cause>,
    /// Whether the current release has passed its trial, and has not been reverted since.
    pub(crate) has_passed: bool,
    /// The duties that the current release is known to have.
    pub(crate) duties: BTreeSet<Duty>,
    /// Those of the previous release, if the node can return to one.
    pub(crate) previous: Option<BTreeSet<Duty>>,
    /// The objects whose definition or data differs between the two.
    pub(crate) changed: BTreeSet<String>,
    pub(crate) shared: Vec<Shared>,
    /// The duties on which the previous release has won. The current one must fulfil them to stay.
    pub(crate) lost: Vec<Duty>,
    /// The containers that have fulfilled all duties that they report, each as its [`Task::Work`].
    pub(crate) proven: BTreeSet<Duty>,
    /// Whether the present failure of the previous release has already caused a trial of the current one.
    pub(crate) has_retried: bool,
    pub(crate) comparisons: u32,
    pub(crate) retries: usize,
    /// The number of times that the agent has started during the trial.
    pub(crate) starts: u32,
}

impl Record {
    /// Returns the release that must run.
    pub fn side(&self) -> Side {
        if self.phase == Phase::Current { Side::Current } else { Side::Previous }
    }

    /// Returns the release that the next one will be compared with.
    pub fn fallback(&self) -> Side {
        if self.previous.is_none() || self.has_passed { Side::Current } else { Side::Previous }
    }

    /// Returns the verdict on the current release.
    pub const fn verdict(&self) -> Verdict {
        self.verdict
    }

    /// Returns the reasons for that verdict.
    pub fn causes(&self) -> &[Cause] {
        &self.causes
    }

    /// Returns the reasons why the node has last left the current release.
    pub fn failures(&self) -> &[Cause] {
        &self.failures
    }

    /// Returns whether the current release has yet to pass its trial, or is being compared.
    pub fn is_open(&self) -> bool {
        match self.phase {
            Phase::Current => !self.has_passed,
            Phase::Comparing(_) => true,
            Phase::Reverted | Phase::RolledBack => false,
        }
    }

    /// Returns the objects whose definition or data differs between the two releases.
    pub const fn changed(&self) -> &BTreeSet<String> {
        &self.changed
    }

    /// Returns whether a container has done its work in the current release, and so has had valid credentials.
    pub fn has_worked(&self, subject: &str, container: &str) -> bool {
        self.proven.contains(&Duty { subject: subject.into(), container: container.into(), task: Task::Work })
    }

    pub(crate) fn is_shared(&self, fault: &Fault) -> bool {
        self.shared.iter().any(|shared| shared.fault.explains(fault))
    }

    pub(crate) fn has_failed_before(&self, fault: &Fault) -> bool {
        let is_same = |old: &Fault| old.explains(fault) || old.duty.includes(&fault.duty);
        self.shared.iter().any(|shared| shared.origin == Origin::Before && is_same(&shared.fault))
    }

    /// Returns whether the release has neither caused a fault nor touched its object.
    pub(crate) fn excuses(&self, fault: &Fault) -> bool {
        !matches!(fault.duty.task, Task::Own | Task::Apply | Task::Rollout)
            && !self.changed.contains(&fault.duty.subject)
            && self.has_failed_before(fault)
    }

    pub(crate) fn has_lost(&self, duty: &Duty) -> bool {
        self.lost.iter().any(|lost| lost.includes(duty))
    }

    /// Returns whether the current release may be the cause of a fault. Work that it has done before fails for another
    /// reason, but code can fail at any time.
    pub(crate) fn suspects(&self, fault: &Fault) -> bool {
        let Fault { duty, .. } = fault;
        let is_changed = self.changed.contains(&duty.subject);
        let is_doubted = |shared: &Shared| match shared.fault.duty.task {
            Task::Named(_) => shared.fault.duty.includes(duty),
            _ => shared.fault.duty.is_beside(duty) || shared.fault.explains(fault),
        };

        match duty.task {
            Task::Own => false,
            // A CronJob runs too rarely for a comparison to show anything.
            Task::Schedule => is_changed && !self.duties.contains(duty),
            _ if !self.has_passed || self.has_lost(duty) => true,
            Task::Run | Task::Ready | Task::Report => is_changed,
            Task::Named(_) if !self.duties.iter().any(|known| known.includes(duty)) => true,
            Task::Work | Task::Count(_) | Task::Named(_) => self.shared.iter().any(is_doubted),
            Task::Apply | Task::Rollout | Task::Complete | Task::Start => false,
        }
    }

    /// Returns whether the previous release has a duty that a guest reports on, or may have it.
    pub(crate) fn previous_has(&self, duty: &Duty) -> bool {
        self.previous.as_ref().is_some_and(|known| match duty.task {
            _ if known.is_empty() => true,
            Task::Named(_) if known.iter().any(|it| it.is_beside(duty) && matches!(it.task, Task::Named(_))) => {
                known.iter().any(|it| it.includes(duty))
            }
            _ => known.contains(&duty.with(Task::Run)),
        })
    }

    pub(crate) fn share(&mut self, fault: &Fault, origin: Origin) {
        if !self.is_shared(fault) {
            self.shared.push(Shared { fault: fault.clone(), origin });
        }
    }
}
