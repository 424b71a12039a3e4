//! The CPU scheduler, which shares the guest threads according to the policy in [`husk_core::cpu`] (RES-02, RES-03,
//! RES-12).
//!
//! An instance runs only while it holds a *turn*, and there is one turn per thread. A turn consists of consecutive
//! slices, and its CPU time is charged to the instance's container. An instance that is blocked, for example on a
//! socket or a timer, holds no turn and costs nothing.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use husk_core::Instant;
use husk_core::cpu::{CpuShare, Member, Pod, QUANTUM, RunQueue, Usage};
use husk_util::{idle, inherit, monitor, payer};
use tokio::runtime::Handle;
use tokio::sync::Notify;

use crate::limits::cpu_clock;
use crate::limits::ticker::Ticker;
use crate::limits::timers::Timers;

/// Minimum duration of a slice that ends because the instance has consumed its fuel. Charging a slice needs a system call
/// and the run queue's lock, which would cost a fast guest a fifth of its time if it happened after each portion of fuel.
const MIN_SLICE: Duration = Duration::from_micros(250);

/// Minimum duration of a poll that ends because a timer is due. It limits the cost of one guest's timers to the others.
const MIN_POLL: Duration = Duration::from_micros(100);

/// The node's CPU scheduler.
#[derive(Clone, Debug)]
pub(crate) struct CpuScheduler(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    started: std::time::Instant,
    /// Notifies the timer task that the next wake-up has moved earlier.
    sooner: Notify,
    /// The epoch timer, if guests are preempted by epochs.
    ticker: Option<Ticker>,
    timers: Timers,
}

#[derive(Debug)]
struct State {
    queue: RunQueue<Arc<Ticket>>,
    /// Number of unassigned turns.
    free: usize,
    /// Time at which the timer task next reschedules.
    wake_at: Option<Instant>,
}

/// A pod's CPU share. The pod leaves the run queue when all clones and all its containers are dropped.
#[derive(Clone, Debug)]
pub(crate) struct PodShare(Arc<PodEntity>);

#[derive(Debug)]
struct PodEntity {
    scheduler: CpuScheduler,
    pod: Pod,
}

/// A container's entry in the scheduler, which is removed on drop.
#[derive(Debug)]
pub(crate) struct SchedEntity {
    pod: PodShare,
    member: Member,
    /// Whether the container is its own pod, so that changes apply to both.
    is_alone: bool,
}

impl CpuScheduler {
    /// Creates a scheduler with the given number of concurrent turns, and spawns its timer task on `threads`.
    pub(crate) fn new(turns: usize, threads: &Handle, ticker: Option<Ticker>) -> Self {
        let state = Mutex::new(State { queue: RunQueue::default(), free: turns, wake_at: None });
        let shared = Shared {
            state,
            started: std::time::Instant::now(),
            sooner: Notify::new(),
            ticker,
            timers: Timers::default(),
        };
        let scheduler = Self(Arc::new(shared));
        // The supervisor wakes idle loops, so this one also stalls if all guest threads are blocked.
        threads.spawn(inherit(monitor("cpu-scheduler", scheduler.clone().run_timer())));
        scheduler
    }

    /// Returns the guests' timers, whose deadlines interrupt running instances.
    pub(crate) fn timers(&self) -> &Timers {
        &self.0.timers
    }

    /// Registers a pod.
    pub(crate) fn pod(&self, share: CpuShare) -> PodShare {
        let pod = self.state().queue.add_pod(self.now(), share);
        PodShare(Arc::new(PodEntity { scheduler: self.clone(), pod }))
    }

    /// Registers a container that is its own pod.
    pub(crate) fn entity(&self, share: CpuShare) -> SchedEntity {
        let mut entity = self.pod(share).entity(share);
        entity.is_alone = true;
        entity
    }

    fn now(&self) -> Instant {
        Instant::ZERO + self.0.started.elapsed()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Assigns free turns to the next waiting instances while the lock is held. The instance that is being polled, if
    /// given, is not woken.
    ///
    /// This cannot deadlock on `state`: waking a task only enqueues it, and a cancelled ticket's instance has already
    /// been dropped.
    fn dispatch(&self, state: &mut State, now: Instant, polling: Option<&Arc<Ticket>>) {
        while state.free > 0 {
            let Some(turn) = state.queue.next(now) else { break };
            let is_polling = polling.is_some_and(|ticket| Arc::ptr_eq(ticket, &turn.task));
            if turn.task.grant_turn(!is_polling) {
                state.free -= 1;
            }
        }
        let wake_at = state.queue.next_wake().filter(|_| state.free > 0);
        let is_sooner = wake_at.is_some_and(|at| state.wake_at.is_none_or(|before| at < before));
        state.wake_at = wake_at;
        if is_sooner {
            self.0.sooner.notify_one();
        }
    }

    /// Timer task that resumes throttled containers at the start of their next period, when threads are idle.
    async fn run_timer(self) {
        loop {
            let wait = {
                let now = self.now();
                let mut state = self.state();
                self.dispatch(&mut state, now, None);
                state.wake_at.map(|at| at.saturating_since(now))
            };
            let sooner = idle(self.0.sooner.notified());
            match wait {
                Some(wait) => _ = tokio::time::timeout(wait, sooner).await,
                None => sooner.await,
            }
        }
    }
}

impl PodShare {
    /// Registers a container in this pod.
    pub(crate) fn entity(&self, share: CpuShare) -> SchedEntity {
        let scheduler = &self.0.scheduler;
        let member = scheduler.state().queue.add(scheduler.now(), self.0.pod, share);
        let member = member.expect("the pod outlives its handle");
        SchedEntity { pod: self.clone(), member, is_alone: false }
    }

    /// Changes the pod's CPU weight and limit (RES-11).
    pub(crate) fn change(&self, share: CpuShare) {
        let (scheduler, now) = (&self.0.scheduler, self.0.scheduler.now());
        let mut state = scheduler.state();
        state.queue.change_pod(now, self.0.pod, share);
        scheduler.dispatch(&mut state, now, None);
    }

    /// Returns the CPU usage of all the pod's containers, including those that have exited.
    pub(crate) fn usage(&self) -> Usage {
        self.0.scheduler.state().queue.usage_of_pod(self.0.pod).unwrap_or_default()
    }
}

impl Drop for PodEntity {
    fn drop(&mut self) {
        self.scheduler.state().queue.remove_pod(self.pod);
    }
}

impl SchedEntity {
    /// Changes the container's CPU weight and limit (RES-11).
    pub(crate) fn change(&self, share: CpuShare) {
        if self.is_alone {
            self.pod.change(share);
        }
        let (scheduler, now) = (self.scheduler(), self.scheduler().now());
        let mut state = scheduler.state();
        state.queue.change(now, self.member, share);
        scheduler.dispatch(&mut state, now, None);
    }

    /// Returns the CPU usage of the container's instances.
    pub(crate) fn usage(&self) -> Usage {
        self.scheduler().state().queue.usage(self.member).unwrap_or_default()
    }

    /// Charges CPU time that another thread has used for the container.
    pub(crate) fn charge(&self, used: Duration) {
        let scheduler = self.scheduler();
        let mut state = scheduler.state();
        let now = scheduler.now();
        state.queue.spend(now, self.member, used);
        scheduler.dispatch(&mut state, now, None);
    }

    /// Runs an instance under the scheduler, charging this container.
    pub(crate) async fn run<F: Future>(&self, guest: F) -> F::Output {
        let guest = std::pin::pin!(guest);
        let ticket = Arc::new(Ticket::default());
        Scheduled { entity: self, guest, waker: Waker::from(ticket.clone()), ticket, run_state: RunState::Blocked }
            .await
    }

    /// Returns the guests' timers.
    pub(crate) fn timers(&self) -> &Timers {
        self.scheduler().timers()
    }

    fn scheduler(&self) -> &CpuScheduler {
        &self.pod.0.scheduler
    }
}

impl Drop for SchedEntity {
    fn drop(&mut self) {
        self.scheduler().state().queue.remove(self.member);
    }
}

/// Shared state through which an instance is granted a turn. It is also the instance's waker, to detect that it is
/// still runnable.
#[derive(Debug, Default)]
struct Ticket {
    /// One of `NOT_POLLING`, `POLLING` and `HAS_MORE`.
    poll: AtomicU8,
    turn: Mutex<TurnRequest>,
}

/// No poll is in progress, so a wake-up is passed on to the task.
const NOT_POLLING: u8 = 0;
/// A poll is in progress.
const POLLING: u8 = 1;
/// The instance was woken during the poll, so it is still runnable. This includes yielding at the end of a slice.
const HAS_MORE: u8 = 2;

#[derive(Debug, Default)]
struct TurnRequest {
    waker: Option<Waker>,
    state: TurnState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum TurnState {
    #[default]
    Requested,
    Granted,
    /// The instance was dropped.
    Cancelled,
}

impl Ticket {
    fn turn(&self) -> MutexGuard<'_, TurnRequest> {
        self.turn.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Grants the instance a turn. Returns `false` if it was cancelled.
    fn grant_turn(&self, wakes: bool) -> bool {
        let mut turn = self.turn();
        if turn.state == TurnState::Cancelled {
            return false;
        }
        turn.state = TurnState::Granted;
        if wakes && let Some(waker) = &turn.waker {
            waker.wake_by_ref();
        }
        true
    }
}

impl Wake for Ticket {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let more = |state| (state != NOT_POLLING).then_some(HAS_MORE);
        if self.poll.try_update(Ordering::AcqRel, Ordering::Acquire, more).is_err() {
            let waker = self.turn().waker.clone();
            waker.into_iter().for_each(Waker::wake);
        }
    }
}

/// Scheduling state of an instance.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RunState {
    /// Blocked, and not in the run queue.
    Blocked,
    /// In the run queue.
    Queued,
    /// Running, with the CPU time used so far in this turn.
    Running(Duration),
}

/// The state of an instance at the end of a slice.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SliceEnd {
    Runnable,
    BlockedOrDone,
}

struct Scheduled<'s, F> {
    entity: &'s SchedEntity,
    guest: Pin<&'s mut F>,
    ticket: Arc<Ticket>,
    /// Waker backed by `ticket`.
    waker: Waker,
    run_state: RunState,
}

impl<F: Future> Future for Scheduled<'_, F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        {
            let mut turn = self.ticket.turn();
            if !turn.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                turn.waker = Some(context.waker().clone());
            }
        }
        if self.run_state == RunState::Blocked {
            self.request_turn();
        }
        if self.run_state == RunState::Queued {
            if self.ticket.turn().state != TurnState::Granted {
                return Poll::Pending;
            }
            self.run_state = RunState::Running(Duration::ZERO);
        } else if !self.keeps_turn(Duration::ZERO, SliceEnd::Runnable) {
            // An instance that has woken up since the last poll need not wait for another slice.
            return Poll::Pending;
        }
        self.run_turn(context)
    }
}

impl<F: Future> Scheduled<'_, F> {
    /// Runs the instance until it blocks or is preempted. After one quantum, or when a guest's timer is due, it yields
    /// to the runtime in any case, so that timers and sockets on this thread are served.
    fn run_turn(&mut self, context: &Context<'_>) -> Poll<F::Output> {
        let started = std::time::Instant::now();
        let entity = self.entity;
        let ticker = entity.scheduler().0.ticker.as_ref();
        let deadline = entity.timers().next_deadline();
        let end = deadline.map_or(started + QUANTUM, |at| at.clamp(started + MIN_POLL, started + QUANTUM));
        POLL_END.set(Some(end));
        ticker.inspect(|ticker| ticker.enter());
        // Scheduling overhead is charged as well.
        let mut used = payer::start_of_charge(cpu_clock::estimate(started));
        let mut result = self.run_slice(&mut used);
        while result.is_none() && !is_quantum_expired() {
            result = self.run_slice(&mut used);
        }
        payer::end_charge(used);
        ticker.inspect(|ticker| ticker.leave());
        POLL_END.set(None);
        if deadline.is_some_and(|at| at <= end) {
            entity.timers().fire();
        }
        result.unwrap_or_else(|| {
            context.waker().wake_by_ref();
            Poll::Pending
        })
    }

    /// Runs one slice. Returns `None` if the instance keeps its turn and is still runnable. `before` holds this
    /// thread's CPU time and is updated.
    fn run_slice(&mut self, before: &mut Duration) -> Option<Poll<F::Output>> {
        SLICE.set(Some(std::time::Instant::now()));
        let (result, has_more) = loop {
            self.ticket.poll.store(POLLING, Ordering::Release);
            let result = self.guest.as_mut().poll(&mut Context::from_waker(&self.waker));
            let has_more = self.ticket.poll.swap(NOT_POLLING, Ordering::AcqRel) == HAS_MORE;
            if result.is_ready() || !has_more || is_slice_expired() {
                break (result, has_more);
            }
        };
        let now_used = cpu_clock::estimate(std::time::Instant::now());
        let used = now_used.saturating_sub(std::mem::replace(before, now_used));

        let end = if result.is_pending() && has_more { SliceEnd::Runnable } else { SliceEnd::BlockedOrDone };
        (!self.keeps_turn(used, end)).then_some(result)
    }

    /// Charges CPU time, and returns whether the instance continues. Otherwise its turn passes to the next instance.
    fn keeps_turn(&mut self, used: Duration, end: SliceEnd) -> bool {
        let scheduler = self.entity.scheduler();
        let now = scheduler.now();
        let mut state = scheduler.state();
        state.queue.spend(now, self.entity.member, used);
        let RunState::Running(so_far) = self.run_state else { return false };
        let so_far = so_far + used;
        if end == SliceEnd::Runnable && state.queue.may_continue(now, self.entity.member, so_far) {
            self.run_state = RunState::Running(so_far);
            scheduler.dispatch(&mut state, now, None);
            return true;
        }
        state.free += 1;
        self.run_state = RunState::Blocked;
        if end == SliceEnd::Runnable {
            self.enqueue(&mut state, now);
        }
        scheduler.dispatch(&mut state, now, None);
        false
    }

    fn request_turn(&mut self) {
        let scheduler = self.entity.scheduler();
        let now = scheduler.now();
        let mut state = scheduler.state();
        self.enqueue(&mut state, now);
        scheduler.dispatch(&mut state, now, Some(&self.ticket));
    }

    fn enqueue(&mut self, state: &mut State, now: Instant) {
        self.ticket.turn().state = TurnState::Requested;
        self.run_state = RunState::Queued;
        // A removed container gets no turns, but its instances are not polled again either.
        state.queue.wait(now, self.entity.member, self.ticket.clone());
    }
}

impl<F> Drop for Scheduled<'_, F> {
    fn drop(&mut self) {
        let had_turn = match self.run_state {
            RunState::Blocked => false,
            RunState::Running(_) => true,
            RunState::Queued => {
                let mut turn = self.ticket.turn();
                std::mem::replace(&mut turn.state, TurnState::Cancelled) == TurnState::Granted
            }
        };
        if had_turn {
            let scheduler = self.entity.scheduler();
            let now = scheduler.now();
            let mut state = scheduler.state();
            state.free += 1;
            scheduler.dispatch(&mut state, now, None);
        }
    }
}

thread_local! {
    /// Time at which the poll in progress on this thread has to end.
    static POLL_END: Cell<Option<std::time::Instant>> = const { Cell::new(None) };
    /// Start time of the latest slice on this thread.
    static SLICE: Cell<Option<std::time::Instant>> = const { Cell::new(None) };
}

/// Returns whether the calling instance has run long enough for its slice to be charged.
pub(crate) fn is_slice_expired() -> bool {
    let now = std::time::Instant::now();
    SLICE.get().is_none_or(|started| now - started >= MIN_SLICE) || POLL_END.get().is_some_and(|end| now >= end)
}

/// Returns whether the calling instance has run for a full quantum, or a guest's timer is due.
pub(crate) fn is_quantum_expired() -> bool {
    POLL_END.get().is_some_and(|end| std::time::Instant::now() >= end)
}

/// Yields if the calling instance has run for a full quantum. Slices are measured in fuel, which host calls do not
/// consume.
pub(crate) async fn yield_if_quantum_expired() {
    if is_quantum_expired() {
        yield_now().await;
    }
}

/// Returns control to the scheduler once, and stays runnable.
pub(crate) async fn yield_now() {
    let mut must_yield = true;
    poll_fn(|context| {
        if !std::mem::take(&mut must_yield) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use husk_util::{STALL_TIMEOUT, Supervisor};
    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn blocked_guest_threads_fail_the_liveness_check() {
        let [control, guests] = [(); 2]
            .map(|()| Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime"));
        let supervisor = Supervisor::default();
        control.spawn(supervisor.clone().run());
        let _scheduler = control.block_on(supervisor.scope(async { CpuScheduler::new(1, guests.handle(), None) }));
        let run_guests = || guests.block_on(async { tokio::time::sleep(QUANTUM).await });
        let wait = |time| control.block_on(async { tokio::time::sleep(time).await });

        run_guests();
        wait(STALL_TIMEOUT * 3);
        assert_eq!(supervisor.failed(), ["cpu-scheduler"]);

        run_guests();
        wait(STALL_TIMEOUT / 2);
        assert!(supervisor.failed().is_empty());
    }
}
