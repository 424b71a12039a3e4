//! The counterpart of [`wait`](crate::wait) for tests that run on tokio. It follows the runtime's clock.

use std::time::Duration;

use crate::wait::back_off;

/// Timeout for every wait. It is far longer than any step takes on the slowest machine.
pub const TIMEOUT: Duration = Duration::from_secs(240);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Polls until the closure returns a value.
pub async fn until<T>(what: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    // In virtual time, a longer pause would delay the test, so only real time counts.
    let started = std::time::Instant::now();
    let answered = async {
        loop {
            if let Some(answer) = poll().await {
                return answer;
            }
            tokio::time::sleep(back_off(POLL_INTERVAL, started.elapsed())).await;
        }
    };
    within(what, answered).await
}

/// Like [`until`], for a condition without a value.
pub async fn until_true(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    until(what, async || condition().await.then_some(())).await;
}

/// Awaits a future and panics on timeout.
pub async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    let happened = tokio::time::timeout(TIMEOUT, future).await;
    happened.unwrap_or_else(|_| panic!("timed out after {TIMEOUT:?}: {what}"))
}
