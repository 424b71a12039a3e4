//! Timeouts and signal checks for the applets that wait for the network.

use std::cell::Cell;
use std::time::{Duration, Instant};

use super::Shell;

/// The reason that a wait ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// A signal arrived. The value is the exit status that identifies it.
    Signal(i32),
    Timeout,
}

/// The conditions that end the waits of one operation.
pub(crate) struct Watch<'a> {
    shell: &'a Shell,
    started: Cell<Instant>,
    last_progress: Cell<Instant>,
    /// Maximum duration of the whole operation.
    pub(crate) total: Option<Duration>,
    /// Maximum time without progress.
    pub(crate) idle: Option<Duration>,
}

impl<'a> Watch<'a> {
    /// Starts an operation without timeouts.
    pub(crate) fn new(shell: &'a Shell) -> Self {
        let now = Instant::now();
        Self { shell, started: now.into(), last_progress: now.into(), total: None, idle: None }
    }

    /// Returns the time since the start of the operation.
    pub(crate) fn elapsed(&self) -> Duration {
        self.started.get().elapsed()
    }

    /// Restarts the idle timeout.
    pub(crate) fn progress(&mut self) {
        self.last_progress.set(Instant::now());
    }

    /// Fails if a signal is pending or a timeout has expired. Otherwise returns the time until the next timeout.
    pub(crate) fn check(&self) -> Result<Duration, Stop> {
        let before = Instant::now();
        if let Some(status) = self.shell.pending_interruption() {
            return Err(Stop::Signal(status));
        }
        // Other jobs may have run meanwhile. The operation could not progress, so that time does not count.
        let suspended = before.elapsed();
        [&self.started, &self.last_progress].iter().for_each(|since| since.set(since.get() + suspended));
        let left =
            |limit: Option<Duration>, since: Instant| limit.unwrap_or(Duration::MAX).saturating_sub(since.elapsed());
        match left(self.total, self.started.get()).min(left(self.idle, self.last_progress.get())) {
            Duration::ZERO => Err(Stop::Timeout),
            left => Ok(left),
        }
    }

    /// Returns the reason for a cancellation by [`Self::check`].
    pub(crate) fn stop(&self) -> Stop {
        self.check().err().unwrap_or(Stop::Timeout)
    }
}

/// Parses a number of seconds, which may have a fraction.
pub(crate) fn seconds(text: &str) -> Option<Duration> {
    Duration::try_from_secs_f64(text.parse().ok()?).ok()
}
