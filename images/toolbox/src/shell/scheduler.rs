//! Runs background jobs and pipeline stages concurrently on one thread.
//!
//! Each is a future. The scheduler polls all of them in turn, without wakers, and sleeps after a round in which none
//! made progress. Most applets are ordinary functions and cannot be suspended. When one has to wait, it calls
//! [`block_on`] or [`run_ready`], which poll the other tasks on top of its own stack frames.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::Write;
use std::os::fd::RawFd;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use guest_support::net::{self, Interest};

use super::process;

/// Maximum time that a busy task or applet runs before the others get a turn.
pub(super) const TIME_SLICE: Duration = Duration::from_millis(50);

/// Number of bytes of the stack that nested commands may use. A module has 1 MiB, and applets need a part of that.
const STACK_BUDGET: usize = if cfg!(target_family = "wasm") { 768 << 10 } else { 6 << 20 };

/// A future on the heap.
pub(crate) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

thread_local! {
    /// The tasks that are not being polled.
    static TASKS: RefCell<VecDeque<Boxed<'static, ()>>> = const { RefCell::new(VecDeque::new()) };
    /// Number of times that a task has started, resumed or ended.
    static STEPS: Cell<u64> = const { Cell::new(0) };
    /// Number of rounds in progress on the stack.
    static DEPTH: Cell<u32> = const { Cell::new(0) };
    /// The highest stack address seen so far.
    static STACK_BASE: Cell<usize> = const { Cell::new(0) };
    /// The earliest time that a task waits for in this round.
    static DEADLINE: Cell<Option<Instant>> = const { Cell::new(None) };
    /// The descriptors that tasks wait for in this round.
    static DESCRIPTORS: RefCell<Vec<(RawFd, Interest)>> = const { RefCell::new(Vec::new()) };
}

/// Creates a future on the heap. Unlike `Box::pin`, it needs no room for the future in the stack frame of the caller.
#[inline(never)]
pub(crate) fn boxed<F: Future>(create: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::pin(create())
}

/// Adds a task, which starts in the next round.
pub(super) fn spawn(task: Boxed<'static, ()>) {
    TASKS.with_borrow_mut(|tasks| {
        tasks.push_back(Box::pin(async {
            step();
            task.await;
            step();
        }));
    });
    step();
}

/// Waits until `is_ready` returns true. A condition that depends on the clock or on a descriptor must use
/// [`has_passed`] or [`is_any_ready`], so that the scheduler wakes up for it.
pub(crate) async fn until(mut is_ready: impl FnMut() -> bool) {
    std::future::poll_fn(|_| if is_ready() { Poll::Ready(()) } else { Poll::Pending }).await;
    step();
}

/// Lets the other tasks run for one round.
pub(crate) async fn yield_now() {
    let mut has_yielded = TASKS.with_borrow(VecDeque::is_empty) && !is_nested();
    step();
    until(|| std::mem::replace(&mut has_yielded, true)).await;
}

/// Returns whether a deadline has passed. `None` never does.
pub(crate) fn has_passed(deadline: Option<Instant>) -> bool {
    let Some(deadline) = deadline else { return false };
    DEADLINE.set(Some(DEADLINE.get().map_or(deadline, |earliest| earliest.min(deadline))));
    deadline <= Instant::now()
}

/// Returns whether one of the descriptors is ready or has failed.
pub(crate) fn is_any_ready(descriptors: &[(RawFd, Interest)]) -> bool {
    let is_ready = !descriptors.is_empty() && net::wait(descriptors, Duration::ZERO).unwrap_or(true);
    if !is_ready {
        DESCRIPTORS.with_borrow_mut(|all| all.extend(descriptors));
    }
    is_ready
}

/// Returns whether the current task runs on top of an applet, which cannot continue before this task yields.
pub(crate) fn is_nested() -> bool {
    DEPTH.get() > 1
}

/// Returns whether the stack is too deep to start another command. The stack grows downwards on all targets.
pub(super) fn is_stack_exhausted() -> bool {
    let marker = 0_u8;
    let address = std::ptr::from_ref(std::hint::black_box(&marker)).addr();
    STACK_BASE.set(STACK_BASE.get().max(address));
    STACK_BASE.get() - address > STACK_BUDGET
}

/// Runs the other tasks until a future completes.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let (mut future, mut output) = (pin!(future), None);
    run_until(&mut || {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            output = Some(value);
        }
        output.is_some()
    });
    output.expect("the future has completed")
}

fn run_until(is_done: &mut dyn FnMut() -> bool) {
    loop {
        let steps = start_round();
        if is_done() {
            return step();
        }
        poll_tasks();
        if STEPS.get() == steps {
            sleep();
        }
    }
}

/// Runs the other tasks until all of them wait, or for one time slice.
pub(crate) fn run_ready() {
    if TASKS.with_borrow(VecDeque::is_empty) {
        return;
    }
    let started = Instant::now();
    loop {
        let steps = start_round();
        poll_tasks();
        if STEPS.get() == steps || started.elapsed() >= TIME_SLICE {
            return step();
        }
    }
}

/// Records progress, which keeps the scheduler from sleeping after this round.
pub(super) fn step() {
    STEPS.set(STEPS.get() + 1);
}

/// Resets the reasons to wake up, and returns the number of steps so far.
fn start_round() -> u64 {
    DEADLINE.set(None);
    DESCRIPTORS.with_borrow_mut(Vec::clear);
    process::poll_signals();
    STEPS.get()
}

fn poll_tasks() {
    let applet = process::replace_applet(None);
    DEPTH.set(DEPTH.get() + 1);
    for _ in 0..TASKS.with_borrow(VecDeque::len) {
        let Some(mut task) = TASKS.with_borrow_mut(VecDeque::pop_front) else { break };
        if task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            TASKS.with_borrow_mut(|tasks| tasks.push_back(task));
        }
    }
    DEPTH.set(DEPTH.get() - 1);
    process::replace_applet(applet);
}

/// Sleeps until a deadline passes, a descriptor is ready or a signal arrives.
fn sleep() {
    // A failed write is reported by the command that writes next.
    let _ = std::io::stdout().flush();
    let timeout = DEADLINE.get().map(|deadline| deadline.saturating_duration_since(Instant::now()));
    let descriptors = DESCRIPTORS.take();
    if descriptors.is_empty() {
        if let Some(signal) = husk_guest::signals::wait(timeout) {
            process::deliver_from_node(signal);
        }
    } else if timeout.is_none() && descriptors.iter().all(|(number, _)| *number == 0) {
        // Without a poll file for signals, an idle shell would need a timer to wait for them too.
        crate::shell::stream::fill_stdin();
    } else {
        // An error makes `is_any_ready` return true, and the operation on the descriptor then reports it.
        let _ = net::wait_or_signal(&descriptors, timeout.unwrap_or(Duration::MAX));
    }
}
