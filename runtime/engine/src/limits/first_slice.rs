//! The first time slice of a container, in which its program sets up signal handlers and runs its first commands.
//!
//! A Linux container gets this time because its runtime is slow. Here the next container or a stop signal could follow
//! within a millisecond.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use crate::limits::cpu_clock::thread_cpu_time;

/// Length of the slice. Time in which the program is blocked counts, because a file operation blocks like a sleep.
/// Time in the run queue does not count.
const LENGTH: Duration = Duration::from_millis(50);

/// The progress of a container's main program through its first slice.
#[derive(Debug, Default)]
pub(crate) struct FirstSlice {
    is_over: AtomicBool,
    progress: Mutex<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    used: Duration,
    blocked_since: Option<Instant>,
    /// Whether the program was woken since the start of its last poll.
    is_runnable: bool,
}

impl Progress {
    fn unblock(&mut self) {
        self.used += self.blocked_since.take().map_or(Duration::ZERO, |since| since.elapsed());
    }
}

impl FirstSlice {
    /// Polls the main program and counts its time.
    pub(crate) fn measure<F: Future>(self: &Arc<Self>, mut program: Pin<&mut F>) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            if self.remaining().is_zero() {
                return program.as_mut().poll(context);
            }

            {
                let mut progress = self.progress();
                progress.unblock();
                progress.is_runnable = false;
            }
            let waker = Waker::from(Arc::new(Unblock { slice: self.clone(), task: context.waker().clone() }));
            let before = thread_cpu_time();
            let result = program.as_mut().poll(&mut Context::from_waker(&waker));

            let mut progress = self.progress();
            progress.used += thread_cpu_time().saturating_sub(before);
            progress.blocked_since = (!progress.is_runnable).then(Instant::now);
            result
        })
    }

    /// Returns the minimum time until the slice is over.
    pub(crate) fn remaining(&self) -> Duration {
        if self.is_over.load(Ordering::Relaxed) {
            return Duration::ZERO;
        }

        let progress = self.progress();
        let blocked = progress.blocked_since.map_or(Duration::ZERO, |since| since.elapsed());
        let remaining = LENGTH.saturating_sub(progress.used + blocked);
        self.is_over.fetch_or(remaining.is_zero(), Ordering::Relaxed);
        remaining
    }

    /// Waits until the slice is over. That takes forever if the program never runs.
    pub(crate) async fn wait(&self) {
        while let Some(remaining) = Some(self.remaining()).filter(|remaining| !remaining.is_zero()) {
            tokio::time::sleep(remaining).await;
        }
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A waker that ends the program's blocked time.
struct Unblock {
    slice: Arc<FirstSlice>,
    task: Waker,
}

impl Wake for Unblock {
    fn wake(self: Arc<Self>) {
        {
            let mut progress = self.slice.progress();
            progress.unblock();
            progress.is_runnable = true;
        }
        self.task.wake_by_ref();
    }
}
