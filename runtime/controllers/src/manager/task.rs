//! One unit of work, and the events about its writes.

use serde_json::Value;

use super::queue::{Item, Role};
use crate::kinds::{CLAIM, DEPLOYMENT, JOB, POD, STATEFUL_SET};
use crate::{Event, Kind, Target, Write, json};

/// One step of a controller or of the garbage collector.
#[derive(Debug)]
pub struct Task {
    pub(super) item: Item,
    /// The object that the step is about. Events refer to it.
    pub target: Target,
    /// The objects to load by kind, namespace and name for [`Manager::plan`](super::Manager::plan).
    pub reads: Vec<Target>,
}

/// The API server's rejection of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Whether the object was changed, replaced or removed since it was read. For a creation, whether the name is in use.
    pub is_conflict: bool,
    /// The API server's message.
    pub message: String,
}

impl Task {
    /// Returns whether the step is one of the garbage collector.
    pub fn is_collection(&self) -> bool {
        self.item.0 == Role::Collect
    }

    /// Returns the event that reports a write, given the written object or the failure.
    pub fn event(&self, write: &Write, result: Result<&Value, &Failure>) -> Option<Event> {
        self.event_for_name(write, result.map(json::name))
    }

    /// Like [`event`](Self::event), given only the name of the written object.
    pub fn event_for_name(&self, write: &Write, result: Result<&str, &Failure>) -> Option<Event> {
        let event = |reason, message| Some(Event { is_warning: result.is_err(), reason, message });
        match (write, result) {
            _ if self.item.0 == Role::Collect => None,
            (Write::Create { kind, .. }, Ok(created)) => {
                event("SuccessfulCreate", self.success("Create", *kind, created)?)
            }
            (Write::Delete { target, .. }, Ok(_)) => {
                event("SuccessfulDelete", self.success("Delete", target.kind, &target.name)?)
            }
            (Write::Create { object, .. }, Err(Failure { message, is_conflict })) if self.target.kind == DEPLOYMENT => {
                let text = format!("Failed to create new replica set {:?}: {message}", json::name(object));
                event("ReplicaSetCreateError", text).filter(|_| !is_conflict)
            }
            (Write::Create { kind: JOB, .. }, Err(failure)) => {
                event("FailedCreate", format!("Error creating job: {}", failure.message))
            }
            (Write::Create { .. }, Err(failure)) => {
                event("FailedCreate", format!("Error creating: {}", failure.message))
            }
            (_, Err(failure)) if failure.is_conflict => None,
            (Write::Delete { .. }, Err(failure)) => {
                event("FailedDelete", format!("Error deleting: {}", failure.message))
            }
            (_, Err(failure)) => event("FailedUpdate", format!("Error updating: {}", failure.message)),
            (_, Ok(_)) => None,
        }
    }

    fn success(&self, verb: &str, kind: Kind, name: &str) -> Option<String> {
        let owner = &self.target.name;
        match (self.target.kind, kind) {
            (STATEFUL_SET, POD) => Some(format!("{verb} Pod {name} in StatefulSet {owner} successful")),
            (STATEFUL_SET, CLAIM) => {
                let ordinal = name.rsplit('-').next()?;
                Some(format!("{verb} Claim {name} Pod {owner}-{ordinal} in StatefulSet {owner} success"))
            }
            (_, POD) => Some(format!("{verb}d pod: {name}")),
            (_, JOB) if self.target.kind != JOB => Some(format!("{verb}d job {name}")),
            _ => None,
        }
    }
}
