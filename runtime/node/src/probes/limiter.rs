//! Limits the number of concurrent probes, so that a burst of them does not disturb other work (PROBE-14).

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// Maximum number of probes that hold a permit at once.
const MAX_CONCURRENT: usize = 64;
/// Time after which a probe releases its permit. A slower probe is only waiting for a response, which costs just a
/// connection. It keeps waiting without delaying fast probes, regardless of the number and the timeouts of the slow
/// ones.
const PERMIT_TIME: Duration = Duration::from_millis(100);

/// The limiter for concurrent probes.
#[derive(Clone, Debug)]
pub(crate) struct ProbeLimiter(Arc<Semaphore>);

impl Default for ProbeLimiter {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_CONCURRENT)))
    }
}

impl ProbeLimiter {
    /// Runs a probe once a permit is available, and returns its result and duration. The wait for the permit is not
    /// counted.
    pub(crate) async fn run<T>(&self, probe: impl Future<Output = T>) -> (T, Duration) {
        // The semaphore is never closed.
        let permit = self.0.acquire().await;
        let started = Instant::now();
        let mut probe = std::pin::pin!(probe);
        let result = tokio::select! {
            biased;
            result = &mut probe => result,
            () = sleep(PERMIT_TIME) => {
                drop(permit);
                probe.await
            }
        };
        (result, started.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::task::JoinSet;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_probes_do_not_block_others() {
        let limiter = ProbeLimiter::default();
        let mut waiting = JoinSet::new();
        for _ in 0..10 * MAX_CONCURRENT {
            let limiter = limiter.clone();
            waiting.spawn(async move { limiter.run(pending::<()>()).await });
        }
        tokio::task::yield_now().await;
        // It runs after the earlier probes have released their permits.
        assert!(timeout(11 * PERMIT_TIME, limiter.run(async {})).await.is_ok());
        assert_eq!(waiting.len(), 10 * MAX_CONCURRENT);
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_starts_are_limited() {
        let limiter = ProbeLimiter::default();
        let mut waiting = JoinSet::new();
        for _ in 0..2 * MAX_CONCURRENT {
            let limiter = limiter.clone();
            waiting.spawn(async move { limiter.run(async { sleep(PERMIT_TIME / 2).await }).await });
        }
        sleep(PERMIT_TIME / 4).await;
        assert_eq!(limiter.0.available_permits(), 0);
        sleep(PERMIT_TIME / 2).await;
        // The first half has finished, and the second half now holds the permits.
        assert_eq!(limiter.0.available_permits(), 0);
        sleep(PERMIT_TIME / 2).await;
        assert_eq!(limiter.0.available_permits(), MAX_CONCURRENT);
    }
}
