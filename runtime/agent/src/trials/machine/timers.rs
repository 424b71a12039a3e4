//! The timers of the observed pod. A query about a time that has not come requests an observation at that time.

use std::time::Duration;

use husk_api::trial::{Fault, Policy};

use super::duties::Answer;
use crate::trials::observation::{Activity, ContainerState, Observation};

/// Number of restarts of one container that an attempt tolerates.
const MAX_RESTARTS: u64 = 2;
/// Time for which a pod may be unable to start. Its ConfigMap or its claim may be applied just after it.
const MAX_BLOCKED_MS: u64 = 20_000;

#[derive(Clone, Default)]
pub(super) struct Timers {
    now: u64,
    pub(super) wake: Option<u64>,
    /// The time of the first observation.
    began: Option<u64>,
    /// The state that has lasted since `steady_since`.
    state: Option<State>,
    steady_since: u64,
    has_recovered: bool,
    attempt: Option<Attempt>,
    waiting_since: Option<u64>,
    /// Whether a wait would end in nothing, for as long as the state lasts.
    is_pointless: bool,
    /// The time since which each container has had no fault.
    faultless_since: Vec<Option<u64>>,
    /// The first cause of a failure. It stays, because each change of it would be sent to the cluster.
    cause: Option<String>,
}

#[derive(Clone, PartialEq)]
enum State {
    Faults(Vec<Fault>),
    /// The answers of a compared version, and the sum of its restart counts.
    Answers(Vec<Answer>, u64),
}

/// The time that a pod has to start working.
#[derive(Clone)]
struct Attempt {
    began: u64,
    deadline: u64,
    /// The highest restart count at its start.
    restarts: u64,
    blocked_since: Option<u64>,
    /// Whether the startup probes still postpone the deadline.
    is_starting_up: bool,
}

impl Timers {
    /// Starts an observation.
    pub(super) fn begin(&mut self, now: u64) {
        self.now = now;
        self.wake = None;
        self.began.get_or_insert(now);
    }

    /// Ends the attempt and the wait, because no comparison can decide anything about the present faults.
    pub(super) fn stop_waiting(&mut self) {
        self.attempt = None;
        self.is_pointless = true;
    }

    pub(super) fn has_run_for(&mut self, span: u64) -> bool {
        self.has_passed(self.began.unwrap_or(self.now) + span)
    }

    pub(super) fn note_faults(&mut self, faults: &[Fault]) {
        if !matches!(&self.state, Some(State::Faults(known)) if known == faults) {
            self.state = Some(State::Faults(faults.to_vec()));
            self.is_pointless = false;
            self.steady_since = self.now;
        }
    }

    /// Returns whether the pod has ever fulfilled a duty that it had failed before.
    pub(super) fn note_answers(&mut self, answers: &[Answer], restarts: u64) -> bool {
        if let Some(State::Answers(before, _)) = &self.state {
            self.has_recovered |= before.iter().zip(answers).any(|pair| pair == (&Answer::Failed, &Answer::Fulfilled));
        }

        let state = Some(State::Answers(answers.to_vec(), restarts));
        if self.state != state {
            self.state = state;
            self.steady_since = self.now;
        }
        self.has_recovered
    }

    /// Requests another observation at once, because a fault of this one was only momentary.
    pub(super) fn repeat(&mut self) {
        self.has_passed(self.now + 1);
    }

    pub(super) fn is_steady_for(&mut self, span: u64) -> bool {
        self.has_passed(self.steady_since + span)
    }

    /// Returns whether a condition has held for an interval.
    pub(super) fn has_waited(&mut self, condition: bool, interval: u64) -> bool {
        self.waiting_since = self.waiting_since.or(Some(self.now)).filter(|_| condition && !self.is_pointless);
        self.waiting_since.is_some_and(|since| self.has_passed(since + interval))
    }

    /// Returns the names of the containers that have had no fault for their `span`.
    pub(super) fn faultless_for(
        &mut self,
        span: &dyn Fn(&ContainerState) -> u64,
        seen: &Observation,
        faults: &[Fault],
    ) -> Vec<String> {
        let mut all = std::mem::take(&mut self.faultless_since);
        all.resize(seen.containers.len(), None);

        let mut names = Vec::new();
        for (since, container) in all.iter_mut().zip(&seen.containers) {
            let is_faultless = faults.iter().all(|fault| fault.duty.container != container.name);
            *since = since.or(Some(self.now)).filter(|_| is_faultless);
            if since.is_some_and(|since| self.has_passed(since + span(container))) {
                names.push(container.name.clone());
            }
        }
        self.faultless_since = all;
        names
    }

    /// Starts an attempt if none is in progress, and updates its deadline.
    pub(super) fn follow_attempt(&mut self, seen: &Observation, policy: Policy) {
        let now = self.now;
        let attempt = self.attempt.get_or_insert(Attempt {
            began: now,
            deadline: now + millis(policy.deadline),
            restarts: seen.max_restarts,
            blocked_since: None,
            is_starting_up: false,
        });

        if std::mem::replace(&mut attempt.is_starting_up, seen.is_starting_up) {
            attempt.deadline = attempt.deadline.max(now.min(attempt.began + seen.startup_ms) + millis(policy.deadline));
        }
        attempt.blocked_since = match seen.activity {
            Activity::PullFailed | Activity::Blocked => attempt.blocked_since.or(Some(now)),
            // The pod passes through this state with each attempt to start it.
            Activity::Starting => attempt.blocked_since,
            _ => None,
        };
    }

    pub(super) fn end_attempt(&mut self) {
        self.attempt = None;
    }

    /// Returns whether a pod that fails a duty has used up its attempt.
    pub(super) fn has_failed(&mut self, seen: &Observation) -> bool {
        let Some(attempt) = self.attempt.clone() else { return false };

        seen.activity == Activity::Failed
            || (seen.activity == Activity::Exited && seen.max_restarts >= attempt.restarts + MAX_RESTARTS)
            || attempt.blocked_since.is_some_and(|since| self.has_passed(since + MAX_BLOCKED_MS))
            || self.has_passed(attempt.deadline)
    }

    pub(super) fn has_cause(&self) -> bool {
        self.cause.is_some()
    }

    pub(super) fn first_cause(&mut self, cause: String) -> String {
        self.cause.get_or_insert(cause).clone()
    }

    pub(super) fn has_passed(&mut self, time: u64) -> bool {
        if self.now < time {
            self.wake = Some(self.wake.map_or(time, |wake| wake.min(time)));
        }
        self.now >= time
    }
}

pub(in crate::trials) fn millis(span: Duration) -> u64 {
    span.as_millis().try_into().unwrap_or(u64::MAX)
}
