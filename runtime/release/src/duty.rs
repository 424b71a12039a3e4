//! The duties of a release, and their states at one moment.

use alloc::string::String;
use core::time::Duration;

use serde::{Deserialize, Serialize};

/// One thing that an object of a release must do.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Duty {
    /// The kind, the namespace and the name of the object. All pods of a workload share them.
    pub subject: String,
    /// The container's name, which is empty for a duty of the whole object.
    pub container: String,
    /// The content of the duty.
    pub task: Task,
}

/// The content of a [`Duty`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Task {
    /// No other bundle, file or client has the object.
    Own,
    /// The API accepts the object.
    Apply,
    /// The workload has just the pods of its template.
    Rollout,
    /// The Job completes.
    Complete,
    /// A run of the CronJob succeeds.
    Schedule,
    /// The node admits the pod, and provides its images, volumes and peripherals.
    Start,
    /// The container does not exit.
    Run,
    /// The pod is ready, and its probes succeed.
    Ready,
    /// The guest reports its work, if it has done so in another release.
    Report,
    /// The guest fulfils at least one of the duties that it reports.
    Work,
    /// The guest fails fewer than this number of the duties that it only counts.
    Count(u32),
    /// The guest fulfils the duty with this name.
    Named(String),
}

impl Task {
    /// Returns whether the guest itself reports on the duty. Its failure is then often that of a device or a server.
    pub(crate) const fn is_reported(&self) -> bool {
        matches!(self, Self::Work | Self::Count(_) | Self::Named(_))
    }

    /// Returns whether a failure leaves the pods of the release running as they should.
    pub(crate) const fn is_external(&self) -> bool {
        self.is_reported() || matches!(self, Self::Schedule)
    }
}

impl Duty {
    /// Creates a duty of a whole object.
    pub fn new(subject: &str, task: Task) -> Self {
        Self { subject: subject.into(), container: String::new(), task }
    }

    /// Returns another duty of the same container.
    pub(crate) fn with(&self, task: Task) -> Self {
        Self { subject: self.subject.clone(), container: self.container.clone(), task }
    }

    pub(crate) fn is_beside(&self, other: &Self) -> bool {
        self.subject == other.subject && self.container == other.container
    }

    /// Returns whether `other` is this duty, or is named below it, as `meter/voltage` is below `meter`.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        self.is_beside(other)
            && match (&self.task, &other.task) {
                (Task::Named(outer), Task::Named(inner)) => {
                    inner.strip_prefix(outer.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
                }
                (Task::Count(_), Task::Count(_)) => true,
                (own, other) => own == other,
            }
    }
}

/// The state of a duty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// The duty is fulfilled.
    Fulfilled,
    /// There is no result yet, which postpones a commit until the deadline at most.
    Undecided,
    /// The guest has not reported, which is a failure if it has done so before.
    Silent,
    /// The object is starting, and may take this long. The deadlines of its own duties wait for it.
    Starting(Duration),
    /// Like `Starting`, but other objects may depend on this one, so all deadlines wait.
    Preparing(Duration),
    /// The duty is not fulfilled.
    Failed {
        /// The word with which the guest describes the failure. It is empty for any other duty.
        symptom: String,
        /// The time after which the failure is final, if that comes before the deadline.
        limit: Option<Duration>,
    },
}

impl State {
    /// A failure that may end by itself before the deadline.
    pub const FAILING: Self = Self::Failed { symptom: String::new(), limit: None };

    /// Returns a failure that is final once it has lasted for `limit`.
    pub const fn failed_after(limit: Duration) -> Self {
        Self::Failed { symptom: String::new(), limit: Some(limit) }
    }
}

/// The number of times that a container has exited. It also reveals a crash between two observations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exits {
    /// The identity of the container, which differs in each pod.
    pub instance: String,
    /// The count.
    pub count: u64,
}

/// The state of one duty, in one pod if it belongs to a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The duty.
    pub duty: Duty,
    /// Its state.
    pub state: State,
    /// The namespace and the name of the pod.
    pub pod: Option<String>,
    /// The explanation of the state.
    pub message: String,
    /// The failures of the process that the duty is about.
    pub exits: Option<Exits>,
}

impl Finding {
    /// Creates a finding about a whole object.
    pub fn new(subject: &str, task: Task, state: State, message: impl Into<String>) -> Self {
        Self { duty: Duty::new(subject, task), state, pod: None, message: message.into(), exits: None }
    }
}

/// A duty that fails in one way.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Fault {
    pub(crate) duty: Duty,
    pub(crate) symptom: String,
}

impl Fault {
    /// Returns whether this fault accounts for `other`. A pod that keeps exiting shows all kinds of fault in turn.
    pub(crate) fn explains(&self, other: &Self) -> bool {
        self == other || (self.duty.subject == other.duty.subject && matches!(self.duty.task, Task::Start | Task::Run))
    }
}
