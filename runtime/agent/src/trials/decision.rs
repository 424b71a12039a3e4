//! Decides which pod of a workload is on trial, and with what result. The caller passes in the time.

use std::time::Duration;

use husk_api::internal::json::items;
use husk_api::internal::trial::{self, Policy, WAITING};
use husk_api::internal::view;
use husk_apiserver::internal::Object;
use husk_core::internal::{Health, Starts, Trial, Verdict};
use serde_json::{Value, json};

use super::baseline::Baseline;
use super::observation::{Activity, ContainerState, IDLE, Observation, level};
use super::record;

/// Number of restarts of one container that a trial tolerates.
const MAX_RESTARTS: u64 = 2;
/// Number of deadlines for which a version waits for an outage to end. Only its predecessor can show that it has.
pub(super) const WAIT_DEADLINES: u64 = 5;
/// Time for which a pod may be unable to start. Its ConfigMap or its claim may be applied just after it.
const MAX_BLOCKED_MS: u64 = 20_000;
/// Maximum number of runs of the agent in one trial, in case the new version crashes the node.
pub(super) const MAX_STARTS: u32 = 8;

/// The state of the version that a pod runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    OnTrial,
    /// It does not work, but neither did its predecessor. Holds the message.
    Waiting(String),
    Committed,
    /// It has failed for this reason, and the record demands the last good version.
    Reverted(String),
    /// It has failed for this reason, and there is no version to return to.
    Failed(String),
}

/// A pod at one moment.
#[derive(Clone, Copy)]
pub(super) struct Sample<'a> {
    pub(super) pod: &'a Value,
    pub(super) seen: &'a Observation,
    /// The configuration with which the pod would start now.
    pub(super) live: &'a Value,
    /// The objects whose changes reach the running pod, as `RESOURCE/NAME`.
    pub(super) mounted: &'a [&'a str],
}

/// The part of a workload's state that is not stored.
#[derive(Clone, Default)]
pub(super) struct Progress {
    uid: String,
    restarts: u64,
    /// The images and objects that the pod has.
    pub(super) kept: Value,
    /// The objects with which it has last started.
    started: Value,
    attempt: Option<Attempt>,
    baseline: Baseline,
    /// Whether the record counts this run of the agent.
    is_counted: bool,
}

#[derive(Clone)]
struct Attempt {
    trial: Trial,
    policy: Policy,
    began: u64,
    /// The time by which the pod must work.
    deadline: u64,
    /// The highest restart count at the start of the trial.
    restarts: u64,
    blocked_until: Option<u64>,
    wake: u64,
    /// Whether the startup probes still postpone the deadline.
    is_starting_up: bool,
    /// The first cause of a failure. It stays, because each change of it would be sent to the cluster.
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
        self.baseline.wake = None;
    }

    /// Returns the time at which the pod must be observed again, even if it has not changed.
    pub(super) fn next_wake_ms(&self) -> Option<u64> {
        self.attempt.iter().map(|attempt| attempt.wake).chain(self.baseline.wake).min()
    }

    /// Evaluates a pod and updates its record. One with only a hand-over is never reverted, but its record has the
    /// configuration that it needs while it is held.
    pub(super) fn observe(&mut self, record: &mut Value, sample: Sample<'_>, now: u64) -> Outcome {
        let Sample { pod, seen, .. } = sample;
        let meta = view::meta(pod);
        self.follow_configuration(sample);
        self.baseline.wake = None;

        if seen.activity == Activity::Ready && !self.is_good(record, meta) {
            if trial::policy(meta).is_none() && self.started == self.kept["objects"] {
                self.commit(record, sample);
            } else if !trial::has_fallback(record) {
                // Without a predecessor, any version that is ready is better than none.
                record::set_good(record, pod, &self.kept);
            }
        }

        if self.is_good(record, meta) {
            self.observe_good(record, pod, seen, now);
            if record["good"]["proven"] == true {
                record::remove(record, &["candidate"]);
                return self.confirm_edit(record, sample, now);
            }
        }
        self.judge(record, sample, now)
    }

    /// Notes the state of a pod of the last good version, which may request another trial of the failed one.
    pub(super) fn observe_good(&mut self, record: &mut Value, pod: &Value, seen: &Observation, now: u64) {
        let meta = view::meta(pod);
        let policy = trial::policy(meta).or(trial::policy(view::meta(&record["failed"]["pod"]))).unwrap_or_default();
        self.baseline.observe(record, meta.uid(), seen, policy, now);

        // The edit may have been meant for the next version, and this one has never read it.
        if self.baseline.is_down() && record::pinned(meta).is_some() && record::swap_started(record) {
            self.baseline = Baseline::default();
        }
    }

    fn judge(&mut self, record: &mut Value, sample: Sample<'_>, now: u64) -> Outcome {
        let Sample { pod, seen, .. } = sample;
        let meta = view::meta(pod);
        let policy = trial::policy(meta);
        let is_good = self.is_good(record, meta);
        let can_revert = policy.is_some() && trial::has_fallback(record) && !is_good;
        let is_new_code = record["good"]["version"] != trial::version(meta);

        if !self.count_start(record, meta) && can_revert && is_new_code {
            return self.revert(record, pod, format!("the node restarted {MAX_STARTS} times during the trial"));
        }

        let has_waited =
            self.attempt.as_ref().is_some_and(|it| now >= it.began + WAIT_DEADLINES * millis(it.policy.deadline));

        // A container may fail as many duties as its predecessor. Those lost since the last commit get time to return.
        let before = &record["candidate"]["before"];
        let tolerated = |name: &str| match before[name].as_u64() {
            _ if !can_revert => IDLE - 1,
            Some(known @ ..IDLE) if has_waited || known < level(&record["good"]["reports"], name) => known,
            _ => level(&record["good"]["reports"], name),
        };
        let failing = Vec::from_iter(seen.containers.iter().filter(|it| it.level > tolerated(&it.name)));
        let worse = Vec::from_iter(failing.iter().copied().filter(|it| it.level > level(before, &it.name)));
        let is_excused = can_revert && has_had_its_chance(seen) && !failing.is_empty() && worse.is_empty();
        let cause = explain(seen, if worse.is_empty() { &failing } else { &worse });

        let attempt = self.attempt.get_or_insert_with(|| Attempt::new(policy.unwrap_or_default(), seen, now));
        let may_wait = is_excused && !has_waited;
        match attempt.observe(seen, &failing, now) {
            Verdict::Commit => return self.commit(record, sample),
            Verdict::Revert if can_revert && !may_wait => {
                let outcome = self.revert(record, pod, cause);
                describe_failure(&mut record["failed"], seen, &failing);
                record["failed"]["waiting"] = is_excused.into();
                return outcome;
            }
            Verdict::Revert => {
                attempt.extend(seen, &failing, now);
                attempt.failure.get_or_insert_with(|| cause.clone());
                if is_good && policy.is_some() {
                    record["good"]["broken"] = true.into();
                }
            }
            Verdict::Unproven | Verdict::Settling => {}
        }

        match attempt.failure.clone() {
            first if is_excused => Outcome::Waiting(format!("{WAITING}{}", first.unwrap_or(cause))),
            Some(first) if !can_revert => Outcome::Failed(first),
            _ => Outcome::OnTrial,
        }
    }

    /// Reverts a committed edit that fails when the guest first reads it. For a ConfigMap, that is at the next start at
    /// the latest. A Secret may be read for any later connection.
    fn confirm_edit(&mut self, record: &mut Value, sample: Sample<'_>, now: u64) -> Outcome {
        let Sample { pod, seen, .. } = sample;
        let is_open = record["good"]["started"].is_object() && (self.started == self.kept["objects"] || !seen.works());
        let Some(policy) = trial::policy(view::meta(pod)).filter(|_| is_open) else {
            self.attempt = None;
            return Outcome::Committed;
        };

        let failing = Vec::from_iter(seen.containers.iter().filter(|it| it.level >= IDLE));
        let attempt = self.attempt.get_or_insert_with(|| Attempt::new(policy, seen, now));
        match attempt.observe(seen, &failing, now) {
            Verdict::Commit => {
                record::remove(&mut record["good"], &["started"]);
                self.attempt = None;
            }
            Verdict::Revert => {
                let is_down = matches!(seen.activity, Activity::Exited | Activity::Blocked);
                let is_suspect = |path: &str| {
                    is_down || path.strip_prefix("secrets/").is_some_and(|name| may_use(pod, &failing, name))
                };
                if has_had_its_chance(seen) && record::return_to_started(record, &is_suspect) {
                    let outcome = self.revert(record, pod, explain(seen, &failing));
                    describe_failure(&mut record["failed"], seen, &failing);
                    return outcome;
                }
                attempt.extend(seen, &failing, now);
            }
            Verdict::Unproven | Verdict::Settling => {}
        }
        Outcome::Committed
    }

    fn commit(&mut self, record: &mut Value, sample: Sample<'_>) -> Outcome {
        let before = record["good"].clone();
        record::set_good(record, sample.pod, &self.kept);
        record::remove(record, &["candidate", "failed", "refused"]);

        let good = &mut record["good"];
        good["proven"] = true.into();
        for container in &sample.seen.containers {
            if let Some(level) = container.reported.filter(|level| *level < IDLE) {
                good["reports"][&container.name] = level.into();
            }
        }
        if before["version"] == good["version"] && self.started != self.kept["objects"] {
            good["started"] = before.get("started").unwrap_or(&before["kept"]).clone();
        }

        self.pause();
        Outcome::Committed
    }

    fn revert(&mut self, record: &mut Value, pod: &Value, cause: String) -> Outcome {
        record::set_failed(record, pod, &self.kept["objects"], &cause);
        *self = Self::default();
        Outcome::Reverted(cause)
    }

    /// Notes all objects whenever a container starts or tries to, and the mounted ones at once. A change begins a trial.
    fn follow_configuration(&mut self, Sample { pod, seen, live, mounted }: Sample<'_>) {
        let uid = view::meta(pod).uid();
        let is_other = self.uid != uid;
        let is_starting = matches!(seen.activity, Activity::Starting | Activity::PullFailed | Activity::Blocked);
        let before = self.kept["objects"].clone();

        if is_other || is_starting || self.restarts != seen.restarts {
            self.kept = live.clone();
            self.started = live["objects"].clone();
        }
        // A volume keeps the files of a deleted object.
        for path in mounted.iter().copied().filter(|path| live["objects"][*path] != "") {
            self.kept["objects"][path] = live["objects"][path].clone();
        }
        if is_other || self.kept["objects"] != before {
            self.pause();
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
        let before = match &self.baseline.levels {
            _ if self.is_good(record, meta) => &Value::Null,
            Value::Null => &record["candidate"]["before"],
            levels => levels,
        };
        record["candidate"] = json!({
            "version": trial::version(meta), "uid": meta.uid(), "kept": self.kept, "starts": count, "before": before,
        });
        starts.is_some()
    }
}

impl Attempt {
    fn new(policy: Policy, seen: &Observation, now: u64) -> Self {
        let deadline = now + millis(policy.deadline);
        Self {
            trial: Trial::new(deadline, millis(policy.settle)),
            policy,
            began: now,
            deadline,
            restarts: seen.max_restarts,
            blocked_until: None,
            wake: deadline,
            is_starting_up: false,
            failure: None,
        }
    }

    /// Grants another deadline after a failure that has no consequence.
    fn extend(&mut self, seen: &Observation, failing: &[&ContainerState], now: u64) {
        *self = Self { began: self.began, failure: self.failure.take(), ..Self::new(self.policy, seen, now) };
        self.observe(seen, failing, now);
    }

    fn observe(&mut self, seen: &Observation, failing: &[&ContainerState], now: u64) -> Verdict {
        let settle = millis(self.policy.settle);
        let restarts = seen.max_restarts.saturating_sub(self.restarts);
        if std::mem::replace(&mut self.is_starting_up, seen.is_starting_up) {
            self.deadline = self.deadline.max(now.min(self.began + seen.startup_ms) + millis(self.policy.deadline));
            self.trial = Trial::new(self.deadline, settle);
        }

        self.blocked_until = match seen.activity {
            Activity::PullFailed | Activity::Blocked => self.blocked_until.or(Some(now + MAX_BLOCKED_MS)),
            // The pod passes through this state with each attempt to start it.
            Activity::Starting => self.blocked_until,
            _ => None,
        };

        let health = match seen.activity {
            Activity::Ready if failing.is_empty() => Health::Healthy { restarts: seen.restarts },
            Activity::Failed => Health::Failed,
            Activity::Exited if restarts >= MAX_RESTARTS => Health::Failed,
            _ if self.blocked_until.is_some_and(|until| until <= now) => Health::Failed,
            _ => Health::Unhealthy,
        };
        let verdict = match self.trial.observe(now, health) {
            // The observation that reveals a restart does not start the next healthy period.
            Verdict::Unproven => self.trial.observe(now, health),
            verdict => verdict,
        };
        self.wake = self.trial.next_wake_ms().min(self.blocked_until.unwrap_or(u64::MAX));

        // The probe either passes, or reaches its threshold and thereby ends the healthy period.
        if verdict == Verdict::Commit && (seen.is_unprobed || seen.failing_probe.is_some()) {
            self.wake = now + millis(self.policy.deadline);
            return Verdict::Settling;
        }
        verdict
    }
}

/// Returns whether the node has admitted a pod and has its images, so that it can be compared with another.
fn has_had_its_chance(seen: &Observation) -> bool {
    !matches!(seen.activity, Activity::Starting | Activity::PullFailed | Activity::Failed)
}

/// Returns whether one of these containers may use a Secret. The node uses an unmounted one for the TLS of any container.
fn may_use(pod: &Value, containers: &[&ContainerState], secret: &str) -> bool {
    let spec = &pod["spec"];
    let has_secret = |mount: &Value| {
        items(&spec["volumes"]).iter().any(|it| it["name"] == mount["name"] && it["secret"]["secretName"] == secret)
    };

    let all = items(&spec["initContainers"]).iter().chain(items(&spec["containers"]));
    let mut users = all.filter(|container| items(&container["volumeMounts"]).iter().any(has_secret)).peekable();
    users.peek().is_none() || users.any(|user| containers.iter().any(|it| user["name"] == it.name))
}

/// Returns the cause of a pod's failure.
fn explain(seen: &Observation, failing: &[&ContainerState]) -> String {
    let reported = failing.iter().find_map(|container| container.cause.clone());
    match (reported, &seen.failing_probe) {
        (Some(cause), _) if seen.activity <= Activity::Unready => cause,
        (_, Some(probe)) if matches!(seen.activity, Activity::Ready | Activity::Exited) => {
            format!("{}; {probe}", seen.cause)
        }
        _ => seen.cause.clone(),
    }
}

/// Adds the facts that decide whether a failed version is tried again.
fn describe_failure(failed: &mut Value, seen: &Observation, failing: &[&ContainerState]) {
    if has_had_its_chance(seen) {
        failing.iter().for_each(|container| failed["levels"][&container.name] = container.level.into());
        failed["repeat"] =
            (!failing.is_empty() && seen.activity != Activity::Exited && failed["repeated"] != true).into();
    } else if seen.activity != Activity::Failed {
        failed["unprepared"] = true.into();
    }
}

pub(super) fn is_unfinished(pod: &Object) -> bool {
    !matches!(pod.phase(), "Succeeded" | "Failed")
}

pub(super) fn millis(span: Duration) -> u64 {
    span.as_millis().try_into().unwrap_or(u64::MAX)
}
