//! The next status of an object, which is written only if it differs from the stored one.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::timing::stamp;
use crate::{Context, Plan, Target, Write};

/// Type of the condition that reports why pods are missing, as in a ReplicaSet.
pub(crate) const REPLICA_FAILURE: &str = "ReplicaFailure";

/// A status under construction. It starts as a copy of the stored status, so other clients' conditions are kept.
pub(crate) struct StatusDraft {
    target: Target,
    now: Timestamp,
    stored: Value,
    draft: Value,
}

impl StatusDraft {
    pub(crate) fn new(target: Target, stored: Value, now: Timestamp) -> Self {
        let stored = if stored.is_object() { stored } else { json!({}) };
        Self { target, now, draft: stored.clone(), stored }
    }

    /// Sets a field, or removes it if `value` is null.
    pub(crate) fn set(&mut self, field: &str, value: Value) {
        if !value.is_null() {
            self.draft[field] = value;
        } else if let Some(fields) = self.draft.as_object_mut() {
            fields.remove(field);
        }
    }

    /// Sets a counter that upstream omits if it is zero.
    pub(crate) fn set_count(&mut self, field: &str, count: usize) {
        self.set(field, if count == 0 { Value::Null } else { count.into() });
    }

    /// Returns the condition of the given type, or null.
    fn condition(&self, kind: &str) -> &Value {
        self.conditions().iter().find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
    }

    /// Adds or updates a condition, and returns whether it changed.
    pub(crate) fn set_condition(&mut self, kind: &str, is_true: bool, reason: &str, message: &str) -> bool {
        let (old, status) = (self.condition(kind), if is_true { "True" } else { "False" });
        if old["status"] == status && old["reason"] == reason && old["message"] == message {
            return false;
        }
        let since = if old["status"] == status { old["lastTransitionTime"].clone() } else { stamp(self.now) };
        let mut new =
            json!({"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": since});
        if self.target.kind.name == "Job" {
            new["lastProbeTime"] = stamp(self.now);
        }
        let mut conditions = self.conditions().to_vec();
        match conditions.iter_mut().find(|condition| condition["type"] == kind) {
            Some(old) => *old = new,
            None => conditions.push(new),
        }
        self.set("conditions", conditions.into());
        true
    }

    /// Removes the condition of the given type if it has the given reason.
    pub(crate) fn remove_condition(&mut self, kind: &str, reason: &str) {
        let mut conditions = self.conditions().to_vec();
        conditions.retain(|condition| condition["type"] != kind || condition["reason"] != reason);
        self.set("conditions", if conditions.is_empty() { Value::Null } else { conditions.into() });
    }

    /// Reports the back-off of creations as a condition.
    ///
    /// The status must be written after the plan's creations. A retry that fails then leaves the condition in place.
    pub(crate) fn report_create_error(&mut self, context: Context<'_>) {
        match context.create_error {
            Some(message) => _ = self.set_condition(REPLICA_FAILURE, true, "FailedCreate", message),
            None => self.remove_condition(REPLICA_FAILURE, "FailedCreate"),
        }
    }

    /// Adds the write to the plan, unless the status is unchanged.
    pub(crate) fn write(self, plan: &mut Plan) {
        if !equivalent(&self.stored, &self.draft) {
            plan.writes.push(Write::Status { target: self.target, status: self.draft });
        }
    }

    fn conditions(&self) -> &[Value] {
        self.draft["conditions"].as_array().map(Vec::as_slice).unwrap_or_default()
    }
}

/// Compares two statuses. An absent field equals one that is zero or empty.
fn equivalent(left: &Value, right: &Value) -> bool {
    let is_empty = |value: &Value| value.is_null() || value == 0 || value == "" || value == &json!([]);
    if left.is_object() || right.is_object() {
        let mut fields = [left, right].into_iter().filter_map(Value::as_object).flat_map(|fields| fields.keys());
        return fields.all(|field| equivalent(&left[field], &right[field]));
    }
    left == right || (is_empty(left) && is_empty(right))
}
