//! Counts each pod of a Job exactly once, whichever write is the last before a power cut.
//!
//! A finished pod is first listed in `status.uncountedTerminatedPods`, then loses the tracking finalizer, and then
//! moves from the list to a counter. The list is unnecessary, and one write is saved, in two cases: a completed index
//! is idempotent, and a Job with a terminal condition never counts again.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::indexes::Indexes;
use super::new_pod::{FAILURE_COUNT, earlier_failures};
use super::policies::{Action, failure_action};
use super::verdict::Verdict;
use super::{Input, TRACKING_FINALIZER, annotated_number, count};
use crate::status_draft::StatusDraft;
use crate::{PodInfo, Write, order};

/// Maximum number of uids in `status.uncountedTerminatedPods`, as upstream.
const MAX_UNCOUNTED: usize = 500;

/// The results of a Job's pods, including those that the status does not contain yet.
pub(super) struct Tally<'a> {
    input: Input<'a>,
    stored: [Counter<'a>; 2],
    /// Number of succeeded pods, or of succeeded indexes in an Indexed Job.
    pub(super) succeeded: usize,
    /// Number of failed pods that `podFailurePolicy` does not ignore.
    pub(super) failed: usize,
    pub(super) succeeded_indexes: Indexes,
    pub(super) failed_indexes: Indexes,
    /// With `backoffLimitPerIndex`, the last failed pod of each index that waits for a retry. The pod keeps its
    /// finalizer until the replacement has inherited its number of failures.
    pub(super) retries: BTreeMap<usize, &'a PodInfo>,
}

/// Position of `status.succeeded` in [`Tally::stored`].
const SUCCEEDED: usize = 0;
/// Position of `status.failed` in [`Tally::stored`].
const FAILED: usize = 1;

/// A counter of the status with its list of uncounted pods.
#[derive(Clone)]
struct Counter<'a> {
    counted: usize,
    uncounted: BTreeSet<&'a str>,
}

impl<'a> Counter<'a> {
    fn new(counted: Option<i32>, uncounted: Option<&'a Vec<String>>) -> Self {
        let uncounted = order::tree(uncounted.into_iter().flatten().map(String::as_str));
        Self { counted: count(counted.unwrap_or(0)), uncounted }
    }

    fn total(&self) -> usize {
        self.counted + self.uncounted.len()
    }
}

impl<'a> Tally<'a> {
    pub(super) fn new(input: Input<'a>) -> Self {
        let status = input.job.status.as_ref();
        let uncounted = status.and_then(|status| status.uncounted_terminated_pods.as_ref());
        let stored = [
            Counter::new(status.and_then(|status| status.succeeded), uncounted.and_then(|it| it.succeeded.as_ref())),
            Counter::new(status.and_then(|status| status.failed), uncounted.and_then(|it| it.failed.as_ref())),
        ];
        let indexes = |text| Indexes::parse(text, input.completions().unwrap_or(0));
        let mut tally = Self {
            input,
            succeeded: stored[SUCCEEDED].total(),
            failed: stored[FAILED].total(),
            stored,
            succeeded_indexes: indexes(status.and_then(|status| status.completed_indexes.as_deref())),
            failed_indexes: indexes(status.and_then(|status| status.failed_indexes.as_deref())),
            retries: BTreeMap::new(),
        };
        for pod in input.pods {
            tally.add(pod);
        }
        if input.is_indexed() {
            tally.succeeded = tally.succeeded_indexes.len();
        }
        if let Some(limit) = input.spec.backoff_limit_per_index {
            tally.add_index_failures(count(limit));
        }
        tally
    }

    /// Returns whether a pod can still be counted.
    pub(super) fn is_new(&self, pod: &PodInfo) -> bool {
        is_tracked(pod)
            && !self.stored.iter().any(|counter| counter.uncounted.contains(uid(pod)))
            && (!self.input.is_indexed() || self.input.index_of(pod).is_some())
    }

    fn add(&mut self, pod: &PodInfo) {
        if !self.is_new(pod) {
            return;
        }
        if pod.phase == "Succeeded" {
            match self.input.index_of(pod) {
                Some(index) if self.failed_indexes.contains(index) => {}
                Some(index) => self.succeeded_indexes.insert(index),
                None => self.succeeded += 1,
            }
        } else if self.input.has_failed(pod) && failure_action(self.input, pod) != Action::Ignore {
            self.failed += 1;
        }
    }

    fn add_index_failures(&mut self, limit: usize) {
        let input = self.input;
        for pod in input.pods.iter().copied().filter(|pod| is_tracked(pod) && input.has_failed(pod)) {
            let Some(index) = input.index_of(pod).filter(|index| !self.succeeded_indexes.contains(*index)) else {
                continue;
            };
            let is_exhausted = annotated_number(pod, FAILURE_COUNT).unwrap_or(0) >= limit;
            let action = failure_action(input, pod);
            if action == Action::FailIndex || (is_exhausted && action != Action::Ignore) {
                self.failed_indexes.insert(index);
            } else if self.retries.get(&index).is_none_or(|other| earlier_failures(other) <= earlier_failures(pod)) {
                self.retries.insert(index, pod);
            }
        }
        self.retries.retain(|index, _| !self.failed_indexes.contains(*index));
        for index in input.active().filter_map(|pod| input.index_of(pod)) {
            self.retries.remove(&index);
        }
    }

    /// Enters the results into the status, and returns the removals of finalizers that must follow its write.
    /// `is_final` states that the same write adds the terminal condition.
    pub(super) fn record(&self, verdict: Option<&Verdict>, is_final: bool, status: &mut StatusDraft) -> Vec<Write> {
        let input = self.input;
        let tracked = || input.pods.iter().copied().filter(|pod| is_tracked(pod));
        let mut counters = self.stored.clone();
        let mut releases = Vec::new();
        for pod in tracked().filter(|pod| !pod.is_active()) {
            if self.is_new(pod) {
                let is_retried = input.index_of(pod).and_then(|index| self.retries.get(&index).map(|pod| uid(pod)));
                let is_over = pod.is_finished() || input.has_failed(pod);
                let is_full = counters.iter().map(|counter| counter.uncounted.len()).sum::<usize>() >= MAX_UNCOUNTED;
                if (verdict.is_none() && (!is_over || is_retried == Some(uid(pod)))) || (is_full && !is_final) {
                    continue;
                }
                if let Some(counter) = counter_for(input, pod, verdict) {
                    counters[counter].uncounted.insert(uid(pod));
                }
            }
            releases.extend(release(pod));
        }
        let pending: BTreeSet<&str> = order::tree(tracked().filter(|_| !is_final).map(uid));
        let mut uncounted = json!({});
        for (field, mut counter) in ["succeeded", "failed"].into_iter().zip(counters) {
            let total = counter.total();
            counter.uncounted.retain(|uid| pending.contains(uid));
            status.set_count(field, total - counter.uncounted.len());
            if !counter.uncounted.is_empty() {
                uncounted[field] = counter.uncounted.into_iter().collect();
            }
        }
        status.set("uncountedTerminatedPods", uncounted);
        if input.is_indexed() {
            status.set_count("succeeded", self.succeeded);
            let completed = self.succeeded_indexes.to_string();
            status.set("completedIndexes", if completed.is_empty() { Value::Null } else { completed.into() });
        }
        if input.spec.backoff_limit_per_index.is_some() {
            status.set("failedIndexes", self.failed_indexes.to_string().into());
        }
        releases
    }
}

/// Returns the counter to which a finished or deleted pod is added.
fn counter_for(input: Input<'_>, pod: &PodInfo, verdict: Option<&Verdict>) -> Option<usize> {
    if pod.phase == "Succeeded" {
        return (!input.is_indexed()).then_some(SUCCEEDED);
    }
    let is_stopped_by_success = pod.is_deleted() && verdict.is_some_and(|verdict| verdict.is_success);
    (!is_stopped_by_success && failure_action(input, pod) != Action::Ignore).then_some(FAILED)
}

fn uid(pod: &PodInfo) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

pub(super) fn is_tracked(pod: &PodInfo) -> bool {
    pod.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == TRACKING_FINALIZER)
}

/// Returns the write that removes the tracking finalizer, if the pod has it.
pub(super) fn release(pod: &PodInfo) -> Option<Write> {
    if !is_tracked(pod) {
        return None;
    }
    let finalizers = pod.metadata.finalizers.iter().flatten().map(String::as_str);
    let finalizers: Vec<&str> = finalizers.filter(|finalizer| *finalizer != TRACKING_FINALIZER).collect();
    let finalizers = if finalizers.is_empty() { Value::Null } else { finalizers.into() };
    let patch = json!({"metadata": {"finalizers": finalizers, "resourceVersion": pod.metadata.resource_version}});
    Some(Write::Patch { target: pod.target(), patch })
}
