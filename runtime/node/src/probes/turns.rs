//! Limits the number of concurrent probes, so that a burst of them does not disturb other work (PROBE-14).

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// Maximum number of probes that hold a permit at once.
const MOST: usize = 64;
/// Time after which a probe releases its permit. A slower probe is only waiting for a response, which costs just a
/// connection. It keeps waiting without delaying fast probes, regardless of the number and the timeouts of the slow
/// ones.
const TURN: Duration = Duration::from_millis(100);

/// The limiter for concurrent probes.
#[derive(Clone, Debug)]
pub(crate) struct Turns(Arc<Semaphore>);

impl Default for Turns {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MOST)))
    }
}

impl Turns {
    /// Runs a probe once a permit is available, and returns its result and duration. The wait for the permit is not
    /// counted.
    pub(crate) async fn take<T>(&self, probe: impl Future<Output = T>) -> (T, Duration) {
        // The semaphore is never closed.
        let turn = self.0.acquire().await;
        let began = Instant::now();
        let mut probe = std::pin::pin!(probe);
        let said = tokio::select! {
            biased;
            said = &mut probe => said,
            () = sleep(TURN) => {
                drop(turn);
                probe.await
            }
        };
        (said, began.elapsed())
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
        let turns = Turns::default();
        let mut waiting = JoinSet::new();
        for _ in 0..10 * MOST {
            let turns = turns.clone();
            waiting.spawn(async move { turns.take(pending::<()>()).await });
        }
        tokio::task::yield_now().await;
        // It runs after the earlier probes have released their permits.
        assert!(timeout(11 * TURN, turns.take(async {})).await.is_ok());
        assert_eq!(waiting.len(), 10 * MOST);
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_starts_are_limited() {
        let turns = Turns::default();
        let mut waiting = JoinSet::new();
        for _ in 0..2 * MOST {
            let turns = turns.clone();
            waiting.spawn(async move { turns.take(async { sleep(TURN / 2).await }).await });
        }
        sleep(TURN / 4).await;
        assert_eq!(turns.0.available_permits(), 0);
        sleep(TURN / 2).await;
        // The first half has finished, and the second half now holds the permits.
        assert_eq!(turns.0.available_permits(), 0);
        sleep(TURN / 2).await;
        assert_eq!(turns.0.available_permits(), MOST);
    }
}
