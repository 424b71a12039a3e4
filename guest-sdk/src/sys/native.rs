//! Mock signals and readiness for running a guest's unit tests natively. Each thread has its own signal queue and sends
//! signals to itself.

use std::cell::{Cell, RefCell};
use std::thread;
use std::time::{Duration, Instant};

use super::signal::Signal;

thread_local! {
    static QUEUE: RefCell<Vec<(Instant, Signal)>> = const { RefCell::new(Vec::new()) };
    static READY: Cell<Option<bool>> = const { Cell::new(None) };
}

/// Schedules `signal` for delivery to the current thread after the delay `after`.
pub fn raise(signal: Signal, after: Duration) {
    QUEUE.with_borrow_mut(|queue| {
        queue.push((Instant::now() + after, signal));
        queue.sort_by_key(|(due, _)| *due);
    });
}

/// Returns the value that the current thread last passed to [`crate::health::ready`], if any.
pub fn reported_readiness() -> Option<bool> {
    READY.get()
}

pub(crate) fn next() -> Option<Signal> {
    QUEUE.with_borrow_mut(|queue| {
        let (due, signal) = *queue.first()?;
        (due <= Instant::now()).then(|| {
            queue.remove(0);
            signal
        })
    })
}

pub(crate) fn wait(timeout: Option<Duration>) -> Option<Signal> {
    let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    loop {
        if let Some(signal) = next() {
            return Some(signal);
        }
        let due = QUEUE.with_borrow(|queue| queue.first().map(|(due, _)| *due));
        let now = Instant::now();
        match (due, deadline) {
            (_, Some(deadline)) if deadline <= now => return None,
            (Some(due), Some(deadline)) => thread::sleep(due.min(deadline).saturating_duration_since(now)),
            (Some(wake), None) | (None, Some(wake)) => thread::sleep(wake.saturating_duration_since(now)),
            (None, None) => thread::park(),
        }
    }
}

pub(crate) fn ready(is_ready: bool) {
    READY.set(Some(is_ready));
}

pub(crate) fn exit(code: u8) -> ! {
    std::process::exit(i32::from(code))
}
