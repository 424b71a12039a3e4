//! The kubelet API and the relay over loopback sockets: with a mock of the API server's reviews, and with a real control
//! plane and `kubectl`.

mod access;
mod caller;
mod control_plane;
mod device;
mod endpoints;
mod pki;
#[path = "../../../apiserver/tests/it/processes.rs"]
mod processes;
mod relay;
mod reviews;

use std::time::Duration;

/// Waits for a future, and panics if that takes longer than any machine should need.
async fn within<F: Future>(what: &str, future: F) -> F::Output {
    tokio::time::timeout(Duration::from_secs(600), future).await.unwrap_or_else(|_| panic!("timed out: {what}"))
}

/// Polls until `check` returns a value.
async fn until<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let poll = async {
        loop {
            if let Some(value) = check().await {
                return value;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    within(what, poll).await
}

/// Advances the clock of the current runtime.
async fn skip(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}
