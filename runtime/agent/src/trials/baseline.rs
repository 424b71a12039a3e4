//! Follows the pod of the last good version, whose state shows whether a change is to blame for a failure.

use husk_api::internal::trial::Policy;
use serde_json::Value;

use super::decision::{WAIT_DEADLINES, millis};
use super::observation::{Activity, DOWN, IDLE, Observation, entries, level};
use super::record;

/// Time for which a pod must work to count as working. One that keeps crashing is ready for moments.
const STABLE_MS: u64 = 10_000;
/// Maximum number of times that the interval between trials doubles while neither version works.
const MAX_DOUBLINGS: u64 = 3;
/// Time after which a trial is repeated once, because an outage may have ended just with the revert.
const SECOND_TRIAL_MS: u64 = 1_800_000;

/// The latest state of the last good version.
#[derive(Clone, Default)]
pub(super) struct Baseline {
    uid: String,
    /// The time of the first observation of that pod.
    since: u64,
    /// The time from which a container that has never worked counts as failing.
    started_by: u64,
    /// The level of each container that has had its chance to start, by name.
    pub(super) levels: Value,
    working_since: Option<u64>,
    failing_since: Option<u64>,
    /// The time of the next observation, if one is due without a change.
    pub(super) wake: Option<u64>,
}

impl Baseline {
    /// Notes the state of a pod of the last good version, and reconsiders the failure in `record`.
    pub(super) fn observe(&mut self, record: &mut Value, uid: &str, seen: &Observation, policy: Policy, now: u64) {
        let deadline = millis(policy.deadline);
        if self.uid != uid || seen.activity == Activity::Starting {
            *self =
                Self { uid: uid.into(), since: now, started_by: now + deadline + seen.startup_ms, ..Self::default() };
        }
        if !seen.is_starting_up {
            self.started_by = self.started_by.min(now + deadline);
        }

        self.wake = None;
        for container in &seen.containers {
            let is_known = container.level < IDLE || container.reported == Some(IDLE);
            if is_known || !self.levels[&container.name].is_null() || self.has_passed(self.started_by, now) {
                self.levels[&container.name] = container.level.into();
            }
        }

        self.working_since = self.working_since.or(Some(now)).filter(|_| seen.works());
        if record::is_reverted(record) {
            self.reconsider(record, deadline, now);
        }
    }

    /// Returns whether a container keeps exiting, or cannot be created.
    pub(super) fn is_down(&self) -> bool {
        entries(&self.levels).any(|(_, level)| level == DOWN)
    }

    fn reconsider(&mut self, record: &mut Value, deadline: u64, now: u64) {
        let fails_too = self.fails_too(record);
        let failed = &mut record["failed"];
        if fails_too && failed["blamed"] != true {
            failed["waiting"] = true.into();
        }

        let turns = failed["turns"].as_u64().unwrap_or(0);
        let is_waiting = failed["waiting"] == true;
        let may_repeat = failed["repeat"] == true && !fails_too && !is_waiting;
        if may_repeat && self.has_passed(self.since + SECOND_TRIAL_MS, now) {
            failed["repeated"] = true.into();
            record::remove(failed, &["repeat"]);
            record::retry(record);
        } else if self.working_since.is_some_and(|since| !fails_too && self.has_passed(since + STABLE_MS, now)) {
            self.failing_since = None;
            failed["blamed"] = true.into();
            record::remove(failed, &["waiting"]);
            if is_waiting {
                record::retry(record);
            } else if failed["lastTurn"].is_null() {
                // It has failed alone, so `turns` gets a limit. Later outages must not keep bringing it back.
                failed["lastTurn"] = (turns + record::MAX_RETRIES).into();
            }
        } else if (fails_too || is_waiting) && failed["lastTurn"] != turns {
            // The change may be the repair, such as a new password. A trial interrupts nothing that works.
            let since = *self.failing_since.get_or_insert(now);
            if self.has_passed(since + ((WAIT_DEADLINES * deadline) << turns.min(MAX_DOUBLINGS)), now) {
                self.failing_since = None;
                failed["turns"] = (turns + 1).into();
                failed["retry"] = true.into();
            }
        }
    }

    /// Returns whether each container that has failed the trial does no better with the last good version.
    fn fails_too(&self, record: &Value) -> bool {
        let failed = &record["failed"]["levels"];
        let is_edit = record::is_failed_edit(record);
        if failed.is_null() {
            return is_edit && self.is_down();
        }

        // Outdated values are worth no more than those with which the same code exits.
        let worst = if is_edit { IDLE } else { DOWN };
        entries(failed).all(|(name, failed)| level(&self.levels, name) >= failed.min(worst))
    }

    /// Returns whether a time has come, and otherwise requests an observation at that time.
    fn has_passed(&mut self, time: u64, now: u64) -> bool {
        if now < time {
            self.wake = Some(self.wake.map_or(time, |wake| wake.min(time)));
        }
        now >= time
    }
}
