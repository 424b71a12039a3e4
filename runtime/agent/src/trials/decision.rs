//! Decides which pod of a workload is on trial, and with what result. The caller passes in the time.

use std::time::Duration;

use husk_api::internal::trial::{self, Policy};
use husk_api::internal::view;
use husk_apiserver::internal::Object;
use husk_core::internal::{Health, Starts, Trial, Verdict};
use serde_json::{Value, json};

use super::observation::{Activity, Observation};
use super::record;

/// Number of restarts of one container that a trial tolerates.
const MAX_RESTARTS: u64 = 2;
/// Number of restarts of a restored pod that show that its configuration was not the cause. They take minutes.
const MAX_RESTORED_RESTARTS: u64 = 5;
/// Time for which a pod may be unable to start. Its ConfigMap or its claim may be applied just after it.
const MAX_BLOCKED_MS: u64 = 20_000;
/// Maximum number of runs of the agent in one trial, in case the new version crashes the node.
pub(super) const MAX_STARTS: u32 = 8;

/// The state of the version that a pod runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    OnTrial,
    Committed,
    /// It has failed for this reason, and the record demands the last good version.
    Reverted(String),
    /// It has failed for this reason, and there is no version to return to.
    Failed(String),
}

/// The part of a workload's state that is not stored.
#[derive(Clone, Default)]
pub(super) struct Progress {
    uid: String,
    restarts: u64,
    /// The images and objects with which the pod has last started.
    pub(super) kept: Value,
    attempt: Option<Attempt>,
    /// Whether the record counts this run of the agent.
    is_counted: bool,
}

#[derive(Clone)]
struct Attempt {
    trial: Trial,
    /// The highest restart count at the start of the trial.
    restarts: u64,
    blocked_until: Option<u64>,
    failure: Option<String>,
}

impl Progress {
    /// Returns the pod that stands for the workload's newest version.
    pub(super) fn subject<'a>(&self, record: &Value, pods: &'a [Object]) -> Option<&'a Object> {
        let is_eligible = |pod: &&Object| {
            (is_unfinished(pod) || trial::has_failed(pod.pod_status()))
                && !pod.is_terminating()
                && !trial::is_restored(pod.meta())
                && !trial::is_rejected(record, pod.meta())
        };

        // The time of creation comes second, because the clock may be wrong.
        let newest = pods.iter().filter(is_eligible).max_by_key(|&pod| {
            let version = trial::version(pod.meta());
            let is_current = record["previous"] != version;
            (is_current && record["good"]["version"] != version, pod.meta().creation_timestamp(), is_current)
        })?;

        let is_peer = |pod: &&Object| is_eligible(pod) && trial::version(pod.meta()) == trial::version(newest.meta());
        let rank = |pod: &&Object| (is_unfinished(pod), pod.pod_status().start_time().is_some(), pod.uid() == self.uid);
        pods.iter().filter(is_peer).max_by_key(rank)
    }

    /// Discards the trial in progress. The next observation starts another.
    pub(super) fn pause(&mut self) {
        self.attempt = None;
    }

    /// Returns the time at which the pod must be observed again, even if it has not changed.
    pub(super) fn next_wake_ms(&self) -> Option<u64> {
        let attempt = self.attempt.as_ref()?;
        Some(attempt.trial.next_wake_ms().min(attempt.blocked_until.unwrap_or(u64::MAX)))
    }

    /// Evaluates a pod and updates its record. `live` is the configuration with which the pod would start now.
    pub(super) fn observe(
        &mut self,
        record: &mut Value,
        pod: &Value,
        live: &Value,
        policy: Policy,
        now: u64,
    ) -> Outcome {
        let meta = view::meta(pod);
        let seen = Observation::new(view::Pod::new(pod).status());
        self.follow_starts(meta.uid(), &seen, live);

        // Without a predecessor, any version that works is better than none.
        if seen.activity == Activity::Ready && !trial::has_fallback(record) && !self.is_good(record, meta) {
            record::set_good(record, pod, &self.kept);
        }
        let is_good = self.is_good(record, meta);
        if is_good && record["good"]["proven"] == true {
            self.pause();
            record::remove(record, &["candidate"]);
            return Outcome::Committed;
        }

        let can_revert = trial::has_fallback(record) && !is_good;
        // Unchanged code that is unready after a reboot probably waits for its network.
        let needs_readiness = record["good"]["version"] != trial::version(meta) || !can_revert;
        let is_exhausted = !self.count_start(record, meta) && can_revert && needs_readiness;

        let attempt = self.attempt.get_or_insert_with(|| Attempt::new(policy, &seen, now));
        let cause = match attempt.observe(&seen, now) {
            _ if is_exhausted => format!("the node restarted {MAX_STARTS} times during the trial"),
            Verdict::Commit => {
                record::set_good(record, pod, &self.kept);
                record["good"]["proven"] = true.into();
                record::remove(record, &["candidate", "failed", "refused"]);
                self.pause();
                return Outcome::Committed;
            }
            Verdict::Revert if needs_readiness || !matches!(seen.activity, Activity::Ready | Activity::Unready) => {
                seen.cause.clone()
            }
            Verdict::Revert => {
                *attempt = Attempt::new(policy, &seen, now);
                return Outcome::OnTrial;
            }
            Verdict::Unproven | Verdict::Settling => {
                return attempt.failure.clone().map_or(Outcome::OnTrial, Outcome::Failed);
            }
        };

        if !can_revert {
            // The first cause stays, because each change of it would be sent to the cluster.
            let cause = attempt.failure.take().unwrap_or(cause);
            *attempt = Attempt { failure: Some(cause.clone()), ..Attempt::new(policy, &seen, now) };
            attempt.observe(&seen, now);
            if is_good {
                record["good"]["broken"] = true.into();
            }
            return Outcome::Failed(cause);
        }

        record::set_failed(record, pod, &self.kept["objects"], &cause);
        if !is_exhausted && matches!(seen.activity, Activity::Starting | Activity::PullFailed) {
            record["failed"]["unprepared"] = true.into();
        }
        *self = Self::default();
        Outcome::Reverted(cause)
    }

    /// Records a pod that has a hand-over without a trial. It needs its configuration while it is held.
    pub(super) fn accept(&mut self, record: &mut Value, pod: &Value, live: &Value) -> Outcome {
        let meta = view::meta(pod);
        let seen = Observation::new(view::Pod::new(pod).status());
        self.follow_starts(meta.uid(), &seen, live);
        self.pause();

        if seen.activity == Activity::Ready && !self.is_good(record, meta) {
            record::set_good(record, pod, &self.kept);
            record::remove(record, &["candidate", "failed"]);
        } else if seen.activity == Activity::Unready && !self.is_good(record, meta) {
            self.count_start(record, meta);
        }
        Outcome::Committed
    }

    /// Notes the configuration whenever a container starts or tries to.
    fn follow_starts(&mut self, uid: &str, seen: &Observation, live: &Value) {
        let is_other = self.uid != uid;
        let is_starting = matches!(seen.activity, Activity::Starting | Activity::PullFailed | Activity::Blocked);

        if is_other || is_starting || self.restarts != seen.restarts {
            if is_other || self.kept["objects"] != live["objects"] {
                self.pause();
            }
            self.kept = live.clone();
        }
        for (name, id) in live["images"].as_object().into_iter().flatten() {
            if self.kept["images"][name].is_null() {
                self.kept["images"][name] = id.clone();
            }
        }
        uid.clone_into(&mut self.uid);
        self.restarts = seen.restarts;
    }

    /// Returns whether the pod has the last good version, with the same images and configuration.
    fn is_good(&self, record: &Value, meta: view::ObjectMeta<'_>) -> bool {
        let good = &record["good"];
        let mut images = self.kept["images"].as_object().into_iter().flatten();

        good["version"] == trial::version(meta)
            && good["kept"]["objects"] == self.kept["objects"]
            && images.all(|(name, id)| good["kept"]["images"][name] == *id)
    }

    /// Records the pod as the candidate. Returns false if the agent has started too often during its trial.
    fn count_start(&mut self, record: &mut Value, meta: view::ObjectMeta<'_>) -> bool {
        let known = record["candidate"]["starts"].as_u64().filter(|_| record["candidate"]["uid"] == meta.uid());
        let known = known.and_then(|starts| starts.try_into().ok()).map(Starts);
        let starts = known.filter(|_| self.is_counted).or(known.unwrap_or_default().next(MAX_STARTS));
        self.is_counted = true;

        let count = starts.map_or(MAX_STARTS, |starts| starts.0);
        record["candidate"] =
            json!({"version": trial::version(meta), "uid": meta.uid(), "kept": self.kept, "starts": count});
        starts.is_some()
    }
}

impl Attempt {
    fn new(policy: Policy, seen: &Observation, now: u64) -> Self {
        let trial = Trial::new(now + millis(policy.deadline), millis(policy.settle));
        Self { trial, restarts: seen.max_restarts, blocked_until: None, failure: None }
    }

    fn observe(&mut self, seen: &Observation, now: u64) -> Verdict {
        self.blocked_until = match seen.activity {
            Activity::PullFailed | Activity::Blocked => self.blocked_until.or(Some(now + MAX_BLOCKED_MS)),
            // The pod passes through this state with each attempt to start it.
            Activity::Starting => self.blocked_until,
            _ => None,
        };

        let health = match seen.activity {
            Activity::Ready => Health::Healthy { restarts: seen.restarts },
            Activity::Failed => Health::Failed,
            Activity::Exited if seen.max_restarts.saturating_sub(self.restarts) >= MAX_RESTARTS => Health::Failed,
            _ if self.blocked_until.is_some_and(|until| until <= now) => Health::Failed,
            _ => Health::Unhealthy,
        };
        match self.trial.observe(now, health) {
            // The observation that reveals a restart does not start the next healthy period.
            Verdict::Unproven => self.trial.observe(now, health),
            verdict => verdict,
        }
    }
}

/// Returns whether unchanged code also crashes with its earlier configuration, which may hold revoked credentials.
pub(super) fn has_reverted_in_vain(record: &Value, pods: &[Object]) -> bool {
    let crashes = |pod: &Object| {
        let seen = Observation::new(pod.pod_status());
        seen.activity == Activity::Exited && seen.max_restarts >= MAX_RESTORED_RESTARTS
    };

    record["failed"]["version"] == record["good"]["version"]
        && pods.iter().any(|pod| trial::is_restored(pod.meta()) && !pod.is_terminating() && crashes(pod))
}

pub(super) fn is_unfinished(pod: &Object) -> bool {
    !matches!(pod.phase(), "Succeeded" | "Failed")
}

pub(super) fn millis(span: Duration) -> u64 {
    span.as_millis().try_into().unwrap_or(u64::MAX)
}
