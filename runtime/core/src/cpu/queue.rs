//! The two-level run queue of pods and containers.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use super::order::{Order, SchedEntity};
use super::quota::Quota;
use super::{CpuShare, QuotaStats};
use crate::time::{Duration, Instant};

/// A pod in a [`RunQueue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pod(u64);

/// A container in a [`RunQueue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member {
    pod: u64,
    number: u64,
}

/// A task that was selected to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Turn<T> {
    /// The container of the task.
    pub member: Member,
    /// The value with which the task was enqueued.
    pub task: T,
}

/// Cumulative CPU usage of a pod or container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// CPU time (`usage_usec`).
    pub cpu: Duration,
    /// Throttling statistics; zero without a limit.
    pub quota: QuotaStats,
}

/// A queue of tasks that wait for the CPU. `T` is the caller's handle for resuming a task.
#[derive(Clone, Debug)]
pub struct RunQueue<T> {
    /// Boxed, like the containers, because a B-tree leaf reserves space for eleven values, which is costly on a
    /// microcontroller.
    pods: BTreeMap<u64, Box<Group<T>>>,
    order: Order<u64>,
    /// Throttled pods and containers, as release time, pod and optional container.
    throttled: BTreeSet<(Instant, u64, Option<u64>)>,
    /// The last id that was assigned. Ids are never reused.
    last_id: u64,
}

impl<T> Default for RunQueue<T> {
    fn default() -> Self {
        Self { pods: BTreeMap::new(), order: Order::default(), throttled: BTreeSet::new(), last_id: 0 }
    }
}

/// The scheduling state of a pod and its containers.
#[derive(Clone, Debug)]
struct Group<T> {
    account: Account,
    order: Order<u64>,
    members: BTreeMap<u64, Box<Container<T>>>,
}

#[derive(Clone, Debug)]
struct Container<T> {
    account: Account,
    waiting: VecDeque<T>,
}

/// Scheduling state common to pods and containers.
#[derive(Clone, Debug)]
struct Account {
    entity: SchedEntity,
    quota: Option<Quota>,
    is_throttled: bool,
    used: Duration,
    /// Statistics of previous limits.
    previous_stats: QuotaStats,
}

impl Account {
    fn new(now: Instant, share: CpuShare) -> Self {
        Self {
            entity: SchedEntity::new(share.weight()),
            quota: share.quota().map(|quota| Quota::new(now, quota)),
            is_throttled: false,
            used: Duration::ZERO,
            previous_stats: QuotaStats::default(),
        }
    }

    fn change(&mut self, now: Instant, share: CpuShare) {
        self.entity.set_weight(share.weight());
        match (&mut self.quota, share.quota()) {
            (Some(quota), Some(new)) => quota.change(now, new),
            (quota, new) => {
                self.previous_stats = self.previous_stats + quota.as_ref().map(Quota::stats).unwrap_or_default();
                *quota = new.map(|new| Quota::new(now, new));
            }
        }
    }

    /// Charges `used` CPU time. Returns the release time if this exhausted the quota.
    fn spend(&mut self, now: Instant, used: Duration) -> Option<Instant> {
        self.used += used;
        let quota = self.quota.as_mut()?;
        quota.spend(now, used);
        if self.is_throttled || !quota.is_used_up(now) {
            return None;
        }
        self.is_throttled = true;
        Some(quota.refills_at())
    }

    /// Records that a task is waiting, if the account is throttled.
    fn wait_if_throttled(&mut self, now: Instant) {
        if self.is_throttled
            && let Some(quota) = &mut self.quota
        {
            quota.wait(now);
        }
    }

    /// Unthrottles the account if it has quota again. Otherwise returns the next release time.
    fn release(&mut self, now: Instant) -> Option<Instant> {
        let quota = self.quota.as_mut().filter(|_| self.is_throttled);
        let until = quota.and_then(|quota| quota.is_used_up(now).then(|| quota.refills_at()));
        self.is_throttled = until.is_some();
        until
    }

    fn usage(&self) -> Usage {
        Usage { cpu: self.used, quota: self.previous_stats + self.quota.as_ref().map(Quota::stats).unwrap_or_default() }
    }
}

impl<T> RunQueue<T> {
    /// Adds a pod. `share` applies to all its containers together.
    pub fn add_pod(&mut self, now: Instant, share: CpuShare) -> Pod {
        let pod = self.next_id();
        let group = Group { account: Account::new(now, share), order: Order::default(), members: BTreeMap::new() };
        self.pods.insert(pod, Box::new(group));
        Pod(pod)
    }

    /// Adds a container to a pod. Returns `None` if the pod does not exist.
    pub fn add(&mut self, now: Instant, pod: Pod, share: CpuShare) -> Option<Member> {
        let number = self.next_id();
        let container = Container { account: Account::new(now, share), waiting: VecDeque::new() };
        self.pods.get_mut(&pod.0)?.members.insert(number, Box::new(container));
        Some(Member { pod: pod.0, number })
    }

    /// Removes a pod and drops the tasks that wait in its containers.
    pub fn remove_pod(&mut self, pod: Pod) {
        if let Some(mut group) = self.pods.remove(&pod.0) {
            self.order.remove(pod.0, &mut group.account.entity);
        }
    }

    /// Removes a container and drops its waiting tasks.
    pub fn remove(&mut self, member: Member) {
        let Some(group) = self.pods.get_mut(&member.pod) else { return };
        if let Some(mut container) = group.members.remove(&member.number) {
            group.order.remove(member.number, &mut container.account.entity);
            if group.order.is_empty() {
                self.order.remove(member.pod, &mut group.account.entity);
            }
        }
    }

    /// Changes the request and limit of a pod (RES-11).
    pub fn change_pod(&mut self, now: Instant, pod: Pod, share: CpuShare) {
        if let Some(group) = self.pods.get_mut(&pod.0) {
            group.account.change(now, share);
            self.throttled.insert((now, pod.0, None));
        }
    }

    /// Changes the request and limit of a container (RES-11).
    pub fn change(&mut self, now: Instant, member: Member, share: CpuShare) {
        if let Some(container) = self.container(member) {
            container.account.change(now, share);
            self.throttled.insert((now, member.pod, Some(member.number)));
        }
    }

    /// Enqueues a task. Returns false if its container does not exist, in which case the task is never scheduled.
    pub fn wait(&mut self, now: Instant, member: Member, task: T) -> bool {
        self.release(now);
        let Some(group) = self.pods.get_mut(&member.pod) else { return false };
        let Some(container) = group.members.get_mut(&member.number) else { return false };
        container.waiting.push_back(task);
        container.account.wait_if_throttled(now);
        group.account.wait_if_throttled(now);
        self.make_runnable(member.pod, member.number);
        true
    }

    /// Dequeues the task whose pod and container have used the least of their share. The task runs until it is idle or
    /// [must yield](Self::may_continue).
    pub fn next(&mut self, now: Instant) -> Option<Turn<T>> {
        self.release(now);
        let pod = self.order.first()?;
        let group = self.pods.get_mut(&pod)?;
        let number = group.order.first()?;
        let container = group.members.get_mut(&number)?;
        let task = container.waiting.pop_front()?;
        if container.waiting.is_empty() {
            group.order.remove(number, &mut container.account.entity);
            if group.order.is_empty() {
                self.order.remove(pod, &mut group.account.entity);
            }
        }
        Some(Turn { member: Member { pod, number }, task })
    }

    /// Charges `used` CPU time to a container and its pod.
    pub fn spend(&mut self, now: Instant, member: Member, used: Duration) {
        let Member { pod, number } = member;
        let Some(group) = self.pods.get_mut(&pod) else { return };
        let Some(container) = group.members.get_mut(&number) else { return };
        group.order.spend(number, &mut container.account.entity, used);
        self.order.spend(pod, &mut group.account.entity, used);
        if let Some(until) = container.account.spend(now, used) {
            group.order.remove(number, &mut container.account.entity);
            if !container.waiting.is_empty() {
                container.account.wait_if_throttled(now);
            }
            self.throttled.insert((until, pod, Some(number)));
        }
        if let Some(until) = group.account.spend(now, used) {
            if group.members.values().any(|container| !container.waiting.is_empty()) {
                group.account.wait_if_throttled(now);
            }
            self.throttled.insert((until, pod, None));
        }
        if group.account.is_throttled || group.order.is_empty() {
            self.order.remove(pod, &mut group.account.entity);
        }
    }

    /// Returns true if the running task may continue without yielding. `so_far` is the CPU time used in this time
    /// slice.
    pub fn may_continue(&mut self, now: Instant, member: Member, so_far: Duration) -> bool {
        self.release(now);
        let Some(group) = self.pods.get(&member.pod) else { return false };
        let Some(container) = group.members.get(&member.number) else { return false };
        if group.account.is_throttled || container.account.is_throttled {
            return false;
        }
        let (pod_entity, container_entity) = (&group.account.entity, &container.account.entity);
        let has_better = self.order.has_better(pod_entity, so_far) || group.order.has_better(container_entity, so_far);
        let is_over = so_far >= pod_entity.quantum().min(container_entity.quantum());
        !has_better && (!is_over || self.order.is_empty())
    }

    /// Returns when a throttled pod or container is next released. [`next`](Self::next) may return a task at that time.
    pub fn next_wake(&self) -> Option<Instant> {
        self.throttled.first().map(|(at, ..)| *at)
    }

    /// Returns the usage of a pod, or `None` if it does not exist.
    pub fn usage_of_pod(&self, pod: Pod) -> Option<Usage> {
        self.pods.get(&pod.0).map(|group| group.account.usage())
    }

    /// Returns the usage of a container, or `None` if it does not exist.
    pub fn usage(&self, member: Member) -> Option<Usage> {
        let group = self.pods.get(&member.pod)?;
        group.members.get(&member.number).map(|container| container.account.usage())
    }

    /// Releases the throttled pods and containers whose quota has been refilled.
    fn release(&mut self, now: Instant) {
        while let Some((at, pod, number)) = self.throttled.first().copied().filter(|(at, ..)| *at <= now) {
            self.throttled.remove(&(at, pod, number));
            let Some(group) = self.pods.get_mut(&pod) else { continue };
            let until = match number {
                None => group.account.release(now),
                Some(number) => group.members.get_mut(&number).and_then(|member| member.account.release(now)),
            };
            match (until, number) {
                (Some(until), _) => _ = self.throttled.insert((until, pod, number)),
                (None, Some(number)) => self.make_runnable(pod, number),
                (None, None) if !group.order.is_empty() => self.order.add(pod, &mut group.account.entity),
                (None, None) => {}
            }
        }
    }

    /// Makes a container runnable if it has a waiting task and is not throttled.
    fn make_runnable(&mut self, pod: u64, number: u64) {
        let Some(group) = self.pods.get_mut(&pod) else { return };
        let Some(container) = group.members.get_mut(&number) else { return };
        if container.account.is_throttled || container.waiting.is_empty() {
            return;
        }
        group.order.add(number, &mut container.account.entity);
        if !group.account.is_throttled {
            self.order.add(pod, &mut group.account.entity);
        }
    }

    fn container(&mut self, member: Member) -> Option<&mut Container<T>> {
        self.pods.get_mut(&member.pod)?.members.get_mut(&member.number).map(Box::as_mut)
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}
