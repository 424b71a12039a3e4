//! The pod conditions that show the state of a trial.

use serde_json::{Value, json};

use super::record::Record;
use super::{CONDITION, ON_TRIAL, REVERTED, WAITING, WAITING_CONDITION};
use crate::view;

/// The state of a trial, as users see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// The version has no verdict yet.
    OnTrial,
    /// It has failed for this reason, and an earlier version runs to show whether that does better.
    Comparing(String),
    /// It does not work for this reason, but no earlier version has done better.
    Waiting(String),
    /// It has passed.
    Committed,
    /// It has failed for this reason, and an earlier version runs instead.
    Reverted(String),
    /// It has failed for this reason, and there is no version to return to.
    Failed(String),
}

impl Record {
    /// Returns the state of the wanted version while an earlier one runs in its place.
    pub fn report(&self) -> Option<Report> {
        let failed = self.displaced()?;
        let cause = failed.cause.clone();

        Some(match failed.is_compared() {
            false => Report::Reverted(cause),
            // A version without a candidate has already returned from one comparison.
            true if self.candidate.is_none() => Report::Waiting(cause),
            true => Report::Comparing(cause),
        })
    }
}

impl Report {
    /// Returns the message of the condition [`CONDITION`].
    pub fn message(&self) -> String {
        match self {
            Self::OnTrial | Self::Committed => String::new(),
            Self::Comparing(cause) => format!("comparing with the last good version: {cause}"),
            Self::Waiting(cause) => format!("{WAITING}{cause}"),
            Self::Reverted(cause) | Self::Failed(cause) => cause.clone(),
        }
    }

    /// Returns whether a pod's status has just the conditions of a report, or of no trial.
    pub fn is_shown(report: Option<&Self>, status: view::PodStatus<'_>) -> bool {
        let shown = [CONDITION, WAITING_CONDITION].into_iter().filter_map(|kind| status.condition(kind));
        shown.map(view::PodCondition::to_value).eq(report.map(Self::conditions).unwrap_or_default())
    }

    /// Gives a pod's status the conditions of a report, or of no trial.
    pub fn apply(report: Option<&Self>, status: &mut Value) {
        let all = view::PodStatus::new(status).conditions();
        let others = all.filter(|condition| ![CONDITION, WAITING_CONDITION].contains(&condition.type_()));

        let own = report.map(Self::conditions).unwrap_or_default();
        let conditions: Value = others.map(view::PodCondition::to_value).chain(own).collect();
        status["conditions"] = conditions;
    }

    fn conditions(&self) -> Vec<Value> {
        let negative =
            |reason: &str| json!({"type": CONDITION, "status": "False", "reason": reason, "message": self.message()});

        match self {
            Self::Committed => vec![json!({"type": CONDITION, "status": "True"})],
            Self::OnTrial => vec![json!({"type": CONDITION, "status": "False", "reason": ON_TRIAL})],
            Self::Comparing(_) => vec![negative(ON_TRIAL)],
            Self::Waiting(_) => vec![negative(ON_TRIAL), json!({"type": WAITING_CONDITION, "status": "True"})],
            Self::Reverted(_) => vec![negative(REVERTED)],
            Self::Failed(_) => vec![negative("Failed")],
        }
    }
}
