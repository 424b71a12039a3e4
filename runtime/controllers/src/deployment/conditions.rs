//! The conditions in the status of a Deployment.

use husk_api::view;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::json::{items, timestamp};

/// A list of conditions that is being updated.
pub(super) struct Conditions {
    pub(super) list: Vec<Value>,
    now: Value,
}

impl Conditions {
    pub(super) fn new(status: &Value, now: Timestamp) -> Self {
        Self { list: items(&status["conditions"]).to_vec(), now: timestamp(now) }
    }

    /// Returns the condition of a type, which may be unset.
    pub(super) fn get(&self, kind: &str) -> view::DeploymentCondition<'_> {
        self.list.iter().map(view::DeploymentCondition::new).find(|it| it.type_() == kind).unwrap_or_default()
    }

    /// Sets a condition. Returns whether it has changed.
    pub(super) fn set(&mut self, kind: &str, status: &str, reason: &str, message: &str) -> bool {
        let before = self.get(kind);
        let is_changed = before.status() != status || before.reason() != reason || before.message() != message;
        if is_changed {
            let since = if before.status() == status { before.last_transition_time() } else { self.now.as_str() };
            let condition = json!({
                "type": kind, "status": status, "reason": reason, "message": message,
                "lastUpdateTime": self.now, "lastTransitionTime": since,
            });
            self.remove(kind);
            self.list.push(condition);
        }
        is_changed
    }

    /// Sets the `lastUpdateTime` of a condition to the current time.
    pub(super) fn touch(&mut self, kind: &str) {
        if let Some(condition) = self.list.iter_mut().find(|condition| condition["type"] == kind) {
            condition["lastUpdateTime"] = self.now.clone();
        }
    }

    pub(super) fn remove(&mut self, kind: &str) {
        self.list.retain(|condition| condition["type"] != kind);
    }
}
