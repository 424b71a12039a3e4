//! Detects long-lived loops that have stalled, and restarts them.
//!
//! A loop runs under [`supervise`] if it can be restarted, and under [`monitor`] otherwise. It wraps each wait for work
//! in [`idle`]. Everything else counts as work, which must reach the next [`idle`] or [`progress`] within
//! [`STALL_TIMEOUT`](supervisor::STALL_TIMEOUT). Loops can be nested; the outer one is idle while it polls the inner one.
//!
//! The [`Supervisor`] is found through a task-local, which [`Supervisor::scope`] sets and [`inherit`] passes to a new
//! task. Without one, loops run unsupervised.

pub(crate) mod blocking;
mod state;
pub(crate) mod supervisor;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use self::state::{IdleMark, LoopState, OnStall};
use self::supervisor::Supervisor;

tokio::task_local! {
    static SUPERVISOR: Option<Supervisor>;
    /// The innermost loop that is being polled.
    static LOOP: Arc<LoopState>;
}

/// Runs the future that `start` returns. If it stalls, drops it and calls `start` again.
///
/// `name` is a metric label, such as `pod-sync`. Several loops may have the same name.
pub async fn supervise<F: Future>(name: &'static str, mut start: impl FnMut() -> F) -> F::Output {
    let mut supervised = RestartableLoop::new(name);
    loop {
        if let Some(output) = supervised.run(start()).await {
            return output;
        }
    }
}

/// Runs a loop that cannot be restarted. If it stays stalled, [`Supervisor::failed`] returns its name.
pub fn monitor<F: Future>(name: &'static str, work: F) -> impl Future<Output = F::Output> {
    // An async block would hold two copies of an unboxed future.
    let mut work = Box::pin(work);
    async move {
        let state = register(name, OnStall::Wait);
        idle(poll_fn(|cx| poll_loop(&state, work.as_mut(), cx))).await
    }
}

/// The form of [`supervise`] for a loop that borrows its state mutably.
#[derive(Debug)]
pub struct RestartableLoop(Arc<LoopState>);

impl RestartableLoop {
    /// Registers a loop with the current task's supervisor, until the result is dropped.
    pub fn new(name: &'static str) -> Self {
        Self(register(name, OnStall::Restart))
    }

    /// Runs `work`. If it stalls, drops it and returns `None`; the caller must then call this method again.
    pub fn run<F: Future>(&mut self, work: F) -> impl Future<Output = Option<F::Output>> {
        let work = Box::pin(work);
        let state = &self.0;
        async move {
            let mut work = work;
            let mut restart = pin!(state.restart.notified());
            idle(poll_fn(|cx| match restart.as_mut().poll(cx) {
                Poll::Ready(()) => Poll::Ready(None),
                Poll::Pending => poll_loop(state, work.as_mut(), cx).map(Some),
            }))
            .await
        }
    }
}

/// Marks a wait that may last for any time: for work, for a timer, or for the end of a back-off.
///
/// The loop is idle only while it polls the result, so a stored future that is no longer polled hides no stall. One
/// idle branch makes a whole `select!` or `join!` idle; supervise branches that do work separately. Never wrap the wait
/// for a lock or a response.
pub fn idle<F: Future>(wait: F) -> impl Future<Output = F::Output> {
    Idle { wait, mark: None }
}

/// Reports that the current loop has completed a step of its work, successfully or not.
pub fn progress() {
    let _ = LOOP.try_with(|state| state.record_progress());
}

/// Passes the current task's supervisor to a future that is about to be spawned.
pub fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    SUPERVISOR.scope(Supervisor::current(), work)
}

pin_project_lite::pin_project! {
    struct Idle<F> {
        #[pin]
        wait: F,
        mark: Option<IdleMark>,
    }
}

impl<F: Future> Future for Idle<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let poll = this.wait.poll(cx);
        update_mark(this.mark, poll.is_pending());
        poll
    }
}

fn update_mark(mark: &mut Option<IdleMark>, is_pending: bool) {
    progress();
    *mark = if is_pending { LOOP.try_with(IdleMark::new).ok() } else { None };
}

fn register(name: &'static str, on_stall: OnStall) -> Arc<LoopState> {
    let state = Arc::new(LoopState::new(name, on_stall));
    if let Some(supervisor) = Supervisor::current() {
        supervisor.add(&state);
    }
    state
}

fn poll_loop<F: Future>(state: &Arc<LoopState>, work: Pin<&mut F>, cx: &mut Context<'_>) -> Poll<F::Output> {
    state.start_poll(cx.waker());
    LOOP.sync_scope(state.clone(), || work.poll(cx))
}
