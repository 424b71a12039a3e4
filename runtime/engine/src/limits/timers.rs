//! The guests' timers, which are precise to well below a millisecond.
//!
//! Tokio rounds a deadline up to a millisecond, rounds its own wait again, and fires timers only between polls, which
//! last a millisecond while guests are busy. These timers use a `timerfd` while a thread is idle. Otherwise the
//! [scheduler](crate::scheduler) ends a poll at the next deadline and fires them.

use std::collections::BTreeMap;
use std::future::{pending, poll_fn};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use husk_util::{idle, inherit, monitor};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::Handle;
use tokio::sync::Notify;

/// Maximum time for which the alarm is set. It keeps the seconds within the range of every kernel.
const MAX_ALARM: Duration = Duration::from_secs(3600);

/// Delay of Tokio's timer while the kernel's works. Tokio wakes up at the start of the 64 ms that contain a deadline.
const FALLBACK_DELAY: Duration = Duration::from_millis(64);

/// A deadline, and a number that distinguishes timers with the same one.
type Key = (Instant, u64);

/// The pending timers of all guests. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timers(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// Notifies the alarm task of a deadline before its alarm.
    sooner: Notify,
}

#[derive(Debug, Default)]
struct State {
    pending: BTreeMap<Key, Waker>,
    last_number: u64,
    /// Time at which the alarm task next wakes up.
    alarm: Option<Instant>,
}

/// The entry of a waiting task, which is removed on drop.
struct Registration<'a> {
    timers: &'a Timers,
    key: Option<Key>,
}

impl Timers {
    /// Spawns the task that fires the timers while a thread is idle.
    pub(crate) fn start(&self, threads: &Handle) -> io::Result<()> {
        let alarm = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)?;
        let _runtime = threads.enter();

        // SAFETY: an `OwnedFd` keeps the same open descriptor until it is dropped.
        let alarm = unsafe { AsyncFd::register_with_interest(alarm, Interest::READABLE) }?;
        threads.spawn(inherit(monitor("guest-timers", self.clone().run_alarm(alarm))));
        Ok(())
    }

    /// Waits until a deadline. `None` stands for one that is too far away to be represented.
    pub(crate) async fn wait_until(&self, deadline: Option<Instant>) {
        let Some(deadline) = deadline else { return pending().await };
        let mut registration = Registration { timers: self, key: None };
        poll_fn(|context| registration.poll(deadline, context)).await;
    }

    /// Returns the earliest deadline.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.state().next_deadline()
    }

    /// Wakes the tasks whose deadlines have passed.
    pub(crate) fn fire(&self) {
        let now = Instant::now();
        loop {
            let due = self.state().pending.first_entry().filter(|entry| entry.key().0 <= now).map(|due| due.remove());
            let Some(waker) = due else { return };
            waker.wake();
        }
    }

    async fn run_alarm(self, alarm: AsyncFd<OwnedFd>) {
        let mut fallback_delay = Duration::ZERO;
        loop {
            self.fire();
            let deadline = {
                let mut state = self.state();
                state.alarm = state.next_deadline();
                state.alarm
            };

            tokio::select! {
                () = idle(self.0.sooner.notified()) => {}
                delay = ring(&alarm, deadline, fallback_delay) => fallback_delay = delay,
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn next_deadline(&self) -> Option<Instant> {
        self.pending.first_key_value().map(|((deadline, _), _)| *deadline)
    }
}

/// Sets the alarm, and waits for it. It may ring early. Returns the `fallback_delay` for the next call.
async fn ring(alarm: &AsyncFd<OwnedFd>, deadline: Option<Instant>, fallback_delay: Duration) -> Duration {
    let Some(deadline) = deadline else { return pending().await };

    // A value of zero would disarm the timer.
    let wait = deadline.saturating_duration_since(Instant::now()).clamp(Duration::from_nanos(1), MAX_ALARM);
    let setting = Itimerspec {
        it_interval: Timespec { tv_sec: 0, tv_nsec: 0 },
        it_value: Timespec { tv_sec: wait.as_secs().cast_signed(), tv_nsec: wait.subsec_nanos() as _ },
    };

    // Tokio's timer takes over if the kernel's cannot be set, or if the process's clock is not the kernel's.
    let _ = timerfd_settime(alarm, TimerfdTimerFlags::empty(), &setting);
    let Ok(Ok(mut ready)) = tokio::time::timeout(wait + fallback_delay, alarm.readable()).await else {
        return Duration::ZERO;
    };

    // Setting the timer again resets its count, so it needs no read.
    ready.clear_ready();
    FALLBACK_DELAY
}

impl Registration<'_> {
    fn poll(&mut self, deadline: Instant, context: &Context<'_>) -> Poll<()> {
        if Instant::now() >= deadline {
            return Poll::Ready(());
        }

        let mut state = self.timers.state();
        let key = *self.key.get_or_insert_with(|| {
            state.last_number += 1;
            (deadline, state.last_number)
        });
        let previous = state.pending.insert(key, context.waker().clone());

        if state.alarm.is_none_or(|alarm| deadline < alarm) {
            state.alarm = Some(deadline);
            self.timers.0.sooner.notify_one();
        }

        // Dropping a waker may drop its task, and with it other timers.
        drop(state);
        drop(previous);
        Poll::Pending
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let waker = self.key.and_then(|key| self.timers.state().pending.remove(&key));
        drop(waker);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Flag(AtomicBool);

    impl Wake for Flag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[test]
    fn fire_wakes_only_due_timers() {
        let timers = Timers::default();
        let [due, later] = [(); 2].map(|()| Arc::<Flag>::default());
        let deadline = Instant::now() + MAX_ALARM;
        timers.state().pending.insert((Instant::now(), 0), due.clone().into());

        {
            let wait = pin!(timers.wait_until(Some(deadline)));
            assert!(wait.poll(&mut Context::from_waker(&later.clone().into())).is_pending());
            timers.fire();
            assert_eq!([&due, &later].map(|flag| flag.0.load(Ordering::Relaxed)), [true, false]);
            assert_eq!(timers.next_deadline(), Some(deadline));
        }
        assert_eq!(timers.next_deadline(), None, "a cancelled timer is removed");
    }

    #[tokio::test]
    async fn sooner_timer_moves_the_alarm_and_is_never_early() {
        let timers = Timers::default();
        timers.start(&Handle::current()).expect("a timerfd");

        let short_waits = async {
            for microseconds in [1, 200, 1750, 200] {
                tokio::task::yield_now().await;
                let deadline = Instant::now() + Duration::from_micros(microseconds);
                timers.wait_until(Some(deadline)).await;
                assert!(Instant::now() >= deadline);
            }
        };
        tokio::select! {
            biased;
            () = timers.wait_until(Some(Instant::now() + Duration::from_secs(120))) => panic!("the short timers hung"),
            () = short_waits => {}
        }
    }
}
