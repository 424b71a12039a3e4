//! Waiting with a timeout, so that a test fails instead of hanging.

use std::time::Duration;

/// Timeout for every wait. It is far longer than any step takes on the slowest machine.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Polls until the closure returns a value.
pub(crate) async fn until<T>(what: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    let answered = async {
        loop {
            if let Some(answer) = poll().await {
                return answer;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    within(what, answered).await
}

/// Awaits a future and panics on timeout.
pub(crate) async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    let happened = tokio::time::timeout(TIMEOUT, future).await;
    happened.unwrap_or_else(|_| panic!("timed out after {TIMEOUT:?}: {what}"))
}
