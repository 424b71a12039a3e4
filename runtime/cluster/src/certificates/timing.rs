//! Paces certificate requests and the log messages about them.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use crate::backoff::pause;
use crate::{Backoff, Client, Error, Identity, jitter};

/// Interval at which a member rereads its files and the time, because not every change of them causes an event.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_secs(300);

/// Waits until a certificate is due for rotation by the cluster's clock, which the node's own may be far from.
pub(super) async fn until_due(client: &Client, identity: &Identity) {
    until(client, identity.renew_at()).await;
}

/// Waits until the cluster's clock has reached `time`.
pub(super) async fn until(client: &Client, time: SystemTime) {
    let mut connections = client.connections();
    while let Ok(remaining) = time.duration_since(client.now()) {
        tokio::select! {
            () = pause(remaining.clamp(Duration::from_secs(1), RECHECK_INTERVAL)) => {}
            // The first response on a connection reports the time.
            _ = connections.changed() => pause(Duration::from_secs(1)).await,
        }
    }
}

/// The delays between attempts: short while the network is down, and longer for errors that need an administrator.
pub(super) struct Retry {
    transient: Backoff,
    lasting: Backoff,
}

impl Retry {
    pub(super) fn new() -> Self {
        Self { transient: Backoff::default(), lasting: Backoff::new(Duration::from_secs(2), RECHECK_INTERVAL) }
    }

    pub(super) async fn wait(&mut self, error: &Error) {
        let backoff = if error.is_transient() { &mut self.transient } else { &mut self.lasting };
        pause(backoff.next_delay().max(jitter(error.retry_after().unwrap_or_default(), 0.25))).await;
    }
}

/// Suppresses the repetition of a message.
#[derive(Default)]
pub(super) struct LogOnce(Mutex<String>);

impl LogOnce {
    pub(super) fn is_new(&self, message: &str) -> bool {
        std::mem::replace(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner), message.to_owned()) != message
    }

    pub(super) fn info(&self, message: &str) {
        if self.is_new(message) {
            tracing::info!("{message}");
        }
    }

    pub(super) fn warn(&self, message: &str) {
        if self.is_new(message) {
            tracing::warn!("{message}");
        }
    }
}
