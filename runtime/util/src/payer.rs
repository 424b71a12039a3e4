//! Charges the work that the agent does for a container to that container.
//!
//! A task that works for a container is wrapped in [`paid_by`]. The blocking work that it starts has the same payer.

pub(crate) mod connections;

pub use self::connections::{Callers, connect_as};

use std::cell::{Cell, RefCell};
use std::fmt::{self, Debug};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Maximum CPU time that counts as the cost of waking up. The rest of a thread's uncharged time is the agent's own.
const MAX_WAKE_UP: Duration = Duration::from_micros(100);

type Task<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The CPU share and the memory account of a container.
pub trait Payer: Debug + Send + Sync {
    /// Charges CPU time. The container is throttled until it has repaid any excess.
    fn charge_cpu(&self, used: Duration);

    /// Changes a charge for memory from `before` to `after` bytes. It is never refused, and gets no guest killed.
    fn hold_memory(&self, before: u64, after: u64);

    /// Returns whether the container, its pod and the node are below their memory limits.
    fn has_free_memory(&self) -> bool;

    /// Returns the bytes that the machine has left for all containers. Unlike a limit, this cannot be exceeded safely.
    fn machine_room(&self) -> u64;

    /// Records a rate-limited event of the container's pod.
    fn warn(&self, reason: &'static str, message: fmt::Arguments<'_>);
}

thread_local! {
    static CURRENT: RefCell<Option<Arc<dyn Payer>>> = const { RefCell::new(None) };
    /// The CPU time of this thread at the end of its last charged work.
    static CHARGED_UNTIL: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Returns the payer of the work that this thread is doing.
pub fn current() -> Option<Arc<dyn Payer>> {
    CURRENT.with_borrow(Clone::clone)
}

/// Returns the CPU time used by the calling thread.
pub fn thread_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// Returns the CPU time of this thread from which work that begins `now` is charged.
///
/// Timers, the reactor and the kernel's scheduler can cost several times as much as a short poll. As Linux does with
/// interrupts, that time is charged to the work that follows it.
pub fn start_of_charge(now: Duration) -> Duration {
    now - now.saturating_sub(CHARGED_UNTIL.get()).min(MAX_WAKE_UP)
}

/// Records that this thread's CPU time has been charged up to `now`.
pub fn end_charge(now: Duration) {
    CHARGED_UNTIL.set(now);
}

/// Charges the CPU time of this thread to a payer, until it is dropped.
pub(crate) struct Meter(Duration);

impl Meter {
    /// Returns `None` if there is no payer, or if this thread already has one.
    pub(crate) fn start(payer: Option<&Arc<dyn Payer>>) -> Option<Self> {
        let payer = payer.filter(|_| CURRENT.with_borrow(Option::is_none))?;
        CURRENT.set(Some(payer.clone()));
        Some(Self(start_of_charge(thread_cpu_time())))
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        let now = thread_cpu_time();
        end_charge(now);
        if let Some(payer) = CURRENT.take() {
            payer.charge_cpu(now.saturating_sub(self.0));
        }
    }
}

/// Returns a future whose polls are charged to the payer. It must not be polled within a guest's time slice.
pub fn paid_by<T: 'static>(payer: Option<Arc<dyn Payer>>, mut work: Task<T>) -> Task<T> {
    if payer.is_none() {
        return work;
    }

    Box::pin(std::future::poll_fn(move |context| {
        let _meter = Meter::start(payer.as_ref());
        work.as_mut().poll(context)
    }))
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::progress::blocking::run_blocking;
    use crate::task::{detach, spawn_blocking};

    const WORK: Duration = Duration::from_millis(20);

    #[derive(Debug, Default)]
    pub(super) struct Tally(Mutex<Duration>);

    impl Payer for Tally {
        fn charge_cpu(&self, used: Duration) {
            *self.0.lock().expect("not poisoned") += used;
        }

        fn hold_memory(&self, _: u64, _: u64) {}

        fn has_free_memory(&self) -> bool {
            true
        }

        fn machine_room(&self) -> u64 {
            u64::MAX
        }

        fn warn(&self, _: &'static str, _: fmt::Arguments<'_>) {}
    }

    fn compute() {
        let end = thread_cpu_time() + WORK;
        while thread_cpu_time() < end {}
    }

    #[tokio::test]
    async fn task_and_its_blocking_work_are_charged_and_nothing_else() {
        let tally = Arc::new(Tally::default());
        let (done, is_done) = tokio::sync::oneshot::channel();
        let work = async {
            compute();
            run_blocking(compute).await.expect("no panic");
            spawn_blocking(compute).await.expect("no panic");
            detach(|| {
                compute();
                let _ = done.send(());
            });
        };

        compute();
        paid_by(Some(tally.clone()), Box::pin(work)).await;
        is_done.await.expect("no panic");

        assert!(current().is_none());
        assert!((WORK * 3..WORK * 4).contains(&*tally.0.lock().expect("not poisoned")), "{tally:?}");
    }

    #[test]
    fn only_a_short_gap_counts_as_the_wake_up() {
        let micros = Duration::from_micros;
        end_charge(micros(1000));
        assert_eq!([900, 1030, 9000].map(micros).map(start_of_charge), [900, 1000, 8900].map(micros));
    }
}
