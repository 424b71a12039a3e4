//! Decides which object is reconciled next, and with which inputs.

mod adoption;
mod backoff;
mod dispatch;
mod garbage;
mod index;
mod job_failures;
mod observe;
mod queue;
mod tags;
mod task;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use husk_api::placeholder::is_placeholder;
use husk_api::{placeholder, view};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use self::backoff::Backoff;
use self::garbage::Collector;
use self::index::{Deletion, Entry, Index, Uid};
use self::job_failures::JobFailures;
use self::queue::{Item, Queue, Role, Timers};
pub use self::task::{Failure, Task};
use crate::{Context, Kind, Plan, Write, json, kinds, order};

/// Change of the offset between the two clocks beyond which the wall clock is considered to have been set.
const STEP_THRESHOLD: SignedDuration = SignedDuration::from_secs(2);
/// Maximum time between two readings of the wall clock while a deadline depends on it. It limits the delay with which
/// a jump of that clock is noticed.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Time for which a StatefulSet leaves the name of a deleted pod free. `kubectl delete` reads the pod and then lists it,
/// and waits forever if a replacement has the name by then.
const REPLACEMENT_DELAY: Duration = Duration::from_secs(1);

/// The current time on both clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Wall-clock time, which can jump in both directions.
    pub wall: Timestamp,
    /// Monotonic time since any fixed point.
    pub uptime: Duration,
}

/// A kind whose objects the manager observes.
#[derive(Clone, Copy, Debug)]
pub struct ServedKind {
    /// The kind.
    pub kind: Kind,
    /// Whether its objects belong to a namespace.
    pub is_namespaced: bool,
    /// Whether its objects survive a restart. The absence of an owner of another kind causes no deletion.
    pub is_durable: bool,
}

/// The work queue of all controllers and of the garbage collector.
///
/// The driver first passes all existing objects to [`observe`](Self::observe). It then repeats these steps:
///
/// 1. It passes all changes, including those from its own writes, to `observe` and [`forget`](Self::forget).
/// 2. It calls [`next_task`](Self::next_task). Without a task, it waits for a change or for
///    [`next_wake`](Self::next_wake).
/// 3. It loads the objects that the task names, and calls [`plan`](Self::plan).
/// 4. It performs the writes up to the first that fails, and calls [`finish`](Self::finish).
///
/// The manager has no state that must survive a restart.
#[derive(Debug, Default)]
pub struct Manager {
    served: Vec<ServedKind>,
    index: Index,
    next_sequence: u64,
    queue: Queue,
    /// Deadlines on the wall clock, as times since the Unix epoch.
    deadlines: Timers,
    /// Deadlines on the monotonic clock.
    retries: Timers,
    backoffs: BTreeMap<Item, Backoff>,
    /// Owner, sequence number and description of the failed pods that `backoffs` does not include yet.
    failed_pods: Vec<(Uid, u64, String)>,
    /// StatefulSets that have just lost a pod, each with the end of its [`REPLACEMENT_DELAY`] once that has started.
    delayed_sets: Vec<(Uid, Option<Duration>)>,
    job_failures: JobFailures,
    /// Wall-clock time at which the monotonic clock was zero.
    epoch: Option<Timestamp>,
    /// Objects that were waiting for a deadline when the wall clock jumped.
    clock_set: BTreeSet<Uid>,
    /// Objects whose references have closed a cycle of owners that is not reported yet.
    closed_cycles: BTreeSet<Uid>,
}

impl Manager {
    /// Creates a manager without objects.
    pub fn new(served: Vec<ServedKind>) -> Self {
        Self { served, ..Self::default() }
    }

    /// Returns the next task, or `None` if there is nothing to do at this time.
    pub fn next_task(&mut self, now: Now) -> Option<Task> {
        self.advance(now);
        while let Some(item) = self.queue.pop() {
            let (role, uid) = &item;
            let Some(entry) = self.index.get(uid) else { continue };
            if let (Role::Reconcile, Some((_, end))) = (role, self.delayed_sets.iter().find(|(set, _)| set == uid)) {
                self.retries.set(&item, *end);
                continue;
            }
            let reads = match role {
                Role::Collect => {
                    let reads = self.collector(uid, entry).reads();
                    reads.or_else(|| self.closed_cycles.contains(uid).then(|| vec![entry.target(uid)]))
                }
                Role::Reconcile if kinds::children(entry.kind).is_empty() => None,
                Role::Reconcile => Some(dispatch::reads(&self.index, uid, entry)),
            };
            if let Some(reads) = reads {
                return Some(Task { target: entry.target(uid), item, reads });
            }
        }
        None
    }

    /// Returns the time until [`next_task`](Self::next_task) must be called again, or `None` if no timer is set.
    pub fn next_wake(&self, now: Now) -> Option<Duration> {
        let deadline = self.deadlines.first().map(|due| due.saturating_sub(since_epoch(now.wall)));
        let retry = self.retries.first().map(|due| due.saturating_sub(now.uptime));
        deadline.map(|delay| delay.min(CLOCK_CHECK_INTERVAL)).into_iter().chain(retry).min()
    }

    /// Plans the writes of a task. `loaded` holds those of [`Task::reads`] that exist.
    pub fn plan(&mut self, task: &Task, loaded: &[&Value], now: Now) -> Plan {
        let (role, uid) = &task.item;
        let is_clock_set = *role == Role::Reconcile && self.clock_set.remove(uid);
        if *role == Role::Reconcile {
            self.clamp_ready_times(uid, now.wall);
        }
        let mut loaded = loaded.to_vec();
        order::sort_by_key(&mut loaded, |object| json::uid(object));
        let (Some(entry), Some(object)) = (self.index.get(uid), find(&loaded, uid)) else { return Plan::default() };
        // The object has changed since it was observed. That change queues it again.
        if *view::meta(object).resource_version() != *entry.version {
            self.clock_set.extend(is_clock_set.then(|| uid.clone()));
            return Plan::default();
        }
        if *role == Role::Collect {
            let has_cycle = self.closed_cycles.remove(uid) && self.index.owns_itself(uid);
            let collector = self.collector(uid, entry);
            let mut plan = collector.plan(object, &loaded);
            if has_cycle {
                collector.warn_about_cycle(&mut plan);
            }
            return plan;
        }
        if let Some(problem) = placeholder::problem(object) {
            let mut plan = Plan::default();
            plan.warning("FailedSync", problem);
            return plan;
        }
        // The agent reports the Node's labels again, and a DaemonSet cannot do without them.
        loaded.retain(|other| !is_placeholder(other) || view::Object::new(other).kind() == kinds::NODE.name);

        let writes = adoption::claim(&self.index, entry, object, &loaded);
        if !writes.is_empty() {
            return Plan { writes, ..Plan::default() };
        }
        let backoff = self.backoffs.get(&task.item);
        let blocked = backoff.and_then(|backoff| backoff.blocked(now.uptime));
        let context = Context { now: now.wall, create_error: blocked.map(|(_, reason)| reason) };
        let past = dispatch::Past {
            is_clock_set,
            backoff_end: self.job_failures.backoff_end(uid, now),
            taken_name: blocked.and(backoff).and_then(|backoff| backoff.taken_name.as_deref()),
        };
        let result = dispatch::reconcile(&self.index, context, (entry.kind, object), &loaded, past);
        let mut plan = result.unwrap_or_else(|error| {
            let mut plan = Plan::default();
            plan.warning("FailedSync", format!("a stored object cannot be read: {error}; correct or delete it"));
            plan
        });
        // A deadline that has already passed must not cause a busy loop.
        if plan.wake_at.is_some_and(|due| due <= now.wall) {
            plan.wake_at = now.wall.checked_add(SignedDuration::from_secs(1)).ok();
        }
        if entry.deletion != Deletion::NotRequested {
            plan.writes.retain(|write| !matches!(write, Write::Create { .. }));
        }
        plan
    }

    /// Completes a task. `failed` holds a failure and its write, which is `None` if the objects could not be loaded.
    pub fn finish(&mut self, task: &Task, plan: &Plan, failed: Option<(Option<&Write>, &Failure)>, now: Now) {
        let (item, (role, uid)) = (&task.item, &task.item);
        if self.index.get(uid).is_none() {
            return;
        }
        self.deadlines.set(item, plan.wake_at.map(since_epoch));
        let mut retry = None;
        let mut backoff = self.backoffs.remove(item).unwrap_or_default();
        let mut is_clear = false;
        match failed {
            // The next reconciliation reports the message in the status.
            Some((Some(Write::Create { object, .. }), failure)) => {
                backoff.creation_failed(now.uptime, &failure.message, failure.is_conflict.then(|| json::name(object)));
                self.queue.push(*role, uid);
            }
            Some((_, failure)) => retry = Some(now.uptime + backoff.write_failed(failure.is_conflict)),
            None => is_clear = backoff.succeeded(now.uptime),
        }
        let unblocked = backoff.blocked(now.uptime).map(|(until, _)| until);
        self.retries.set(item, retry.into_iter().chain(unblocked).min());
        if !is_clear {
            self.backoffs.insert(item.clone(), backoff);
        }
    }

    fn collector<'a>(&'a self, uid: &'a str, entry: &'a Entry) -> Collector<'a> {
        Collector { index: &self.index, served: &self.served, uid, entry }
    }

    /// Queues the objects whose timers are due. A jump of the wall clock makes all its deadlines due.
    fn advance(&mut self, now: Now) {
        let epoch = now.wall.checked_sub(now.uptime).unwrap_or(Timestamp::MIN);
        let has_jumped =
            self.epoch.replace(epoch).is_some_and(|before| epoch.duration_since(before).abs() > STEP_THRESHOLD);
        while let Some((role, uid)) =
            self.deadlines.pop_due(if has_jumped { Duration::MAX } else { since_epoch(now.wall) })
        {
            self.queue.push(role, &uid);
            self.clock_set.extend(has_jumped.then_some(uid));
        }
        while let Some((role, uid)) = self.retries.pop_due(now.uptime) {
            self.queue.push(role, &uid);
        }
        self.delayed_sets.retain_mut(|(_, end)| *end.get_or_insert(now.uptime + REPLACEMENT_DELAY) > now.uptime);
        for (owner, sequence, cause) in std::mem::take(&mut self.failed_pods) {
            if self.index.get(&owner).is_some() {
                let backoff = self.backoffs.entry((Role::Reconcile, owner)).or_default();
                backoff.pod_failed(now.uptime, sequence, self.next_sequence, &cause);
            }
        }
    }

    /// Moves to the present the times at which an owner's pods became ready, if the clock has been set back since.
    /// Otherwise `minReadySeconds` would last as long as the jump.
    fn clamp_ready_times(&mut self, owner: &str, now: Timestamp) {
        let pods = self.index.pods(owner).into_iter();
        let ahead = pods.filter(|pod| pod.condition("Ready").is_some_and(|ready| ready.since > Some(now)));
        for uid in ahead.filter_map(|pod| pod.metadata.uid.clone()).collect::<Vec<_>>() {
            for condition in self.index.pod_mut(&uid).into_iter().flat_map(|pod| &mut pod.conditions) {
                condition.since = condition.since.min(Some(now));
            }
        }
    }
}

fn since_epoch(time: Timestamp) -> Duration {
    time.as_duration().try_into().unwrap_or_default()
}

/// Returns the object with a uid from a list that is sorted by uid.
fn find<'a>(loaded: &[&'a Value], uid: &str) -> Option<&'a Value> {
    loaded.binary_search_by_key(&uid, |object| json::uid(object)).ok().map(|index| loaded[index])
}
