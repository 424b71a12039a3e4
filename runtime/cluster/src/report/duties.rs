//! Limits the traffic of a guest whose duties keep changing. The caller passes in the time.
//!
//! The start of a failure is always sent at once. Its end and its further changes may wait, so the cluster never shows a
//! failing guest as working.

use std::time::Duration;

use husk_api::trial::WORKING_CONDITION;
use husk_api::view;
use husk_util::Allowance;
use serde_json::Value;
use tokio::time::Instant;

use crate::context::ReplicaConfig;

/// Number of changes that are sent without a delay.
const BURST: u32 = 8;

/// Returns the limit for the changes of one report of duties.
pub(crate) fn allowance(config: &ReplicaConfig) -> Allowance {
    Allowance::new(BURST, if config.is_metered() { Duration::from_mins(10) } else { Duration::from_secs(10) })
}

/// The effect of a report on the duties that the cluster shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DutyChange {
    /// It is needed for another reason, and any change of the duties costs nothing more.
    Other,
    /// It only adds the start of a failure.
    Start,
    /// It only changes or ends a failure.
    Update,
}

impl DutyChange {
    /// Classifies a patch for the status `current`.
    pub(crate) fn from_patch(patch: &Value, current: view::PodStatus<'_>) -> Self {
        let changed = view::PodStatus::new(patch);
        let is_alone = patch.as_object().is_some_and(|fields| fields.len() == 1) && changed.conditions().count() == 1;

        if !is_alone || changed.condition(WORKING_CONDITION).is_none() {
            Self::Other
        } else if current.condition(WORKING_CONDITION).is_none() {
            Self::Start
        } else {
            Self::Update
        }
    }

    /// Returns the time for which the report has to wait, if any.
    pub(crate) fn wait_until(self, allowance: &Allowance, now: Instant) -> Option<Instant> {
        allowance.wait_until(now).filter(|_| self == Self::Update)
    }
}
